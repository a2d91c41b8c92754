//! The `whisp limits` commands: per-namespace overrides of the system limits.
//!
//! Source: apache/openwhisk `tools/admin/wskadmin`, `LimitsCommand.scala`.

use protocol::{
    command::{Condition, MetaKey, MetaOp, MetaTxn},
    identity::NamespaceLimits,
    size::SizeText,
    throttle::{self, EnforcedRates},
};
use whisp_admin_api::LimitsUpdate;

use super::{
    UserError,
    users::{Users, namespace_name, put, read},
};

impl Users {
    /// The limits that `namespace` has of its own.
    ///
    /// # Errors
    /// [`UserError::NoLimits`] if there are none; so for all commands of limits.
    pub async fn limits(&self, namespace: &str) -> Result<LimitsUpdate, UserError> {
        let key = MetaKey::Limits(namespace_name(namespace)?);
        let stored = self.stored(&key).await?.ok_or(UserError::NoLimits)?;
        Ok(read::<NamespaceLimits>("limits", &stored.value)?.into())
    }

    /// Sets the limits that `update` names and keeps the others. The namespace need not exist yet.
    /// The rates that it names are enforced from now on, if the cluster's feature level allows throttling.
    pub async fn set_limits(&self, namespace: &str, update: &LimitsUpdate) -> Result<(), UserError> {
        let namespace = namespace_name(namespace)?;
        let (key, marker) = (MetaKey::Limits(namespace.clone()), MetaKey::EnforcedRates(namespace));
        check(update)?;
        self.change(async || {
            let (old, condition) = match self.stored(&key).await? {
                None => (NamespaceLimits::default(), Condition::Absent(key.clone())),
                Some(stored) => (read("limits", &stored.value)?, Condition::At(key.clone(), stored.revision)),
            };
            let limits = update.over(old);
            check(&limits.clone().into())?;
            let mut ops = vec![put(key.clone(), &limits)];
            if update.names_a_rate() {
                // The marker changes only together with the limits, so their condition covers this read.
                let marked: EnforcedRates = match self.stored(&marker).await? {
                    Some(stored) => read("enforced rates", &stored.value)?,
                    None => EnforcedRates::default(),
                };
                ops.push(put(marker.clone(), &marked.union(update.rates())));
            }
            Ok((MetaTxn { conditions: vec![condition], ops }, ()))
        })
        .await
    }

    /// Gives `namespace` the system's limits again.
    pub async fn delete_limits(&self, namespace: &str) -> Result<(), UserError> {
        let namespace = namespace_name(namespace)?;
        let (key, marker) = (MetaKey::Limits(namespace.clone()), MetaKey::EnforcedRates(namespace));
        self.change(async || {
            let stored = self.stored(&key).await?.ok_or(UserError::NoLimits)?;
            let conditions = vec![Condition::At(key.clone(), stored.revision)];
            let mut ops = vec![MetaOp::Delete(key.clone())];
            // Not unconditionally: below the feature level of throttling, no command may name the marker.
            if self.stored(&marker).await?.is_some() {
                ops.push(MetaOp::Delete(marker.clone()));
            }
            Ok((MetaTxn { conditions, ops }, ()))
        })
        .await
    }

    /// Whether system-wide rates, and rates stored before throttling existed, are enforced too.
    pub async fn enforces_all_rates(&self) -> Result<bool, UserError> {
        let stored = self.stored(&MetaKey::Setting(throttle::SETTING.to_owned())).await?;
        stored.map_or(Ok(false), |stored| read("throttling setting", &stored.value))
    }

    /// Sets the switch that [`Self::enforces_all_rates`] reads.
    ///
    /// # Errors
    /// If the write does not commit.
    pub async fn enforce_all_rates(&self, on: bool) -> Result<(), UserError> {
        self.change(async || {
            let ops = vec![put(MetaKey::Setting(throttle::SETTING.to_owned()), &on)];
            Ok((MetaTxn { conditions: Vec::new(), ops }, ()))
        })
        .await
    }
}

fn check(limits: &LimitsUpdate) -> Result<(), UserError> {
    let pairs = [
        ("ActionMemory", limits.min_action_memory, limits.max_action_memory),
        ("ActionLogs", limits.min_action_logs, limits.max_action_logs),
        ("ActionTimeout", limits.min_action_timeout, limits.max_action_timeout),
        ("ActionConcurrency", limits.min_action_concurrency, limits.max_action_concurrency),
    ];
    for (name, min, max) in pairs {
        if let (Some(min), Some(max)) = (min, max)
            && min > max
        {
            return Err(UserError::BadLimits(format!("min{name} {min} is more than max{name} {max}")));
        }
    }
    let sizes = [
        ("maxParameterSize", &limits.max_parameter_size),
        ("maxPayloadSize", &limits.max_payload_size),
        ("truncationSize", &limits.truncation_size),
    ];
    for (name, size) in sizes {
        if let Some(Err(error)) = size.as_ref().map(|size| size.parse::<SizeText>()) {
            return Err(UserError::BadLimits(format!("{name}: {error}")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_keeps_what_it_does_not_name() {
        let old = NamespaceLimits { fires_per_minute: Some(1), max_action_memory_mb: Some(256), ..Default::default() };
        let update: LimitsUpdate = serde_json::from_str(r#"{"maxActionMemory":128,"storeActivations":false}"#).unwrap();
        let expected = NamespaceLimits {
            fires_per_minute: Some(1),
            max_action_memory_mb: Some(128),
            store_activations: Some(false),
            ..Default::default()
        };
        assert_eq!(update.over(old), expected);
    }

    #[test]
    fn every_limit_survives_both_forms_and_is_shown() {
        let all = r#"{"invocationsPerMinute":1,"firesPerMinute":2,"concurrentInvocations":3,
            "allowedKinds":["nodejs:20","blackbox"],"storeActivations":false,"minActionMemory":4,"maxActionMemory":5,
            "minActionLogs":6,"maxActionLogs":7,"minActionTimeout":8,"maxActionTimeout":9,"minActionConcurrency":10,
            "maxActionConcurrency":11,"maxParameterSize":"1 MB","maxPayloadSize":"2 MB","truncationSize":"3 MB"}"#;
        let update: LimitsUpdate = serde_json::from_str(all).unwrap();
        assert_eq!(LimitsUpdate::from(update.over(NamespaceLimits::default())), update);
        assert_eq!(serde_json::to_value(&update).unwrap(), serde_json::from_str::<serde_json::Value>(all).unwrap());
        let expected = "invocationsPerMinute = 1\nfiresPerMinute = 2\nconcurrentInvocations = 3\n\
            allowedKinds = ['nodejs:20', 'blackbox']\nstoreActivations = False\nminActionMemory = 4\n\
            maxActionMemory = 5\nminActionLogs = 6\nmaxActionLogs = 7\nminActionTimeout = 8\nmaxActionTimeout = 9\n\
            minActionConcurrency = 10\nmaxActionConcurrency = 11\nmaxParameterSize = 1 MB\nmaxPayloadSize = 2 MB\n\
            truncationSize = 3 MB";
        assert_eq!(update.to_string(), expected);
    }

    #[test]
    fn limits_that_contradict_each_other_are_refused() {
        let refused = |json: &str| check(&serde_json::from_str(json).unwrap()).unwrap_err().to_string();
        assert_eq!(
            refused(r#"{"minActionMemory":256,"maxActionMemory":128}"#),
            "minActionMemory 256 is more than maxActionMemory 128"
        );
        assert!(refused(r#"{"maxPayloadSize":"1 chair"}"#).starts_with("maxPayloadSize: "));
        assert!(serde_json::from_str::<LimitsUpdate>(r#"{"nonsense":1}"#).is_err());
    }
}

//! Effective namespace limits, and which of their rates are enforced.

use std::sync::Arc;

use protocol::{
    EntityName, codec,
    command::MetaKey,
    entity::Action,
    identity::NamespaceLimits,
    limits::EffectiveLimits,
    throttle::{self, EnforcedRates, Rates},
};
use serde::de::DeserializeOwned;
use whisp_containers::kinds::BUILTIN;

use super::{Entities, EntityError, cache::ReadCache};

/// Namespaces whose limits are kept in memory, roughly.
const NAMESPACES: usize = 10_000;

#[derive(Debug)]
pub(super) struct LimitsCache(pub ReadCache<EntityName, (Arc<EffectiveLimits>, EnforcedRates)>);

impl Default for LimitsCache {
    fn default() -> Self {
        Self(ReadCache::new(NAMESPACES))
    }
}

/// Checks that the stored limits of `action` are within the `limits` of the invoking namespace.
pub fn check_action_limits(action: &Action, limits: &EffectiveLimits) -> Result<(), String> {
    // Namespaces cannot choose the limits of built-in actions.
    if action.exec.kind() == BUILTIN { Ok(()) } else { limits.check_stored(&action.limits) }
}

impl Entities {
    /// The effective limits of `namespace`. Uses the blocking pool only on a cache miss.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub async fn limits(&self, namespace: &EntityName) -> Result<Arc<EffectiveLimits>, EntityError> {
        Ok(self.limits_with_enforcement(namespace).await?.0)
    }

    /// The enforced rate limits of `namespace`.
    pub async fn rates(&self, namespace: &EntityName) -> Result<Rates, EntityError> {
        let (limits, enforced) = self.limits_with_enforcement(namespace).await?;
        Ok(enforced.select(&limits))
    }

    /// Like [`Self::limits`], and also returns which rates are enforced.
    pub async fn limits_with_enforcement(
        &self,
        namespace: &EntityName,
    ) -> Result<(Arc<EffectiveLimits>, EnforcedRates), EntityError> {
        if let Some(limits) = self.0.caches.limits.0.get(namespace) {
            return Ok(limits);
        }
        let namespace = namespace.clone();
        self.reading(move |entities| entities.read_limits(&namespace)).await
    }

    /// The effective limits for running activations. A cache miss reads the store synchronously. Falls back to the
    /// system limits on error, because accepted work must finish.
    pub fn limits_in_effect(&self, namespace: &EntityName) -> Arc<EffectiveLimits> {
        let limits = match self.0.caches.limits.0.get(namespace) {
            Some(limits) => Ok(limits),
            None => self.read_limits(namespace),
        };
        limits.map(|(limits, _)| limits).unwrap_or_else(|error| {
            tracing::error!(
                %namespace,
                %error,
                "failed to read namespace limits; using system limits"
            );
            Arc::new(EffectiveLimits::of(&self.0.limits, None))
        })
    }

    fn read_limits(&self, namespace: &EntityName) -> Result<(Arc<EffectiveLimits>, EnforcedRates), EntityError> {
        let cache = &self.0.caches.limits.0;
        let ticket = cache.begin();
        // The reads are not atomic. In this order, a new marker is never applied to the rates that it replaced.
        let marked: Option<EnforcedRates> = self.decoded(&MetaKey::EnforcedRates(namespace.clone()))?;
        let own: Option<NamespaceLimits> = self.decoded(&MetaKey::Limits(namespace.clone()))?;
        let enforces_all = self.decoded(&MetaKey::Setting(throttle::SETTING.to_owned()))?.unwrap_or(false);
        let enforced =
            if enforces_all { EnforcedRates::ALL } else { marked.filter(|_| own.is_some()).unwrap_or_default() };
        let limits = (Arc::new(EffectiveLimits::of(&self.0.limits, own.as_ref())), enforced);
        cache.insert(ticket, namespace.clone(), limits.clone(), vec![namespace.clone()], 1);
        Ok(limits)
    }

    fn decoded<T: DeserializeOwned>(&self, key: &MetaKey) -> Result<Option<T>, EntityError> {
        let Some(stored) = self.0.meta.get(key)? else { return Ok(None) };
        codec::decode(&stored.value).map_err(|error| EntityError::Corrupted(format!("{key:?}: {error}"))).map(Some)
    }
}

//! Admits the events of a feed. Where a fire over HTTP would be refused or would skip a rule, because of a throttle,
//! the backlog or a server error, a feed waits.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use protocol::{
    ActivationId, EntityName, FullyQualifiedName, RawJson, Revision, TransactionId,
    entity::{RuleLink, Trigger},
    identity::Identity,
    json::{Members, ObjectWriter},
    kv::watch,
    messages,
};
use whisp_base::clock;
use whisp_entities::auth::Role;
use whisp_entities::{EntityError, arguments::rule_payload, secrets::SecretName};
use whisp_feeds::{
    Unavailable,
    app_schedules::AppSchedule,
    host::{Admitted, Counts, Host, Refusal, Rules},
    source::Event,
    sources::{state, webhook::is_standard_header},
};

use super::{
    Firing, Invoker, RuleOutcome,
    feed_commit::{FeedBatch, FeedRecord},
    has_active_rule, parameters_json,
    rules::ResolvedRule,
};
use crate::{
    job::{HEADERS, members_with_headers},
    throttle::Throttled,
};

const LOG_TARGET: &str = "node::feeds";

/// Bytes of a log entry for the rules and parameters of its fires. The rest holds a batch with its position.
const RULES_BYTES: usize = 640 << 10;
const CONCURRENCY_RETRY: Duration = Duration::from_millis(100);
/// A feed above a rate limit retries at the next minute, or after this long in case the limit was raised.
const MAX_RATE_RETRY: Duration = Duration::from_secs(5);

/// The node as feeds see it.
#[doc(hidden)]
pub struct FeedHost(pub Invoker);

#[async_trait]
impl Host for FeedHost {
    fn default_subject(&self, namespace: &EntityName) -> Option<String> {
        Some(self.0.0.context.keys.owner(namespace).ok()??.subject.clone())
    }

    fn deployer(&self, credentials: &str, namespace: &EntityName) -> Option<String> {
        let (uuid, key) = credentials.split_once(':')?;
        let caller = self.0.0.context.keys.verify(uuid, key, clock::unix_ms()).ok()?;
        let may_deploy = caller.access.role >= Role::Deployer && caller.identity.namespace == *namespace;
        may_deploy.then(|| caller.identity.subject.clone())
    }

    fn secret(&self, namespace: &EntityName, name: &str) -> Result<Option<(Revision, String)>, Unavailable> {
        let name = SecretName::new(name).map_err(Unavailable)?;
        self.0.0.context.entities.secret_value(namespace, &name).map_err(|error| {
            tracing::error!(target: LOG_TARGET, %namespace, %error, "failed to read a feed's secret");
            Unavailable(error.text().to_owned())
        })
    }

    async fn admit(
        &self,
        owner: &Identity,
        trigger: &FullyQualifiedName,
        events: &[Event],
        backlog: u32,
    ) -> Result<Box<dyn Admitted>, Refusal> {
        Ok(Box::new(self.0.admit_events(owner, trigger, events, backlog, |_| new_transaction_id()).await?))
    }

    async fn admit_changes(
        &self,
        owner: &Identity,
        trigger: &FullyQualifiedName,
        events: &[Event],
        backlog: u32,
    ) -> Result<Box<dyn Admitted>, Refusal> {
        let transaction_of =
            |change: &RawJson| TransactionId(watch::transaction_id(state::depth(change), rand::random()).into());
        Ok(Box::new(self.0.admit_events(owner, trigger, events, backlog, transaction_of).await?))
    }

    async fn admit_ticks(
        &self,
        owner: &Identity,
        app: &FullyQualifiedName,
        schedule: &AppSchedule,
        events: &[Event],
        backlog: u32,
    ) -> Result<Box<dyn Admitted>, Refusal> {
        Ok(Box::new(self.0.admit_ticks(owner, app, schedule, events, backlog).await?))
    }

    async fn max_payload(&self, owner: &Identity) -> Result<Option<u64>, Refusal> {
        self.0.max_event_bytes(owner).await.map(Some)
    }

    async fn delete_trigger(&self, name: &FullyQualifiedName, rules: Rules) -> Result<(), String> {
        let entities = &self.0.0.context.entities;
        let delete = async {
            // Rules first: if this is interrupted, the trigger and its feed are still there to repeat it.
            if rules == Rules::Delete {
                for link in entities.trigger(name).await?.links() {
                    unless_missing(entities.delete_rule(link.rule.clone()).await)?;
                }
            }
            entities.delete_trigger(name.clone()).await
        };
        unless_missing(delete.await).map_err(|error| error.text().to_owned())
    }
}

impl Invoker {
    async fn max_event_bytes(&self, owner: &Identity) -> Result<u64, Refusal> {
        Ok(self.0.context.entities.limits(&owner.namespace).await.map_err(refusal)?.sizes.payload.bytes())
    }

    async fn admit_events(
        &self,
        owner: &Identity,
        name: &FullyQualifiedName,
        events: &[Event],
        backlog: u32,
        transaction_of: fn(&RawJson) -> TransactionId,
    ) -> Result<FeedBatch, Refusal> {
        if self.0.context.space().is_short() {
            return Err(Refusal::Unavailable(messages::DISK_FULL.to_owned()));
        }
        let entities = &self.0.context.entities;
        let trigger = entities.trigger(name).await.map_err(refusal)?;
        let max_payload = self.max_event_bytes(owner).await?;
        let (template, resolved) = self.template(owner, &trigger).await?;
        let invocations = template.rules.iter().filter(|(_, rule)| matches!(rule, RuleOutcome::Invoke(_))).count();
        let (allowed, is_active) = (self.0.context.config.backlog_limit, has_active_rule(&trigger));
        let room = allowed.saturating_sub(backlog) as usize;
        let max_fires = room.div_ceil(invocations.max(1)).min(self.fires_per_entry(&template, events));

        let (mut counts, mut records, mut permits) = (Counts::default(), Vec::new(), Vec::new());
        for event in events {
            match event {
                Event::Failed(text) => {
                    counts.failed += 1;
                    records.push(FeedRecord::Failure(text.clone()));
                }
                Event::Gap(text) => {
                    counts.gaps += 1;
                    records.push(FeedRecord::Failure(text.clone()));
                }
                Event::Fire(_) if !is_active => counts.without_rules += 1,
                Event::Fire(payload) if payload.as_str().len() as u64 > max_payload => {
                    let bytes = payload.as_str().len();
                    let text = format!("The event has {bytes} bytes; the namespace's payload limit is {max_payload}.");
                    counts.failed += 1;
                    records.push(FeedRecord::Failure(text));
                }
                Event::Fire(payload) => {
                    let admitted = if (counts.fired as usize) < max_fires {
                        self.throttle().admit_event(owner, invocations).await.map_err(throttled)
                    } else {
                        Err(Refusal::BacklogFull { count: backlog, allowed })
                    };
                    match admitted {
                        Ok(admitted) => permits.extend(admitted),
                        Err(refusal) if counts.total() == 0 => return Err(refusal),
                        Err(_) => break,
                    }
                    counts.fired += 1;
                    let firing = with_payload(&template, &resolved, payload, transaction_of(payload));
                    records.push(FeedRecord::Fire(Box::new(firing)));
                }
            }
        }
        Ok(FeedBatch { invoker: self.clone(), template, records, counts, _permits: permits })
    }

    /// A fire of `trigger` with an empty payload and the worst case of each rule, and those rules in the same order.
    async fn template(&self, owner: &Identity, trigger: &Trigger) -> Result<(Firing, Vec<ResolvedRule>), Refusal> {
        let mut resolved = Vec::new();
        let mut rules: Vec<(RuleLink, RuleOutcome)> = Vec::new();
        for link in trigger.links() {
            let rule = self.resolve_rule(&owner.namespace, link).await;
            match rule.worst_case().clone() {
                RuleOutcome::Failed(text) => return Err(Refusal::Unavailable(text)),
                outcome => rules.push((link.clone(), outcome)),
            }
            resolved.push(rule);
        }
        let template = Firing {
            identity: self.namespace_caller(owner),
            trigger: trigger.fqn(),
            version: trigger.version,
            parameters: parameters_json(trigger),
            headers: RawJson::empty_object(),
            payload: RawJson::empty_object(),
            rules,
            transaction_id: new_transaction_id(),
            received_ms: clock::unix_ms(),
            extra_logging: false,
        };
        Ok((template, resolved))
    }

    /// At least one, even if it might not fit.
    fn fires_per_entry(&self, template: &Firing, events: &[Event]) -> usize {
        if events.len() < 2 {
            return 1;
        }
        let sample = self.draft(ActivationId::new(template.received_ms), template, |_, _| false);
        (RULES_BYTES / sample.encoded_len()).max(1)
    }
}

fn with_payload(
    template: &Firing,
    resolved: &[ResolvedRule],
    payload: &RawJson,
    transaction_id: TransactionId,
) -> Firing {
    let (headers, payload) =
        split_secret_headers(payload).unwrap_or_else(|| (template.headers.clone(), payload.clone()));
    let mut firing = Firing {
        identity: Arc::clone(&template.identity),
        trigger: template.trigger.clone(),
        parameters: template.parameters.clone(),
        headers,
        payload,
        rules: template.rules.iter().zip(resolved).map(|((link, _), rule)| (link.clone(), rule.routed())).collect(),
        transaction_id,
        ..*template
    };
    if firing.rules.iter().any(|(_, rule)| rule.depends_on_input())
        && let Ok(input) = rule_payload(&firing.parameters, &firing.headers, &firing.payload)
    {
        firing.rules = firing
            .rules
            .into_iter()
            .map(|(link, rule)| (link, rule.for_input(&input, &firing.parameters, &firing.payload)))
            .collect();
    }
    firing
}

/// The `__ow_headers` of `event` and the rest of it, if a header may hold a credential. The headers of a fire are
/// stored encrypted, while its payload is the result in the trigger's record.
fn split_secret_headers(event: &RawJson) -> Option<(RawJson, RawJson)> {
    let members = members_with_headers(event.as_str())?;
    let headers = members.get(HEADERS)?;
    Members::parse(headers.get()).ok()?.iter().find(|(name, _)| !is_standard_header(name))?;
    let mut rest = ObjectWriter::new(String::with_capacity(event.as_str().len()));
    members.iter().filter(|(key, _)| *key != HEADERS).for_each(|(key, value)| rest.raw(key, value.get()));
    Some((headers.into(), rest.into_json()))
}

fn new_transaction_id() -> TransactionId {
    TransactionId(format!("{:032x}", rand::random::<u128>()).into())
}

pub(super) fn throttled(throttled: Throttled) -> Refusal {
    let retry_after = match throttled {
        Throttled::Rate { .. } => Duration::from_millis(60_000 - clock::unix_ms() % 60_000).min(MAX_RATE_RETRY),
        Throttled::Concurrency { .. } => CONCURRENCY_RETRY,
    };
    Refusal::Throttled { reason: throttled.to_string(), retry_after }
}

pub(super) fn refusal(error: EntityError) -> Refusal {
    match error {
        EntityError::Refused(..) => Refusal::Gone,
        error => Refusal::Unavailable(error.text().to_owned()),
    }
}

fn unless_missing<T>(outcome: Result<T, EntityError>) -> Result<(), EntityError> {
    match outcome {
        Ok(_) | Err(EntityError::Refused(protocol::ErrorCode::NotFound, _)) => Ok(()),
        Err(error) => Err(error),
    }
}

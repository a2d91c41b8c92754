//! Admits the events of a feed. Where a fire over HTTP would be refused or would skip a rule, because of a throttle,
//! the backlog, an ordering key, a missing action or a server error, a feed waits. It also waits for an active rule,
//! unless it is a schedule.

use std::time::Duration;

use protocol::{
    ActivationId, EntityName, FullyQualifiedName, RawJson, Revision,
    call::{Lineage, Sender},
    entity::{RuleLink, RuleStatus, Trigger},
    identity::Identity,
    json::{Members, ObjectWriter},
    messages,
};
use whisp_base::{clock, task::boxed};
use whisp_entities::auth::{Authenticator, Role};
use whisp_entities::{EntityError, arguments::rule_payload, secrets::SecretName};
use whisp_feeds::{
    Unavailable,
    app_schedules::AppSchedule,
    host::{Admitted, Counts, Host, Refusal, Rules, Terms},
    source::{Delivery, Event, Source},
    sources::{state, webhook::is_standard_header},
};
use whisp_public_api::settings::PROTECT_PARAMETERS;

use super::{
    Firing, Invoker, RuleOutcome,
    feed_commit::{FeedBatch, FeedRecord, unavailable},
    has_active_rule, parameters_json,
    rules::{self, ResolvedRule},
};
use crate::{
    flow::OutsideNames,
    job::{HEADERS, members_with_headers},
    throttle::{FeedTurn, ShareUsed, Throttled},
};

/// Bytes of a log entry for the rules and parameters of its fires. The rest holds a batch with its position.
const RULES_BYTES: usize = 640 << 10;
const CONCURRENCY_RETRY: Duration = Duration::from_millis(100);
/// A feed above a rate limit retries at the next minute, or after this long in case the limit was raised.
const MAX_RATE_RETRY: Duration = Duration::from_secs(5);

/// The node as feeds see it.
pub struct FeedHost(pub Invoker);

#[boxed]
impl Host for FeedHost {
    fn default_subject(&self, namespace: &EntityName) -> Option<String> {
        Some(self.0.0.context.keys.owner(namespace).ok()??.subject.clone())
    }

    fn deployer(&self, credentials: &str, namespace: &EntityName) -> Option<String> {
        let caller = self.0.0.context.keys.holder_of(credentials, clock::unix_ms())?;
        let may_deploy = caller.access.role >= Role::Deployer && caller.identity.namespace == *namespace;
        may_deploy.then(|| caller.identity.subject.clone())
    }

    fn secret(&self, namespace: &EntityName, name: &str) -> Result<Option<(Revision, String)>, Unavailable> {
        let name = SecretName::new(name).map_err(Unavailable)?;
        self.0.0.context.entities.secret_value(namespace, &name).map_err(|error| {
            tracing::error!(%namespace, %error, "failed to read a feed's secret");
            Unavailable(error.text().to_owned())
        })
    }

    async fn admit(
        &self,
        terms: Terms,
        owner: &Identity,
        trigger: &FullyQualifiedName,
        events: &[Event],
        backlog: u32,
    ) -> Result<Box<dyn Admitted>, Refusal> {
        Ok(Box::new(self.0.admit_events(owner, trigger, events, backlog, terms).await?))
    }

    async fn obstacle(&self, name: &FullyQualifiedName) -> Option<String> {
        let trigger = self.0.0.context.entities.trigger(name).await.ok()?;
        let mut resolved = Vec::new();
        for link in trigger.links() {
            resolved.push(self.0.resolve_rule(&name.path.namespace, link).await);
        }
        rules::obstacle(&trigger, &resolved, true)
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

    async fn serving_version(&self, app: &FullyQualifiedName) -> Result<Option<protocol::entity::Action>, Unavailable> {
        let serving = self.0.0.context.entities.serving_app(app).await;
        let serving = serving.map_err(|error| Unavailable(error.text().to_owned()))?;
        Ok(serving.map(|version| version.action.clone()))
    }

    async fn max_payload(&self, owner: &Identity) -> Result<Option<u64>, Refusal> {
        self.0.max_event_bytes(owner).await.map(Some)
    }

    async fn has_ordered_rule(&self, name: &FullyQualifiedName) -> Result<bool, Refusal> {
        let entities = &self.0.0.context.entities;
        let trigger = entities.trigger(name).await.map_err(refusal)?;
        for link in trigger.links().iter().filter(|link| link.status == RuleStatus::Active) {
            match entities.rule_ordering(&link.rule).await {
                Ok(Some(_)) => return Ok(true),
                other => unless_missing(other).map_err(refusal)?,
            }
        }
        Ok(false)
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
        terms: Terms,
    ) -> Result<FeedBatch, Refusal> {
        self.0.context.check_space(&owner.namespace).map_err(unavailable)?;
        let entities = &self.0.context.entities;
        let trigger = entities.trigger(name).await.map_err(refusal)?;
        let max_payload = self.max_event_bytes(owner).await?;
        let (source, delivery) = (terms.source, terms.source.delivery());
        let is_schedule = matches!(delivery, Delivery::Schedule(_));
        let sender =
            if is_schedule { Sender::Member } else { Sender::outside(PROTECT_PARAMETERS.is_on(&trigger.annotations)) };
        let (template, resolved) = self.template(owner, &trigger, sender).await?;
        let invocations = invocations(&template);
        let (allowed, is_active) = (self.0.context.config.backlog_limit, has_active_rule(&trigger));
        // The commit uses the rules as they were resolved here, so none that changes meanwhile can drop an event.
        if (is_active || !is_schedule)
            && events.iter().any(|event| event.payload().is_some())
            && let Some(reason) = rules::obstacle(&trigger, &resolved, terms.needs_all_rules)
        {
            return Err(Refusal::Unhandled(reason));
        }
        // A stream leaves the last quarter of the backlog to callers and schedules.
        let allowed = if matches!(delivery, Delivery::Stream) { allowed - allowed / 4 } else { allowed };
        let room = allowed.saturating_sub(backlog) as usize;
        // A failed event has a log line for each rule too, so it takes the room of a fire.
        let events = &events[..events.len().min(self.fires_per_entry(&template, events))];
        let max_fires = room.div_ceil(invocations.max(1)).min(events.len());
        let fits = |payload: &RawJson| payload.as_str().len() as u64 <= max_payload;
        let fires: Vec<&Event> =
            events.iter().filter(|event| event.payload().is_some_and(fits)).take(max_fires).collect();
        let (max_fires, source_keys, key_refusal) = match self.ordered_fires(&template, Some(source), &fires).await? {
            Some(ordered) => (ordered.source_keys.len(), ordered.source_keys, ordered.refusal),
            None => (max_fires, Vec::new(), None),
        };
        let mut no_room = key_refusal.unwrap_or(Refusal::BacklogFull { count: backlog, allowed });
        let turn = match delivery {
            // The sender of a webhook is a caller, who cannot wait for a turn.
            Delivery::Push => Ok(FeedTurn::unshared(max_fires)),
            _ if !is_active => Ok(FeedTurn::unshared(max_fires)),
            _ => self.throttle().feed_turn(owner, || name.to_string(), max_fires.min(fires.len()), invocations).await,
        };
        let turn = turn.unwrap_or_else(|used| {
            no_room = share_used(&used);
            FeedTurn::unshared(0)
        });
        let mut source_keys = source_keys.into_iter();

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
                Event::Fire(_) | Event::KeyedFire(..) if !is_active => counts.without_rules += 1,
                Event::Fire(payload) | Event::KeyedFire(payload, _) if !fits(payload) => {
                    let bytes = payload.as_str().len();
                    let text = format!("The event has {bytes} bytes; the namespace's payload limit is {max_payload}.");
                    counts.failed += 1;
                    records.push(FeedRecord::Failure(text));
                }
                Event::Fire(payload) | Event::KeyedFire(payload, _) => {
                    let admitted = if (counts.fired as usize) < turn.events {
                        self.throttle().admit_event(owner, invocations).await.map_err(throttled)
                    } else {
                        Err(no_room.clone())
                    };
                    match admitted {
                        Ok(admitted) => permits.extend(admitted),
                        // A tick that was stored behind its gap would fire later, even if it is no longer the latest.
                        Err(refusal) if is_schedule && counts.fired == 0 => return Err(refusal),
                        Err(refusal) if counts.total() == 0 => return Err(refusal),
                        Err(_) => break,
                    }
                    counts.fired += 1;
                    let mut firing = with_payload(
                        &self.0.context.keys,
                        &template,
                        &resolved,
                        payload,
                        self.0.context.with_source(lineage_of(source, payload), Some(source.name())),
                    );
                    let (overriding, unsuitable) = (reject_overriding(&mut firing), check_input(&mut firing));
                    // Only a webhook has a sender who can be told.
                    if let Some(text) = overriding.or(unsuitable)
                        && matches!(delivery, Delivery::Push)
                    {
                        return Err(Refusal::Overrides(text));
                    }
                    firing.source_keys = source_keys.next().flatten();
                    records.push(FeedRecord::Fire(Box::new(firing)));
                }
            }
        }
        let skips_overlaps = terms.skips_overlaps;
        Ok(FeedBatch { invoker: self.clone(), template, records, counts, skips_overlaps, turn, _permits: permits })
    }

    /// A fire of `trigger` with an empty payload and the worst case of each rule, and those rules in the same order.
    async fn template(
        &self,
        owner: &Identity,
        trigger: &Trigger,
        sender: Sender,
    ) -> Result<(Firing, Vec<ResolvedRule>), Refusal> {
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
            caller: self.namespace_caller(owner),
            trigger: trigger.fqn(),
            version: trigger.version,
            parameters: parameters_json(trigger),
            headers: RawJson::empty_object(),
            payload: self.0.context.keys.admit_json(RawJson::empty_object()),
            sender,
            source_keys: None,
            rules,
            lineage: new_lineage(),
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
    keys: &Authenticator,
    template: &Firing,
    resolved: &[ResolvedRule],
    payload: &RawJson,
    lineage: Lineage,
) -> Firing {
    let (headers, payload) =
        split_secret_headers(payload).unwrap_or_else(|| (template.headers.clone(), payload.clone()));
    Firing {
        caller: template.caller.clone(),
        trigger: template.trigger.clone(),
        parameters: template.parameters.clone(),
        headers,
        payload: keys.admit_json(payload),
        source_keys: None,
        rules: template.rules.iter().zip(resolved).map(|((link, _), rule)| (link.clone(), rule.routed())).collect(),
        lineage,
        ..*template
    }
}

/// Rejects the rules that refuse a name in the event, and returns the reason of the first.
fn reject_overriding(firing: &mut Firing) -> Option<&'static str> {
    // This spares most events the parsing.
    if firing.sender != Sender::Restricted && !firing.rules.iter().any(|(_, rule)| rule.may_refuse()) {
        return None;
    }
    let (names, mut first) = (OutsideNames::of_input(firing.payload.as_str(), firing.sender), None);
    for (_, rule) in &mut firing.rules {
        if let Some(text) = rule.refusal(&names, &firing.parameters) {
            *rule = RuleOutcome::Rejected(text.to_owned());
            first = first.or(Some(text));
        }
    }
    first
}

/// Applies the checks that every fire gets. If they reject a rule, returns a reason that names no parameter.
fn check_input(firing: &mut Firing) -> Option<&'static str> {
    let before = invocations(firing);
    if firing.rules.iter().any(|(_, rule)| rule.depends_on_input())
        && let Ok(input) = rule_payload(&firing.parameters, &firing.headers, &firing.payload)
    {
        firing.rules = std::mem::take(&mut firing.rules)
            .into_iter()
            .map(|(link, rule)| (link, rule.for_input(&input, &firing.parameters, &firing.payload)))
            .collect();
    }
    (invocations(firing) < before).then_some(messages::FINAL_PARAMETERS)
}

fn invocations(firing: &Firing) -> usize {
    firing.rules.iter().filter(|(_, rule)| matches!(rule, RuleOutcome::Invoke(_))).count()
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

/// The activations of a change of state inherit its depth.
fn lineage_of(source: &dyn Source, payload: &RawJson) -> Lineage {
    if source.name() == state::State.name() {
        return Lineage::of_change(state::depth(payload), rand::random());
    }
    new_lineage()
}

fn new_lineage() -> Lineage {
    Lineage::from(&*format!("{:032x}", rand::random::<u128>()))
}

pub(super) fn throttled(throttled: Throttled) -> Refusal {
    Refusal::Throttled { reason: throttled.to_string(), retry_after: retry_delay(throttled) }
}

pub(super) fn share_used(used: &ShareUsed) -> Refusal {
    Refusal::Throttled { reason: used.reason(), retry_after: retry_delay(used.0) }
}

fn retry_delay(throttled: Throttled) -> Duration {
    match throttled {
        Throttled::Rate { .. } => Duration::from_millis(60_000 - clock::unix_ms() % 60_000).min(MAX_RATE_RETRY),
        Throttled::Concurrency { .. } => CONCURRENCY_RETRY,
    }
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

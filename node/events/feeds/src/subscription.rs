//! The documents of feeds in `meta`.
//!
//! From before its first side effect until after its last, a feed has exactly one of them:
//! [`Stage::Creating`] → [`Subscription`] → [`Stage::Deleted`]. So a crash at any point leaks nothing.

use std::{sync::Arc, time::Duration};

use protocol::{
    EntityName, FullyQualifiedName, Revision, codec,
    command::{MetaKey, MetaOp, MetaTxn},
    document::{Document, Table},
    feed::FeedId,
    identity::Subject,
    kv::watch::Watch,
};
use raft_store::MetaReader;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use whisp_base::clock;
use whisp_cluster::{data_key::DataKey, documents::Versioned, entities::EntityError};

use crate::{
    app_schedules::{self, ScheduleSource},
    context::{Context, Unavailable},
    host::Terms,
    owner::Owner,
    secrets::{self, Reference},
    source::{Connector, Delivery, Feed, Source},
    sources,
};

/// A creation that takes longer counts as failed. Above the sum of its steps' timeouts.
const CREATE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long the release of a deleted feed is retried.
const RELEASE_RETRY_PERIOD: Duration = Duration::from_secs(7 * 86_400);

/// The [`Disabled::reason`] that marks a schedule as paused. It is stored, so it must not change.
pub(crate) const PAUSED: &str = "The schedule is paused. `whisp schedule resume` continues it.";

/// A feed. Its key is [`Spec::key`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Subscription {
    pub spec: Spec,
    /// The subject that created the feed; see [`Context::owner`].
    pub subject: String,
    /// The time of CREATE or of the last UPDATE, in milliseconds since the epoch.
    pub changed_ms: u64,
    /// A schedule has no ticks up to this time, so that a changed one does not catch up with its past.
    pub ticks_after_ms: u64,
    /// The feed's event count when it was last enabled. [`Source::max_fires`] counts from there.
    pub events_before: u64,
    pub disabled: Option<Disabled>,
}

/// What a source needs to know of a feed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Spec {
    /// The trigger, or the app of a schedule.
    pub trigger: FullyQualifiedName,
    pub id: FeedId,
    /// [`Source::name`].
    pub source: String,
    /// JSON, encrypted with the data key and bound to `id`.
    #[serde(with = "codec::bytes")]
    pub sealed_config: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Disabled {
    pub since_ms: u64,
    pub reason: String,
}

/// A feed whose shard state and resources at the source are to be removed. Its key is `namespace/id`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Release {
    pub spec: Spec,
    pub stage: Stage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    /// CREATE is in progress, and counts as failed after the deadline.
    Creating { deadline_ms: u64 },
    /// A release that fails after the deadline is not tried again.
    Deleted { deadline_ms: u64 },
}

impl Document for Subscription {
    const TABLE: Table = Table::FEEDS;
}

impl Document for Release {
    const TABLE: Table = Table::FEED_RELEASES;
}

impl Subscription {
    /// Reads the feed of `trigger`, and adds to `txn` the condition that it is unchanged. Blocking.
    pub fn read_in(
        meta: &MetaReader,
        trigger: &FullyQualifiedName,
        txn: &mut MetaTxn,
    ) -> Result<Option<Self>, EntityError> {
        let key = trigger.to_string();
        let stored = meta.get(&Self::meta_key(&key))?;
        txn.conditions.push(Self::unchanged(&key, stored.as_ref().map(|stored| stored.revision)));
        let corrupted = |error| EntityError::Corrupted(format!("feed of {trigger}: {error}"));
        stored.map(|stored| codec::decode(&stored.value).map_err(corrupted)).transpose()
    }

    /// A user's pause, which outlasts changes of the schedule.
    pub fn pause(&self) -> Option<Disabled> {
        self.disabled.clone().filter(|disabled| disabled.reason == PAUSED)
    }

    pub fn is_paused(&self) -> bool {
        self.pause().is_some()
    }

    /// Whether the feed has disabled itself.
    pub fn has_ended(&self) -> bool {
        self.disabled.is_some() && !self.is_paused()
    }

    /// The time up to which a schedule at `position` has no ticks left.
    pub fn fired_until(&self, position: &str) -> u64 {
        position.parse().unwrap_or(0).max(self.ticks_after_ms)
    }
}

impl Stage {
    /// The stage of a feed whose creation begins now.
    pub fn creating() -> Self {
        Self::Creating { deadline_ms: deadline(CREATE_TIMEOUT) }
    }

    /// The stage of a feed that is deleted now.
    pub fn deleted() -> Self {
        Self::Deleted { deadline_ms: deadline(RELEASE_RETRY_PERIOD) }
    }
}

/// Like [`after`], for a stored time that must not come early.
pub(crate) fn deadline(delay: Duration) -> u64 {
    clock::latest_ms() + delay.as_millis() as u64
}

/// The wall-clock time after `delay`, in milliseconds since the epoch.
pub(crate) fn after(delay: Duration) -> u64 {
    clock::unix_ms() + delay.as_millis() as u64
}

impl Spec {
    pub fn namespace(&self) -> &EntityName {
        &self.trigger.path.namespace
    }

    pub fn is_app_schedule(&self) -> bool {
        self.source == ScheduleSource.name()
    }

    /// The key of its subscription, which begins with `namespace/`. A trigger has one feed, but an app has many.
    pub fn key(&self) -> String {
        if self.is_app_schedule() {
            app_schedules::subscription_key(&self.trigger, self.id)
        } else {
            self.trigger.to_string()
        }
    }

    pub fn release_key(&self) -> String {
        format!("{}/{}", self.namespace(), self.id)
    }

    pub fn put_release(&self, stage: Stage) -> MetaOp {
        Release { spec: self.clone(), stage }.put(&self.release_key())
    }

    /// `None` if a newer release wrote the feed.
    pub fn source(&self) -> Option<&'static dyn Source> {
        sources::ALL.iter().copied().find(|source| source.name() == self.source)
    }

    /// Whether the feed creates something on its server.
    pub fn needs_release(&self) -> bool {
        self.source().and_then(Source::connector).is_some_and(Connector::needs_release)
    }

    /// The configuration as it is stored, with references to secrets.
    pub fn unseal(&self, key: &DataKey) -> Option<Value> {
        serde_json::from_str(&key.unseal(&self.id.to_string(), &self.sealed_config)?).ok()
    }

    /// Decrypts the configuration and fills in its secrets. Blocking if it names any.
    pub fn open(&self, context: &Context) -> Result<(&'static dyn Source, Feed, Vec<Reference>), Unavailable> {
        let undecodable = || Unavailable::unreadable(format_args!("the feed of {} cannot be decoded", self.trigger));
        let (source, mut config) = self.source().zip(self.unseal(&context.key)).ok_or_else(undecodable)?;
        let secrets = secrets::resolve(&self.source, &mut config, |name| context.host.secret(self.namespace(), name))?;
        Ok((source, Feed { trigger: self.trigger.clone(), id: self.id.to_string(), config }, secrets))
    }
}

/// A subscription with its decrypted configuration.
pub(crate) struct Loaded {
    pub revision: Revision,
    pub subscription: Subscription,
    pub source: &'static dyn Source,
    pub feed: Feed,
    pub secrets: Vec<Reference>,
}

impl Loaded {
    pub fn key(&self) -> String {
        self.spec().key()
    }

    pub fn spec(&self) -> &Spec {
        &self.subscription.spec
    }

    /// [`Subscription::ticks_after_ms`] after a change at `changed_ms`.
    pub fn ticks_after_change(&self, position: &str, changed_ms: u64) -> u64 {
        match self.source.delivery() {
            // A tick that is due but has not fired yet must not be skipped.
            Delivery::Schedule(schedule) if self.subscription.disabled.is_none() => schedule
                .next(&self.feed, self.subscription.fired_until(position))
                .map_or(changed_ms, |tick| tick.saturating_sub(1).min(changed_ms)),
            _ => changed_ms,
        }
    }

    /// A source or a sender keeps an event that is refused, whereas a schedule that waited for one rule would cost the
    /// others their ticks.
    pub fn terms(&self) -> Terms {
        let needs_all_rules = !matches!(self.source.delivery(), Delivery::Schedule(_));
        Terms { source: self.source, needs_all_rules, skips_overlaps: self.source.skips_overlaps(&self.feed.config) }
    }

    pub fn watch(&self) -> Option<Watch> {
        self.source.watch(&self.feed.config)
    }
}

/// Blocking reads.
impl Context {
    pub fn load(&self, key: &str) -> Result<Option<Loaded>, Unavailable> {
        let Some(Versioned { revision, value }) = self.groups.document::<Subscription>(key)? else { return Ok(None) };
        let (source, feed, secrets) = value.spec.open(self)?;
        Ok(Some(Loaded { revision, subscription: value, source, feed, secrets }))
    }

    pub fn subject(&self, name: &str) -> Result<Option<Subject>, Unavailable> {
        let stored = self.groups.store().meta().get(&MetaKey::Subject(name.to_owned()))?;
        stored.map(|stored| codec::decode(&stored.value).map_err(Unavailable::unreadable)).transpose()
    }

    pub fn revision(&self, key: &MetaKey) -> Result<Option<Revision>, Unavailable> {
        Ok(self.groups.store().meta().get(key)?.map(|stored| stored.revision))
    }
}

/// Writes. Each returns `None` if the subscription is no longer at `revision`.
impl Context {
    pub async fn replace(
        self: &Arc<Self>,
        revision: Revision,
        with: &Subscription,
    ) -> Result<Option<Revision>, Unavailable> {
        // A new revision would revive a feed that is about to be deleted with its user.
        let (creator, namespace) = (with.subject.clone(), with.spec.namespace().clone());
        if self.read(move |context| context.owner(&creator, &namespace, revision)).await? == Owner::Deleted {
            return Ok(None);
        }
        let key = with.spec.key();
        self.write_if(vec![Subscription::unchanged(&key, Some(revision))], vec![with.put(&key)]).await
    }

    pub async fn disable(self: &Arc<Self>, loaded: &Loaded, reason: String) -> Result<Option<Revision>, Unavailable> {
        let disabled = Some(Disabled { since_ms: clock::unix_ms(), reason });
        self.replace(loaded.revision, &Subscription { disabled, ..loaded.subscription.clone() }).await
    }

    pub async fn delete(&self, revision: Revision, spec: &Spec) -> Result<Option<Revision>, Unavailable> {
        let unchanged = Subscription::unchanged(&spec.key(), Some(revision));
        self.write_if(vec![unchanged], deletion(spec).into()).await
    }
}

pub(crate) fn deletion(spec: &Spec) -> [MetaOp; 2] {
    [Subscription::delete(&spec.key()), spec.put_release(Stage::deleted())]
}

/// Adds the deletion of the feed of `trigger`, if it has one, to `txn`, which deletes the trigger. Blocking.
///
/// # Errors
/// [`EntityError`] if the feed cannot be read.
pub fn delete_with_trigger(
    meta: &MetaReader,
    trigger: &FullyQualifiedName,
    txn: &mut MetaTxn,
) -> Result<(), EntityError> {
    if let Some(subscription) = Subscription::read_in(meta, trigger, txn)? {
        txn.ops.extend(deletion(&subscription.spec));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use protocol::RawJson;

    use super::*;
    use crate::source::Event;

    fn frozen(parts: &[&str]) -> Vec<u8> {
        hex::decode(format!("01{}", parts.concat().replace(' ', ""))).unwrap()
    }

    #[test]
    fn stored_types_have_their_frozen_bytes() {
        let trigger = FullyQualifiedName::parse("n/t").unwrap();
        let spec = Spec { trigger, id: FeedId(7), source: "s".into(), sealed_config: vec![2] };
        let spec_hex = "0100000000000000 6e 00 0100000000000000 74 07000000000000000000000000000000 \
                        0100000000000000 73 0100000000000000 02";
        let disabled = Some(Disabled { since_ms: 5, reason: "r".into() });
        let subscription = Subscription {
            spec: spec.clone(),
            subject: "u".into(),
            changed_ms: 3,
            ticks_after_ms: 2,
            events_before: 4,
            disabled,
        };
        let rest = "0100000000000000 75 0300000000000000 0200000000000000 0400000000000000 \
                    01 0500000000000000 0100000000000000 72";
        assert_eq!(codec::encode(&subscription), frozen(&[spec_hex, rest]));
        for (stage, tag) in [(Stage::Creating { deadline_ms: 6 }, "00"), (Stage::Deleted { deadline_ms: 6 }, "01")] {
            let release = Release { spec: spec.clone(), stage };
            assert_eq!(codec::encode(&release), frozen(&[spec_hex, tag, "000000 0600000000000000"]));
        }
        // Deferred events.
        let events = vec![Event::Fire(RawJson::empty_object()), Event::Failed("f".into()), Event::Gap("g".into())];
        let each = "00000000 0200000000000000 7b7d 01000000 0100000000000000 66 02000000 0100000000000000 67";
        assert_eq!(codec::encode(&events), frozen(&["0300000000000000", each]));
        let keyed = Event::KeyedFire(RawJson::empty_object(), vec!["k".into()]);
        assert_eq!(
            codec::encode(&keyed),
            frozen(&["03000000 0200000000000000 7b7d 0100000000000000 0100000000000000 6b"])
        );
    }
}

//! Fires events that arrive over HTTP, on the node that receives them.

use std::{sync::Arc, time::Duration};

use protocol::{
    ActivationId, FullyQualifiedName, RawJson,
    feed::{DeliveryId, FeedChange, Guard},
    messages,
};
use sha2::{Digest, Sha256};
use whisp_base::task::boxed;

use crate::{
    Feeds,
    context::{Context, Unavailable},
    cursor::{Halt, current_owner, restore_state, sanitize},
    host::Refusal,
    owner::Owner,
    source::{Delivery, Event, Feed, MAX_PAYLOAD},
    sources::credentials::SIGNING_SECRET,
    subscription::Loaded,
};

/// Maximum number of pushed events on a node that await their commit.
pub(crate) const MAX_IN_FLIGHT: usize = 1024;
/// Outlasts an election, and is below the 10 s after which GitHub gives up.
const TIMEOUT: Duration = Duration::from_secs(8);
/// The sender is an outsider, so this names no rule or action.
const UNHANDLED: &str = "The webhook has no active rule, or a rule cannot run its action. Send the event again later.";

/// A feed that accepts pushed events.
#[derive(Clone)]
pub struct ActiveFeed(Arc<Loaded>);

impl ActiveFeed {
    pub fn feed(&self) -> &Feed {
        &self.0.feed
    }

    /// Checks that signatures can be verified. The text is for the sender, so it does not name the secret.
    ///
    /// # Errors
    /// [`PushError::Unavailable`].
    pub fn check_signing_secret(&self) -> Result<(), PushError> {
        if self.0.secrets.iter().any(|used| used.credential.pointer == SIGNING_SECRET.pointer && used.state.is_err()) {
            return Err(PushError::Unavailable("The signing secret of this webhook is missing or invalid.".to_owned()));
        }
        Ok(())
    }

    /// [`Source::name`](crate::source::Source::name).
    pub fn source(&self) -> &'static str {
        self.0.source.name()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pushed {
    /// With the id of the trigger's record.
    Fired(ActivationId),
    Duplicate,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PushError {
    #[error("{}", messages::RESOURCE_DOES_NOT_EXIST)]
    Gone,
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    TooLarge(String),
    /// A throttle, the backlog or a full ordering key. The sender should retry.
    #[error("{0}")]
    Backpressure(String),
    /// The event may still fire. The sender should retry with the same delivery id.
    #[error("{0}")]
    Unavailable(String),
}

impl From<Unavailable> for PushError {
    fn from(Unavailable(text): Unavailable) -> Self {
        Self::Unavailable(text)
    }
}

impl From<Refusal> for PushError {
    fn from(refusal: Refusal) -> Self {
        let text = refusal.to_string();
        match refusal {
            Refusal::Throttled { .. } | Refusal::BacklogFull { .. } => Self::Backpressure(text),
            Refusal::TooLarge => Self::TooLarge(text),
            Refusal::Overrides(_) => Self::Invalid(text),
            Refusal::Gone => Self::Gone,
            Refusal::Unhandled(_) => Self::Unavailable(UNHANDLED.to_owned()),
            Refusal::Unavailable(_) | Refusal::Conflict | Refusal::Redelivered => Self::Unavailable(text),
        }
    }
}

impl Feeds {
    /// The feed of `trigger`, if it has one with [`Delivery::Push`] that is enabled and whose owner may fire.
    ///
    /// # Errors
    /// [`PushError::Unavailable`].
    #[boxed]
    pub async fn feed(&self, trigger: &FullyQualifiedName) -> Result<Option<ActiveFeed>, PushError> {
        let key = trigger.to_string();
        let read = move |context: &Context| {
            let Some(loaded) = context.load(&key)? else { return Ok(None) };
            let owner = context.owner_of(&loaded)?;
            let is_active = matches!((loaded.source.delivery(), owner), (Delivery::Push, Owner::Allowed(_)))
                && loaded.subscription.disabled.is_none();
            Ok(is_active.then(|| ActiveFeed(Arc::new(loaded))))
        };
        Ok(self.context.read_latest(read).await?)
    }

    /// Fires the trigger of `feed` with `payload`, a JSON object, unless `delivery_id` is among the feed's last
    /// [`DELIVERY_WINDOW`](protocol::feed::DELIVERY_WINDOW). Cancel safe.
    ///
    /// # Errors
    /// [`PushError`].
    #[boxed]
    pub async fn push(
        &self,
        feed: &ActiveFeed,
        delivery_id: Option<&str>,
        payload: RawJson,
    ) -> Result<Pushed, PushError> {
        let bytes = payload.as_str().len();
        if bytes > MAX_PAYLOAD {
            return Err(PushError::TooLarge(format!("The event has {bytes} bytes; the limit is {MAX_PAYLOAD}.")));
        }
        let event = match sanitize(Event::Fire(payload), str::to_owned) {
            Event::Failed(text) => return Err(PushError::Invalid(text)),
            event => event,
        };
        let overloaded = || PushError::Unavailable(messages::WRITES_QUEUE.to_owned());
        let permit = self.context.pushes.try_reserve(feed.0.spec().namespace().as_str(), 1).ok_or_else(overloaded)?;
        let (context, loaded, delivery) = (Arc::clone(&self.context), Arc::clone(&feed.0), delivery_id.map(hash));
        // The task holds the permit until the outcome is known, however soon the sender gives up.
        let task = self.context.runtime.spawn(async move {
            let _permit = permit;
            deliver(&context, &loaded, delivery, event).await
        });
        match tokio::time::timeout(TIMEOUT, task).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) | Err(_) => Err(PushError::Unavailable(messages::NOT_CONFIRMED.to_owned())),
        }
    }
}

async fn deliver(
    context: &Arc<Context>,
    loaded: &Loaded,
    delivery: Option<DeliveryId>,
    event: Event,
) -> Result<Pushed, PushError> {
    let events = [event];
    match fire(context, loaded, delivery, &events).await {
        Err(PushError::Gone) => match restore_state(context, loaded).await {
            Ok(()) => fire(context, loaded, delivery, &events).await,
            Err(Halt::Superseded) => Err(PushError::Gone),
            Err(Halt::Paused { reason, .. } | Halt::Failed(reason)) => Err(PushError::Unavailable(reason)),
        },
        outcome => outcome,
    }
}

async fn fire(
    context: &Arc<Context>,
    loaded: &Loaded,
    delivery: Option<DeliveryId>,
    events: &[Event],
) -> Result<Pushed, PushError> {
    let (spec, metrics) = (loaded.spec(), context.metrics.of(loaded.source));
    let changed = || PushError::Unavailable("The feed changed while the event was received.".to_owned());
    let owner = current_owner(context, loaded).await?.ok_or_else(changed)?;
    let admitted = context.host.admit(loaded.terms(), &owner, &spec.trigger, events, 0).await;
    if matches!(admitted, Err(Refusal::Unhandled(_))) {
        metrics.without_rules.inc();
    }
    let admitted = admitted?;
    let counts = admitted.counts();
    if counts.failed > 0 {
        return Err(PushError::TooLarge("The event is larger than the namespace's payload limit.".to_owned()));
    }
    let change = FeedChange { feed: spec.id, guard: Guard::Delivery(delivery), events: 1, gaps: 0, last_gap: None };
    match admitted.commit(change).await {
        Ok(committed) => {
            metrics.committed(counts);
            committed.first.map(Pushed::Fired).ok_or_else(|| PushError::Unavailable(messages::NOT_CONFIRMED.to_owned()))
        }
        Err(Refusal::Redelivered) => {
            metrics.duplicates.inc();
            Ok(Pushed::Duplicate)
        }
        Err(refusal) => Err(refusal.into()),
    }
}

fn hash(delivery_id: &str) -> DeliveryId {
    DeliveryId(Sha256::digest(delivery_id).iter().take(16).fold(0, |hash, byte| hash << 8 | u128::from(*byte)))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_hash_of_a_delivery_is_frozen() {
        assert_eq!(super::hash("delivery-1").0, 0x0b22_0df1_9691_1513_9ffe_bb33_7981_298d);
    }
}

//! What feeds need from the rest of the node: users, rules, throttles and accepted work.

use std::time::Duration;

use async_trait::async_trait;
use protocol::{ActivationId, EntityName, FullyQualifiedName, Revision, feed::FeedChange, identity::Identity};

use crate::{
    Unavailable,
    app_schedules::AppSchedule,
    source::{Event, Source},
};

/// Why no rule takes the events of a trigger.
pub const NO_RULE: &str = "The trigger has no active rule, so nothing runs.";

#[async_trait]
pub trait Host: Send + Sync {
    /// The subject that owns a feed of `namespace` whose CREATE names no key.
    fn default_subject(&self, namespace: &EntityName) -> Option<String>;

    /// The subject of `credentials`, if they are a named key or an action's key that may deploy to `namespace`.
    fn deployer(&self, _credentials: &str, _namespace: &EntityName) -> Option<String> {
        None
    }

    /// The revision and value of a secret of `namespace`, if it exists. Blocking.
    ///
    /// # Errors
    /// If the name is invalid, or the secret cannot be read.
    fn secret(&self, _namespace: &EntityName, _name: &str) -> Result<Option<(Revision, String)>, Unavailable> {
        Ok(None)
    }

    /// Resolves the trigger's rules and admits as many of the first `events` as the throttles, the backlog and the size
    /// of a log entry allow. `backlog` is the last known number of unfinished activations in the namespace.
    ///
    /// # Errors
    /// [`Refusal`] if there are events and not even the first is admitted.
    async fn admit(
        &self,
        terms: Terms,
        owner: &Identity,
        trigger: &FullyQualifiedName,
        events: &[Event],
        backlog: u32,
    ) -> Result<Box<dyn Admitted>, Refusal>;

    /// Why [`Host::admit`] refuses the events of `trigger` as [`Refusal::Unhandled`] if they need all rules.
    async fn obstacle(&self, trigger: &FullyQualifiedName) -> Option<String>;

    /// Like [`Host::admit`], for the ticks of a schedule, which become tasks of `app`.
    async fn admit_ticks(
        &self,
        _owner: &Identity,
        _app: &FullyQualifiedName,
        _schedule: &AppSchedule,
        _events: &[Event],
        _backlog: u32,
    ) -> Result<Box<dyn Admitted>, Refusal> {
        Err(Refusal::Unavailable("This host runs no tasks.".to_owned()))
    }

    /// The version of `app` that is in service, if there is one.
    ///
    /// # Errors
    /// If it cannot be read.
    async fn serving_version(
        &self,
        _app: &FullyQualifiedName,
    ) -> Result<Option<protocol::entity::Action>, Unavailable> {
        Ok(None)
    }

    /// The payload limit in bytes that [`Host::admit`] applies to the events of `owner`, if the host tells it.
    ///
    /// # Errors
    /// [`Refusal`] if it cannot be read.
    async fn max_payload(&self, _owner: &Identity) -> Result<Option<u64>, Refusal> {
        Ok(None)
    }

    /// Whether an active rule of `trigger` is ordered.
    ///
    /// # Errors
    /// [`Refusal`] if the rules cannot be read.
    async fn has_ordered_rule(&self, _trigger: &FullyQualifiedName) -> Result<bool, Refusal> {
        Ok(false)
    }

    /// Deletes `trigger`, and with it the feed. Succeeds if it is already gone.
    ///
    /// # Errors
    /// The cause, as its owner may read it.
    async fn delete_trigger(&self, trigger: &FullyQualifiedName, rules: Rules) -> Result<(), String>;
}

/// How the events of one feed are admitted.
#[derive(Clone, Copy)]
pub struct Terms {
    pub source: &'static dyn Source,
    /// Whether an event is refused while any active rule cannot run its action. Otherwise one that can is enough.
    pub needs_all_rules: bool,
    /// See [`Source::skips_overlaps`].
    pub skips_overlaps: bool,
}

/// What happens to the rules of a trigger that is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rules {
    Keep,
    Delete,
}

/// Events that may be committed.
#[async_trait]
pub trait Admitted: Send {
    fn counts(&self) -> Counts;

    /// Commits the events together with `change`, retrying until the outcome is known, and runs their activations.
    /// The work continues if this future is dropped.
    ///
    /// # Errors
    /// [`Refusal`]. After one that is temporary the commit may still have happened, which its guard then detects.
    async fn commit(self: Box<Self>, change: FeedChange) -> Result<Committed, Refusal>;
}

/// Admitted events by what becomes of them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub fired: u32,
    /// Consumed although nothing runs, as the ticks of a schedule are without an active rule.
    pub without_rules: u32,
    /// Including payloads above the namespace's limit.
    pub failed: u32,
    pub gaps: u32,
}

impl Counts {
    pub fn total(&self) -> usize {
        (self.fired + self.without_rules + self.failed + self.gaps) as usize
    }
}

#[derive(Debug, Clone, Copy)]
pub struct Committed {
    /// The id of the first record, if there is one.
    pub first: Option<ActivationId>,
    /// The number of unfinished activations in the namespace.
    pub backlog: u32,
}

/// The `retry_after` of a refusal that may end at any moment and is cheap to repeat. The feed then chooses the delay.
pub const RETRY_WITH_BACKOFF: Duration = Duration::ZERO;

/// Why events were not admitted or committed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("{reason}")]
    Throttled { reason: String, retry_after: Duration },
    #[error("Too many accepted activations wait in the namespace (count: {count}, allowed: {allowed}).")]
    BacklogFull { count: u32, allowed: u32 },
    #[error("{0}")]
    Unavailable(String),
    /// The trigger has no active rule, or one cannot run its action. The text names them, so it is not for outsiders.
    #[error("{0}")]
    Unhandled(String),
    #[error("The event is too large to fire with the trigger's parameters and rules.")]
    TooLarge,
    /// A pushed event would set a variable, a protected parameter or a conductor's state.
    #[error("{0}")]
    Overrides(&'static str),
    #[error("Another node has advanced the feed.")]
    Conflict,
    #[error("The event was delivered before.")]
    Redelivered,
    #[error("The feed or its trigger was deleted.")]
    Gone,
}

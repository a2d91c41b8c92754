//! The shard's part of a feed: its position, which changes only together with the fires that advance it.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{EntityName, Revision, SessionId, codec, command::Finish, kv::watch::Watch, work::Fire};

/// How many of a feed's most recent delivery ids are remembered. `apply` depends on it, so it never changes.
pub const DELIVERY_WINDOW: u64 = 10_000;

/// Identifies one subscription. Random, and new with each CREATE.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FeedId(pub u128);

impl fmt::Display for FeedId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// A hash of the id that a sender gave to a pushed event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryId(pub u128);

/// Each op is idempotent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FeedOp {
    /// Creates the feed's state, unless it exists.
    Open {
        feed: FeedId,
        namespace: EntityName,
        /// An index of `meta` at which the feed was not deleted yet. The op is refused if the namespace has had a
        /// later removal, so a delayed one cannot bring a deleted feed back.
        seen: Revision,
        progress: Progress,
    },
    Commit(FeedCommit),
    /// Deletes the feed's state. No commit of the feed succeeds afterwards.
    Remove {
        feed: FeedId,
        namespace: EntityName,
        /// An index of `meta` at which the feed was already deleted.
        deleted: Revision,
    },
    /// Like [`FeedOp::Open`], and starts the feed's change log. A commit trims the log up to its position, which is the
    /// number of an event.
    OpenWatch {
        feed: FeedId,
        namespace: EntityName,
        seen: Revision,
        progress: Progress,
        watch: Watch,
    },
    /// Like [`FeedOp::Commit`], but a fire only leaves a skipped record while an activation of the feed's last run is
    /// unfinished. From feature level 8.
    CommitUnlessRunning(FeedCommit),
}

/// Fires a feed's trigger and records the progress, all or nothing.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FeedCommit {
    pub session: SessionId,
    pub namespace: EntityName,
    pub change: FeedChange,
    pub fires: Vec<Fire>,
    /// The failed records of gaps and of events that cannot fire.
    pub failures: Vec<Finish>,
}

/// What a commit does to the feed's state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FeedChange {
    pub feed: FeedId,
    pub guard: Guard,
    /// Events consumed, including those that ran nothing.
    pub events: u32,
    /// How many of [`FeedCommit::failures`] are gaps.
    pub gaps: u32,
    pub last_gap: Option<String>,
}

/// What keeps a commit from repeating events.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Guard {
    /// Compare-and-set: the feed must still be at `sequence`.
    Position { sequence: u64, progress: Progress },
    /// The id, if there is one, must not be among the last [`DELIVERY_WINDOW`].
    Delivery(Option<DeliveryId>),
}

/// The progress of a feed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Progress {
    /// In the source's own encoding.
    pub position: String,
    /// How many events before `position` have not fired yet. They are the last ones of the stored deferred events.
    pub remaining: u32,
    /// Replaces the stored deferred events, unless it is empty. Opaque to `apply`.
    #[serde(with = "codec::bytes")]
    pub deferred: Vec<u8>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedState {
    /// The number of commits with a [`Guard::Position`].
    pub sequence: u64,
    pub position: String,
    /// As in [`Progress`].
    pub remaining: u32,
    /// The number of commits with a delivery id.
    pub deliveries: u64,
    pub events: u64,
    /// Events that could not fire.
    pub failures: u64,
    pub gaps: u64,
    /// Its time in milliseconds since the epoch, and its text.
    pub last_gap: Option<(u64, String)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedReply {
    Opened,
    /// [`FeedOp::Open`] must be repeated with a newer view of `meta`.
    Stale,
    /// Now or by an earlier attempt. `backlog` is the namespace's number of unfinished activations.
    Committed {
        backlog: u32,
    },
    /// Another commit has moved the position.
    Conflict,
    /// Another commit had the same delivery id.
    Redelivered,
    /// The feed has no state.
    Gone,
    Removed,
}

#[cfg(test)]
mod tests;

//! Delayed calls: accepted work that waits for its due time outside the backlog of its namespace.
//!
//! The ID of a delayed call carries its due time. Its record therefore expires as if the call had been made then, and a
//! namespace's calls are stored in the order in which they start.

pub mod share;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Activation, ActivationId, EntityName, idempotency::KeyDigest, usage::DAY_MS};

/// A leap year.
pub const MAX_DELAY_MS: u64 = 366 * DAY_MS;
/// The longest key by which a call can be replaced or cancelled.
pub const MAX_KEY_BYTES: usize = 256;

/// The number and the stored bytes of a namespace's delayed calls, or their limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelayedSize {
    pub count: u64,
    pub bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum DelayOp {
    /// Answered like [`ShardOp::Accept`](crate::command::ShardOp::Accept), or with [`DelayReply::Full`].
    Accept(Box<AcceptDelayed>),
    /// Moves a batch of due calls into the backlogs of these namespaces, in their order. Each has that limit on its
    /// unfinished activations, of which due calls get a [`share`]. Answered with [`DelayReply::Woken`].
    Wake { limits: Vec<(EntityName, u32)> },
    /// Ends those of `ids` that still wait. `store` is false if they get no records. Answered with
    /// [`DelayReply::Cancelled`].
    Cancel { namespace: EntityName, ids: Vec<ActivationId>, store: bool },
    /// Like [`Self::Accept`], and ends the waiting call that has `key`, which gets no record. From feature level 8.
    Replace { call: Box<AcceptDelayed>, key: KeyDigest },
}

/// Makes a delayed call durable. It has no owner until it is due.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AcceptDelayed {
    /// An encoded [envelope](crate::envelope).
    #[serde(with = "crate::codec::bytes")]
    pub work: Vec<u8>,
    /// As in [`Accept`](crate::command::Accept).
    pub if_lost: Activation,
    pub limit: DelayedSize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DelayReply {
    /// The call would exceed a limit of the namespace, whose delayed calls have this size.
    Full(DelayedSize),
    Woken {
        count: u64,
    },
    Cancelled {
        count: u64,
    },
}

/// A call that waits. Its ID is its key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelayedCall {
    /// As in the `name` filter of activation lists.
    pub name: Arc<str>,
    pub accepted_ms: u64,
    /// What it counts against [`DelayedSize::bytes`].
    pub bytes: u64,
}

/// Selects delayed calls of one namespace, the earliest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelayedQuery {
    pub namespace: EntityName,
    pub selection: DelayedSelection,
    pub skip: u32,
    pub limit: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DelayedSelection {
    All,
    Id(ActivationId),
    /// The calls of one action, after the call `after`.
    Name {
        name: String,
        after: Option<ActivationId>,
    },
    /// No call, but the number of those with this name.
    Count(String),
    /// The call that has this key. From feature level 8.
    Key(KeyDigest),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelayedPage {
    pub calls: Vec<(ActivationId, DelayedCall)>,
    /// The size of all calls of the namespace, or of those that [`DelayedSelection::Count`] names.
    pub size: DelayedSize,
}

/// The timers of a shard at one time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DueCalls {
    /// The namespaces that have a due call. The one that has waited longest is first.
    pub namespaces: Vec<(EntityName, share::DueState)>,
    /// When the first call of another namespace is due.
    pub next_ms: Option<u64>,
}

//! The work that queues and admission leave to their caller, who performs it after releasing their locks.

use std::{sync::Arc, time::Duration};

use protocol::{ByteSize, NodeId};

use super::{PoolHandle, PoolRef, Router};
use crate::{
    held::{ContainerId, Held, Idle},
    prewarm::{CellId, StemCell},
    spec::PoolSpec,
};

/// `E` is the error of a failed creation. An operation on a container must be reported to admission when it has ended.
#[derive(Debug)]
#[must_use]
pub enum Effect<C, W, E> {
    /// Give the container to the work that has waited, or release it if that work is gone.
    HandOver {
        reply: W,
        pool: PoolRef<C, W>,
        held: Held<C>,
    },
    /// The work leaves the queue. If it is stored in a shard, `detour` is set, and its end must be reported.
    Redirect {
        reply: W,
        to: Redirect,
        detour: Option<PoolRef<C, W>>,
    },
    Refuse {
        reply: W,
        refusal: Refusal<E>,
    },
    /// Ask `router` for the pool's current terms.
    RefreshTerms {
        pool: PoolRef<C, W>,
        router: Arc<dyn Router>,
    },
    Start {
        pool: PoolHandle,
        id: ContainerId,
        spec: Arc<PoolSpec>,
    },
    Pause {
        pool: PoolHandle,
        spec: Arc<PoolSpec>,
        idle: Idle<C>,
    },
    Resume {
        pool: PoolHandle,
        spec: Arc<PoolSpec>,
        idle: Idle<C>,
    },
    Destroy {
        held: Held<C>,
        evicted: bool,
    },
    CreateCell {
        cell: CellId,
        id: ContainerId,
        config: StemCell,
    },
    /// Retry the stem cell later. `news` is the error to log, unless it repeats the previous one.
    RetryCell {
        cell: CellId,
        after: Duration,
        news: Option<String>,
    },
    /// Log that a stem cell was skipped for lack of memory.
    CellDoesNotFit {
        config: StemCell,
    },
    /// The actor must decide again, because the pool has lost a container.
    Wake {
        spec: Arc<PoolSpec>,
    },
    /// The pool has neither containers nor work, so the actor may drop it.
    PoolEmptied {
        spec: Arc<PoolSpec>,
    },
}

/// Where work goes that leaves its queue without a container. It is queued again if that does not end it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Redirect {
    Peer(NodeId),
    /// Its action must be resolved again, because the pool is outdated or no live node can run it.
    Recheck,
    /// The item of a map returns to its shard, which gives it a new owner.
    Shard,
}

/// Why a waiter was rejected.
#[derive(Debug, PartialEq, Eq)]
pub enum Refusal<E> {
    Full,
    /// `largest` is the maximum container size on this node.
    TooLarge {
        needed: ByteSize,
        largest: ByteSize,
    },
    ShuttingDown,
    /// The call is in a deadlock with callers of its own action.
    Recursion,
    Create(E),
}

//! Activations answered with 202. Each is persisted, scheduled by its owner, started at most once and finished with
//! exactly one record.
//!
//! | module | job |
//! | --- | --- |
//! | `acceptance` | persists a call before the response |
//! | `in_doubt` | settles an acceptance whose outcome is unknown |
//! | `payload` | converts work to and from its stored form |
//! | `ownership`, `in_flight` | the session and its claims, and taking over or releasing unstarted work |
//! | `queues`, `reservation` | request containers for an action's queue, and share them between actions |
//! | `machine`, `dispatch` | the state machine from a queued id to a start, and its effects |
//! | `execution` | runs started work, and ends all work |
//! | `successor` | starts ordered work in the commit that ends its predecessor |
//! | `items` | what differs for the items of maps |
//! | `advance` | finishes a step of a flow and accepts the next |
//!
//! The owner queues only ids and reads the payload back from the shard when it schedules the activation.

mod acceptance;
mod advance;
mod dispatch;
mod execution;
mod in_doubt;
mod in_flight;
mod items;
mod machine;
mod ownership;
mod payload;
mod queues;
mod reservation;
mod successor;

use std::sync::Arc;

use parking_lot::Mutex;
use protocol::{SessionId, command::AcceptedWork};
use tokio_util::sync::CancellationToken;
use whisp_cluster::sessions::{lifecycle::Waiting, recovery::Inbox};

pub(crate) use self::{
    acceptance::{Candidate, Proposed, with_key},
    in_doubt::{Doubt, Settled, may_still_commit},
    items::ACTION_GONE,
    payload::record_if_lost,
};
use self::{
    in_flight::{ClaimGuard, InFlight},
    queues::Queues,
};
use crate::{context::Context, scheduler::Scheduler};

/// The accepted work that this process owns or runs.
pub(crate) struct Backlog {
    context: Arc<Context>,
    scheduler: Arc<Scheduler>,
    queues: Arc<Queues<OwnedActivation>>,
    in_flight: InFlight,
    /// The work that shards assign to this process. It is set by [`Self::take_over`].
    inbox: Mutex<Inbox>,
    /// Cancelled, and later replaced, when this process's session ends and other nodes take over its accepted work.
    session_end: Mutex<CancellationToken>,
}

/// Accepted work that this process is to run.
pub(crate) struct OwnedActivation {
    waiting: Waiting,
    claim: ClaimGuard,
}

/// The session in which accepted work starts, and the token that cancels the work when the session ends.
#[derive(Clone)]
pub(crate) struct Session {
    pub id: SessionId,
    end: CancellationToken,
}

impl Backlog {
    pub fn new(context: Arc<Context>, scheduler: Arc<Scheduler>) -> Self {
        let queues = Arc::new(Queues::new(context.groups.shards().count()));
        Self {
            context,
            scheduler,
            queues,
            in_flight: InFlight::default(),
            inbox: Mutex::default(),
            session_end: Mutex::default(),
        }
    }

    /// The activations in this node's queues.
    pub fn queued(&self) -> usize {
        self.queues.len()
    }

    pub fn queued_for(&self, key: &crate::job::QueueKey) -> usize {
        self.queues.len_of(key)
    }

    /// Claims new `work` before it is proposed, so that its shard cannot deliver it here a second time.
    pub fn claim(&self, work: &AcceptedWork) -> OwnedActivation {
        let waiting =
            Waiting { id: work.activation_id, shard: self.context.groups.shard_of(&work.namespace), attempt: 0 };
        OwnedActivation { waiting, claim: self.in_flight.take_new(waiting) }
    }

    /// From now on unstarted work stays claimed, so that it can be released to other nodes.
    pub fn stop(&self) {
        self.in_flight.stop();
    }

    /// Marks the unstarted work as released, and returns its count.
    #[cfg(test)]
    pub fn release_all(&self) -> usize {
        self.in_flight.release().len()
    }
}

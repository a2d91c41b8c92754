//! Activations answered with 202. Each is persisted, scheduled by its owner, started at most once and finished with
//! exactly one record.
//!
//! | module | job |
//! | --- | --- |
//! | `acceptance` | persists a call before the response |
//! | `in_doubt` | settles an acceptance whose outcome is unknown |
//! | `terms` | decides whether a failure is retried or leaves a dead letter |
//! | `payload` | converts work to and from its stored form |
//! | `legacy_fires` | converts the fires that earlier releases accepted |
//! | `ownership`, `in_flight` | the session and its claims, and taking over or releasing unstarted work |
//! | `queueing` | puts work into its action's queue, and takes up the answer |
//! | `shard_gate` | holds work back while its shard has no leader |
//! | `machine`, `dispatch` | the state machine from a queued id to a start, and its effects |
//! | `execution` | runs started work, and ends all work |
//! | `successor` | starts ordered work in the commit that ends its predecessor |
//! | `key_rates` | tells the shard how soon an ordering key may start again |
//! | `items` | what differs for the items of maps |
//! | `map_parameters` | caches the parameters that the items of a map share |
//! | `start_cooldowns` | the maps whose items have just failed to start here |
//! | `advance` | finishes a step of a flow and accepts the next |
//! | `first_decisions` | a regression that the model test injects |
//!
//! The owner queues only ids and reads the payload back from the shard when it schedules the activation.

pub(crate) mod acceptance;
mod advance;
mod dispatch;
mod execution;
mod first_decisions;
mod in_doubt;
mod in_flight;
mod items;
mod key_rates;
mod legacy_fires;
mod machine;
mod map_parameters;
mod ownership;
mod payload;
mod queueing;
mod shard_gate;
mod start_cooldowns;
pub(crate) mod successor;
mod terms;

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Instant,
};

use parking_lot::Mutex;
use protocol::{SessionId, ShardId, call::ActionCall};
use tokio_util::sync::CancellationToken;
use whisp_cluster::sessions::{lifecycle::Waiting, recovery::Inbox};
use whisp_containers::queue::Lane;

pub(crate) use self::{
    acceptance::{Candidate, Proposed, with_key},
    in_doubt::{Doubt, Settled, may_still_commit},
    items::ACTION_GONE,
    payload::record_if_lost,
    queueing::release,
};
use self::{
    in_flight::{ClaimGuard, InFlight},
    map_parameters::MapParameterCache,
    shard_gate::ShardGate,
    start_cooldowns::StartCooldowns,
};
use crate::{app_host::AppHost, context::Context, scheduler::Scheduler};
use whisp_records::activations::dead_letters::DeadLetters;

/// The accepted work that this process owns or runs.
pub(crate) struct Backlog {
    context: Arc<Context>,
    scheduler: Arc<Scheduler>,
    apps: Arc<dyn AppHost>,
    pub dead_letters: DeadLetters,
    /// One for each shard, so that a shard without a leader holds up no other.
    gates: Vec<ShardGate>,
    /// The work that waits at a gate, or for disk space.
    unqueued: AtomicUsize,
    in_flight: InFlight,
    map_parameters: MapParameterCache,
    start_cooldowns: StartCooldowns,
    /// The work that shards assign to this process. It is set by [`Self::take_over`].
    inbox: Mutex<Inbox>,
    /// Cancelled, and later replaced, when this process's session ends and other nodes take over its accepted work.
    session_end: Mutex<CancellationToken>,
}

/// Accepted work that this process is to run.
pub(crate) struct OwnedActivation {
    waiting: Waiting,
    claim: ClaimGuard,
    /// Its lane, unless it belongs to a map, and when it reached this node. It keeps both if it returns to its queue.
    lane: Lane,
    since: Instant,
}

impl OwnedActivation {
    fn new(waiting: Waiting, claim: ClaimGuard) -> Self {
        Self { waiting, claim, lane: Lane::Accepted, since: Instant::now() }
    }
}

/// The session in which accepted work starts, and the token that cancels the work when the session ends.
#[derive(Clone)]
pub(crate) struct Session {
    pub id: SessionId,
    end: CancellationToken,
}

impl Backlog {
    pub fn new(
        context: Arc<Context>,
        scheduler: Arc<Scheduler>,
        apps: Arc<dyn AppHost>,
        dead_letters: DeadLetters,
    ) -> Self {
        let gates = context.groups.shards().map(|_| ShardGate::new()).collect();
        Self {
            context,
            scheduler,
            apps,
            dead_letters,
            gates,
            unqueued: AtomicUsize::new(0),
            in_flight: InFlight::default(),
            map_parameters: MapParameterCache::default(),
            start_cooldowns: StartCooldowns::default(),
            inbox: Mutex::default(),
            session_end: Mutex::default(),
        }
    }

    fn gate(&self, shard: ShardId) -> &ShardGate {
        &self.gates[usize::from(shard.0)]
    }

    /// The waiting activations for which this node has not requested a container.
    pub fn queued(&self) -> usize {
        self.context.pools.unrequested() + self.unqueued.load(Relaxed)
    }

    /// Claims new `work` before it is proposed, so that its shard cannot deliver it here a second time.
    pub fn claim(&self, work: &ActionCall) -> OwnedActivation {
        let waiting =
            Waiting { id: work.activation_id, shard: self.context.groups.shard_of(&work.namespace), attempt: 0 };
        OwnedActivation::new(waiting, self.in_flight.take_new(waiting))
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

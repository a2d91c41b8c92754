//! Starts ordered work in the log entry that ends its predecessor, on the predecessor's container.
//!
//! The `Start` follows the `Finish` into the proposer's queue. The shard denies it while the work is blocked, so no race here
//! can break the order. Work that does not start this way is delivered by the shard's leader.

use std::{sync::Arc, time::Duration};

use protocol::call::ActionCall;
use tokio_util::sync::{CancellationToken, DropGuard};
use whisp_cluster::{
    raft::PROPOSE_TIMEOUT,
    sessions::{lifecycle, lifecycle::Waiting},
};
use whisp_containers::PoolId;

use super::{
    Backlog, OwnedActivation, Session,
    dispatch::Dispatcher,
    key_rates,
    machine::{Effect, Machine},
    payload::Loaded,
    queueing::{ReservedContainer, release},
};
use crate::start::{self, Facts, Verdict};

/// The predecessor's record waits at most this long for reads that are not cached.
const READ_TIMEOUT: Duration = Duration::from_millis(2);

/// Work that may run on the container of the activation that it waits for.
pub(crate) struct OrderedSuccessor {
    waiting: Waiting,
    loaded: Loaded,
    predecessor_ended: CancellationToken,
}

impl OrderedSuccessor {
    /// `predecessor` must have succeeded, because a retry would keep its key.
    pub async fn find(backlog: &Backlog, predecessor: &ActionCall, container: &PoolId) -> Option<Box<Self>> {
        let (context, groups) = (&backlog.context, &backlog.context.groups);
        let shard = groups.shard_of(&predecessor.namespace);
        let (id, attempt) = groups.ordered_successor(shard, predecessor.activation_id)?;
        let waiting = Waiting { id, shard, attempt };
        let read = async {
            let loaded = backlog.load(waiting).await.filter(|loaded| loaded.rejection.is_none())?;
            if !groups.knows_all(PROPOSE_TIMEOUT).await {
                return None;
            }
            Some((Facts::read(context, &loaded.job).await, loaded))
        };
        let (facts, mut loaded) = tokio::time::timeout(READ_TIMEOUT, read).await.ok()??;
        let Verdict::Run(action) = start::decide(&mut loaded.job, facts) else { return None };
        if key_rates::interval_ms(&loaded.job, &action).is_some() {
            // Only the dispatcher commits the rate.
            return None;
        }
        let fits = context.pool_id(&loaded.job.work, &action) == *container;
        fits.then(|| Box::new(Self { waiting, loaded, predecessor_ended: CancellationToken::new() }))
    }

    /// The predecessor drops this once its record is committed.
    pub fn predecessor_guard(&self) -> DropGuard {
        self.predecessor_ended.clone().drop_guard()
    }

    /// Call this after submitting the predecessor's record, with the `session` in which the predecessor ran.
    pub fn start(self: Box<Self>, backlog: &Arc<Backlog>, held: ReservedContainer, session: Session) {
        let Some(claim) = backlog.in_flight.take(self.waiting) else { return release(Some(held)) };
        let owned = OwnedActivation::new(self.waiting, claim);
        let (context, backlog) = (&backlog.context, Arc::clone(backlog));
        context.spawn(async move {
            let mut held = Some(held);
            let grant = backlog.while_in(&session, self.is_granted(&backlog, &session));
            if backlog.gate(self.waiting.shard).await_leader(&mut held, grant).await != Some(true) {
                return release(held);
            }
            let Loaded { job, policy, .. } = self.loaded;
            let dispatcher = Dispatcher::new(&backlog, Machine::owned(Some(session)), owned, job, held);
            backlog.execute(dispatcher.with_policy(policy).run(Effect::Decide).await).await;
        });
    }

    /// A `Start` can overtake the record, so only a denial after the record's commit is final. Giving up earlier would leave
    /// the key stuck: the claim hides the shard's delivery, and a delayed copy of the `Start` could still be granted.
    async fn is_granted(&self, backlog: &Backlog, session: &Session) -> bool {
        let Waiting { id, shard, attempt } = self.waiting;
        let ask = || lifecycle::may_start(&backlog.context.groups, shard, id, session.id, attempt);
        if ask().await {
            return true;
        }
        self.predecessor_ended.cancelled().await;
        ask().await
    }
}

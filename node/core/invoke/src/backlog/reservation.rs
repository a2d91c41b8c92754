//! Containers for accepted work. A container serves one action's queue for a turn; [`Queues`] decides when to request
//! another.
//!
//! The guards here only keep the counts right. Code that ends a turn or a request then calls [`Backlog::attend`]. If a
//! task is cancelled before that, the queue's watcher requests the next container.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::{command::AcceptedWork, map::is_map};
use whisp_cluster::raft::PROPOSE_TIMEOUT;
use whisp_containers::{Lease, PoolKey};
use whisp_entities::resolved::ResolvedAction;

use super::{
    Backlog, OwnedActivation, items,
    queues::{Look, Pushed, Queues},
};
use crate::job::{QueueKey, pool_key, queue_key};

/// Interval between checks of a queue whose action no live node can run.
const UNPLACEABLE_INTERVAL: Duration = Duration::from_millis(250);
/// A container serves one action's queue for this multiple of its startup time before it is released. Otherwise, when
/// actions compete for memory, cold starts would cost more than the activations.
const STARTS: u32 = 4;
/// Lower bound of a container's turn.
const SHORT_TURN: Duration = Duration::from_millis(250);
/// Upper bound of a container's turn.
const LONG_TURN: Duration = Duration::from_secs(5);

/// A container reserved for one action's accepted work.
pub(crate) struct ReservedContainer {
    pub(super) key: PoolKey,
    pub(super) lease: Lease,
    pub(super) turn: Turn,
}

/// A container's time slice on one action's queue.
pub(super) struct Turn {
    queues: Arc<Queues<OwnedActivation>>,
    key: QueueKey,
    since: Instant,
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.queues.served(&self.key);
    }
}

/// Counts a task that is acquiring a container.
struct Request<'a> {
    queues: &'a Queues<OwnedActivation>,
    key: &'a QueueKey,
}

impl Drop for Request<'_> {
    fn drop(&mut self) {
        self.queues.asked(self.key);
    }
}

impl Backlog {
    /// Queues new work that its shard has accepted.
    pub fn enqueue(self: &Arc<Self>, key: QueueKey, owned: OwnedActivation) {
        owned.claim.waits(owned.waiting);
        let pushed = self.queues.push(&key, owned, Instant::now());
        self.serve_queue(key, pushed);
    }

    /// Queues work that this node has taken over, ahead of the work that it accepted itself.
    pub(super) fn enqueue_recovered(self: &Arc<Self>, key: QueueKey, owned: OwnedActivation) {
        let pushed = self.queues.push_recovered(&key, owned, Instant::now());
        self.serve_queue(key, pushed);
    }

    fn enqueue_item(self: &Arc<Self>, key: QueueKey, owned: OwnedActivation, action: Option<&ResolvedAction>) {
        let useful = action.and_then(|action| items::useful_containers(self, owned.waiting, action));
        let pushed = self.queues.push_mapped(&key, owned, useful, Instant::now());
        self.serve_queue(key, pushed);
    }

    /// Starts unblocked ordered `work`, or an item of a map, on an idle container, as new work would at its acceptance, or
    /// else queues it. In the queue it could wait for a container that other work keeps busy.
    pub(super) async fn start_or_enqueue(self: &Arc<Self>, work: &AcceptedWork, owned: OwnedActivation) {
        // The dispatcher resolves the action again, and reports any error.
        let action = self.context.entities.action_for(work).await.ok().flatten();
        match action.as_deref().and_then(|action| self.take_warm(work, action)) {
            Some(held) => self.spawn_dispatch(owned, held),
            None if work.cause.is_some_and(is_map) => self.enqueue_item(queue_key(work), owned, action.as_deref()),
            None => self.enqueue(queue_key(work), owned),
        }
    }

    /// Reserves an idle container for `work`, unless it would overtake queued work or this node takes none.
    pub(super) fn take_warm(&self, work: &AcceptedWork, action: &ResolvedAction) -> Option<ReservedContainer> {
        let context = &self.context;
        if self.queues.has_waiting(&queue_key(work)) || context.is_draining() || context.space().was_short() {
            return None;
        }
        let lease = context.hosts(action).take_warm(&pool_key(work, action))?;
        Some(self.reserve(work, action, lease))
    }

    fn serve_queue(self: &Arc<Self>, key: QueueKey, Pushed { ask, watch }: Pushed) {
        if ask {
            self.request_container(key.clone());
        }
        if watch {
            self.context.spawn(Arc::clone(self).watch(key));
        }
    }

    /// Requests containers as needed until the queue of `key` is empty.
    async fn watch(self: Arc<Self>, key: QueueKey) {
        let look = || match self.context.placing.obstacle(&key) {
            // More requests would only use up those that other actions may make.
            Some(_) => Look::Ask(0, Instant::now() + UNPLACEABLE_INTERVAL),
            None => self.queues.look(&key, Instant::now()),
        };
        while let Look::Ask(more, again) = look() {
            (0..more).for_each(|_| self.request_container(key.clone()));
            tokio::select! {
                biased;
                () = self.context.stopping.cancelled() => return,
                () = tokio::time::sleep_until(again.into()) => {}
            }
        }
    }

    /// Requests a container if the queue of `key` has work, and neither a container nor a request.
    fn attend(self: &Arc<Self>, key: QueueKey) {
        if !self.context.is_stopping() && self.queues.attend(&key) {
            self.request_container(key);
        }
    }

    /// Spawns a task that acquires one container for the queue of `key`. [`Queues`] has counted it.
    fn request_container(self: &Arc<Self>, key: QueueKey) {
        let backlog = Arc::clone(self);
        self.context.spawn(async move {
            let (request, mut started) = (Request { queues: &backlog.queues, key: &key }, None);
            while started.is_none()
                && let Some(owned) = backlog.queues.next(&key)
                && !backlog.context.is_stopping()
            {
                started = backlog.dispatch(owned, None).await;
            }
            drop(request);
            backlog.attend(key);
            backlog.execute(started).await;
        });
    }

    pub(super) fn reserve(&self, work: &AcceptedWork, action: &ResolvedAction, lease: Lease) -> ReservedContainer {
        let key = queue_key(work);
        self.queues.serves(&key);
        let turn = Turn { queues: Arc::clone(&self.queues), key, since: Instant::now() };
        ReservedContainer { key: pool_key(work, action), lease, turn }
    }

    /// Returns the container to its pool, and ends its turn.
    pub fn give_back(self: &Arc<Self>, held: Option<ReservedContainer>) {
        let Some(ReservedContainer { lease, turn, .. }) = held else { return };
        if lease.initialized {
            lease.give_back()
        } else {
            lease.hand_back()
        }
        // End the turn after releasing the lease, so that the next request finds the container.
        self.end_turn(turn);
    }

    fn end_turn(self: &Arc<Self>, turn: Turn) {
        let key = turn.key.clone();
        drop(turn);
        self.attend(key);
    }

    /// Awaits `answer`, giving the container `held` back if that takes long, as it does without a leader.
    pub(super) async fn lend_while<T>(
        self: &Arc<Self>,
        held: &mut Option<ReservedContainer>,
        answer: impl Future<Output = T>,
    ) -> T {
        let mut answer = std::pin::pin!(answer);
        if held.is_some() {
            match tokio::time::timeout(PROPOSE_TIMEOUT, &mut answer).await {
                Ok(answer) => return answer,
                Err(_elapsed) => self.give_back(held.take()),
            }
        }
        answer.await
    }

    /// Whether a container may take more work: its `turn` is not over, and no waiter needs its core or its memory.
    pub(super) fn may_keep(&self, lease: &Lease, turn: &Turn) -> bool {
        let length = (STARTS * lease.start_took).clamp(SHORT_TURN, LONG_TURN);
        let is_over = turn.since.elapsed() >= length || self.context.is_draining() || self.context.space().was_short();
        !is_over && !lease.exceeds_share()
    }

    /// Reuses a container for its action's next queued activation, or else gives it back.
    pub(super) fn pass_on(self: &Arc<Self>, key: PoolKey, lease: Option<Lease>, turn: Turn) {
        let Some(lease) = lease else { return self.end_turn(turn) };
        let next = if self.may_keep(&lease, &turn) { self.queues.next(&turn.key) } else { None };
        let held = ReservedContainer { key, lease, turn };
        match next {
            Some(owned) => self.spawn_dispatch(owned, held),
            None => self.give_back(Some(held)),
        }
    }

    fn spawn_dispatch(self: &Arc<Self>, owned: OwnedActivation, held: ReservedContainer) {
        let backlog = Arc::clone(self);
        self.context.spawn(async move { backlog.execute(backlog.dispatch(owned, Some(held)).await).await });
    }
}

//! Containers for accepted work. A container serves one action's queue for a turn; [`Queues`] decides when to request
//! another.
//!
//! [`Queues`]: crate::invoke::queues::Queues

use std::{
    pin::Pin,
    time::{Duration, Instant},
};

use protocol::command::AcceptedWork;
use whisp_cluster::raft::PROPOSE_TIMEOUT;
use whisp_containers::{AcquireError, Lease, PoolKey};

use super::{OwnedActivation, dispatch::Dispatched};
use crate::{
    entities::resolved::ResolvedAction,
    invoke::{
        Invoker, pool_key,
        queues::{Look, Pushed, QueueKey},
    },
};

/// A container serves one action's queue for this multiple of its startup time before it is released. Otherwise, when
/// actions compete for memory, cold starts would cost more than the activations.
const STARTS: u32 = 4;
/// Lower bound of a container's turn.
const SHORT_TURN: Duration = Duration::from_millis(250);
/// Upper bound of a container's turn.
const LONG_TURN: Duration = Duration::from_secs(5);

/// A container reserved for one action's accepted work.
pub(super) struct ReservedContainer {
    pub key: PoolKey,
    pub lease: Lease,
    pub turn: Turn,
}

pub(super) fn give_back(held: Option<ReservedContainer>) {
    if let Some(held) = held {
        if held.lease.initialized {
            held.lease.give_back()
        } else {
            held.lease.hand_back()
        }
        // End the turn after releasing the lease, so that the next request finds the container.
        drop(held.turn);
    }
}

/// Awaits `answer`, releasing the container `held` if that takes long, as it does without a leader.
pub(super) async fn lend_while<T>(
    held: Option<ReservedContainer>,
    answer: impl Future<Output = T>,
) -> (T, Option<ReservedContainer>) {
    let mut answer = std::pin::pin!(answer);
    if held.is_some() {
        match tokio::time::timeout(PROPOSE_TIMEOUT, &mut answer).await {
            Ok(answer) => return (answer, held),
            Err(_elapsed) => give_back(held),
        }
    }
    (answer.await, None)
}

/// A container's time slice on one action's queue. When the last turn ends, another container is requested for the
/// remaining work.
pub(super) struct Turn {
    invoker: Invoker,
    key: QueueKey,
    since: Instant,
}

impl Turn {
    fn begin(invoker: &Invoker, key: QueueKey) -> Self {
        invoker.0.accepted.serves(&key);
        Self { invoker: invoker.clone(), key, since: Instant::now() }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        if self.invoker.0.accepted.served(&self.key) && !self.invoker.is_stopping() {
            self.invoker.ask(self.key.clone());
        }
    }
}

/// The guard of a task that is acquiring a container.
struct Asking {
    invoker: Invoker,
    key: QueueKey,
    /// A runtime that is shutting down drops a new task at once. Replacing that task would recurse without end.
    has_run: bool,
}

impl Drop for Asking {
    fn drop(&mut self) {
        if self.invoker.0.accepted.asked(&self.key) && self.has_run && !self.invoker.is_stopping() {
            self.invoker.ask(self.key.clone());
        }
    }
}

impl Invoker {
    pub(super) fn enqueue(&self, key: QueueKey, owned: OwnedActivation) {
        let pushed = self.0.accepted.push(&key, owned, Instant::now());
        self.serve_queue(key, pushed);
    }

    /// Queues work that this node has taken over, ahead of the work that it accepted itself.
    pub(super) fn enqueue_recovered(&self, key: QueueKey, owned: OwnedActivation) {
        let pushed = self.0.accepted.push_recovered(&key, owned, Instant::now());
        self.serve_queue(key, pushed);
    }

    fn serve_queue(&self, key: QueueKey, Pushed { ask, watch }: Pushed) {
        if ask {
            self.ask(key.clone());
        }
        if watch {
            let invoker = self.clone();
            self.background(async move { invoker.watch(key).await });
        }
    }

    /// Requests containers as needed until the queue of `key` is empty.
    async fn watch(self, key: QueueKey) {
        while let Look::Ask(more, again) = self.0.accepted.look(&key, Instant::now()) {
            (0..more).for_each(|_| self.ask(key.clone()));
            tokio::select! {
                biased;
                () = self.0.stopping.cancelled() => return,
                () = tokio::time::sleep_until(again.into()) => {}
            }
        }
    }

    /// Spawns a task that acquires one container for the queue of `key`.
    fn ask(&self, key: QueueKey) {
        let mut asking = Asking { invoker: self.clone(), key, has_run: false };
        self.background(async move {
            let Asking { invoker, key, has_run } = &mut asking;
            *has_run = true;
            while let Some(owned) = invoker.0.accepted.next(key) {
                if invoker.is_stopping() || invoker.dispatch(owned, None).await == Dispatched::Here {
                    return;
                }
            }
        });
    }

    pub(super) fn reserve(&self, work: &AcceptedWork, action: &ResolvedAction, lease: Lease) -> ReservedContainer {
        let turn = Turn::begin(self, (work.namespace.clone(), work.action.clone()));
        ReservedContainer { key: pool_key(work, action), lease, turn }
    }

    /// Acquires a container once there is disk space for the record. Until then containers stay available to calls that
    /// need no space.
    pub(in crate::invoke) async fn container_and_disk_space(
        &self,
        work: &AcceptedWork,
        action: &ResolvedAction,
    ) -> Result<Lease, AcquireError> {
        loop {
            self.space().room().await;
            let lease = self.container(work, action).await?;
            if !self.space().was_short() {
                return Ok(lease);
            }
            lease.give_back();
        }
    }

    /// Reuses the container for the action's next queued activation, unless its turn is over.
    pub(super) fn pass_on(&self, held: ReservedContainer) {
        let turn = (STARTS * held.lease.start_took).clamp(SHORT_TURN, LONG_TURN);
        let over = held.turn.since.elapsed() >= turn || self.is_draining() || self.space().was_short();
        match if over { None } else { self.0.accepted.next(&held.turn.key) } {
            Some(owned) => {
                let invoker = self.clone();
                // Boxed: each run ends by beginning the next.
                let next: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(async move {
                    invoker.dispatch(owned, Some(held)).await;
                });
                self.background(next);
            }
            None => give_back(Some(held)),
        }
    }
}

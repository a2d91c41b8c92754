//! The released ways to ask [`Pools`] for a container, and to end its lease.

use std::{io, sync::Arc, time::Instant};

use actix::Message;
use parking_lot::Mutex;
use protocol::{NodeId, peer::gossip::NodeLoad};
use tokio::sync::oneshot;
use whisp_base::task::{self, boxed};

use super::{
    need::{Need, PoolKey},
    pool_state::WaiterId,
};
use crate::{
    backend::{Backend, ContainerSpec},
    container::{Live, Operation, Outcome},
    held::{ContainerId, Held, Idle},
    pool::{AcquireError, Actors, Assignment, Initializer, Lease, Pools},
    prewarm::Cells,
    queue::{Entry, Lane, LocalState, Offer, Origin, PoolHandle, Redirect, Request, Router},
    spec::AdmissionTerms,
};

impl Pools {
    /// The warm path: leases an initialized container for `key`. Returns `None` if there is none, or if admission must
    /// decide.
    pub fn take_warm(&self, key: &PoolKey) -> Option<Lease> {
        self.lease_warm(&key.id())
    }

    /// A container for `need`: idle, resumed, prewarmed or started; waits for one until `deadline` (`None`: without end).
    ///
    /// Cancel safe: a dropped future leaves the queue, and a container already on its way goes to the next.
    ///
    /// # Errors
    /// [`AcquireError`]; nothing ran, so that the work may be placed elsewhere.
    pub async fn acquire(&self, need: Need, deadline: Option<Instant>) -> Result<Lease, AcquireError> {
        self.lease_here(need.spec(), AdmissionTerms::default(), deadline).await
    }

    /// Like [`Pools::acquire`], but the action's actor first asks `placement` whether a peer should run the call.
    ///
    /// # Errors
    /// [`AcquireError`]; nothing ran, so the work may be placed elsewhere.
    pub async fn place(
        &self,
        need: Need,
        deadline: Option<Instant>,
        placement: Option<Box<dyn Placement>>,
    ) -> Result<Placed, AcquireError> {
        let Some(placement) = placement else { return self.acquire(need, deadline).await.map(Placed::Here) };
        let entry = Entry::new(Lane::Callers, Origin::Client, Instant::now());
        let router: Arc<dyn Router> = Arc::new(PlacementRouter(Mutex::new(placement)));
        let request = Request { spec: need.spec(), terms: AdmissionTerms::default(), entry, router: Some(router) };
        match self.enqueue(request).wait(deadline).await {
            Assignment::Container(lease) => Ok(Placed::Here(lease)),
            Assignment::Redirect(Redirect::Peer(node)) => Ok(Placed::Forward(node)),
            Assignment::Redirect(_) | Assignment::Recursion => self.acquire(need, deadline).await.map(Placed::Here),
            Assignment::Refused(error) => Err(error),
        }
    }

    /// Whether `key` has a waiter that is not admitted yet.
    pub fn lacks_memory(&self, key: &PoolKey) -> bool {
        self.wait_cause(&key.id()).is_some()
    }

    /// The load for placing a call of `key`, which is the only action that it may list as idle. `cores` is not set.
    pub fn load_for(&self, key: &PoolKey) -> NodeLoad {
        self.load_of(&key.id())
    }

    /// Brings [`Pools::published_load`] up to date for `key`. If a container `is_returning`, it already counts as idle
    /// unless a waiter may take it.
    pub fn publish_action(&self, key: &PoolKey, is_returning: bool) {
        self.publish_pool(&key.id(), is_returning);
    }

    /// Keeps `count` containers of `need` initialized, until the next call for the same key. With a count of 0 they
    /// become ordinary idle containers.
    ///
    /// # Errors
    /// None.
    pub fn keep_warm(&self, need: &Need, count: usize, initializer: Arc<dyn Initializer>) -> Result<(), AcquireError> {
        self.set_minimum(&need.spec(), count, initializer);
        Ok(())
    }

    /// The containers of `key` that are initializing, initialized or in use.
    pub fn warm_containers(&self, key: &PoolKey) -> usize {
        self.warm_count(&key.id())
    }
}

impl Lease {
    /// Returns a healthy container for reuse. An uninitialized container is destroyed instead.
    pub fn give_back(self) {
        if self.initialized {
            self.release();
        }
    }

    /// Returns a container that was not used.
    pub fn hand_back(self) {
        self.release();
    }
}

/// Chooses between this node and its peers for one call.
pub trait Placement: Send {
    /// The peer that should run the call, or `None` to run it here. Called on the actor's thread, so it must not block.
    fn better_peer(&self, local: LocalState) -> Option<NodeId>;
}

/// An actor's answer to a call.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "the type is released")]
pub enum Placed {
    /// Run the call in this container.
    Here(Lease),
    /// Forward the call to this peer. Nothing is reserved for it here.
    Forward(NodeId),
}

struct PlacementRouter(Mutex<Box<dyn Placement>>);

#[boxed]
impl Router for PlacementRouter {
    fn choose_peer(&self, offer: Offer, local: &LocalState) -> Option<NodeId> {
        (offer == Offer::Arrival).then(|| self.0.lock().better_peer(local.clone()))?
    }

    async fn current_terms(&self) -> Option<AdmissionTerms> {
        Some(AdmissionTerms::default())
    }
}

/// The channel that delivers a waiter's result.
pub type Reply = oneshot::Sender<Result<Lease, AcquireError>>;

/// A request for a local container, for callers of release 0.1.0. Prefer [`Pools::acquire`].
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Acquire {
    pub need: Need,
    pub waiter: WaiterId,
    pub reply: Reply,
}

impl Actors {
    /// Starts one arbiter. The run buffer of the pools bounds the requests, so `_bound` has no effect.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub fn start(_bound: usize) -> io::Result<Self> {
        Self::start_on(1)
    }

    /// Passes `message` to [`Pools::acquire`]. Closing its reply channel cancels it.
    ///
    /// # Errors
    /// None: a refusal arrives through the reply channel.
    pub fn acquire(&self, pools: &Pools, message: Acquire) -> Result<(), AcquireError> {
        let (Acquire { need, mut reply, .. }, owned) = (message, pools.clone());
        task::spawn_on(&pools.inner.runtime, async move {
            let result = tokio::select! {
                result = owned.acquire(need, None) => result,
                () = reply.closed() => return,
            };
            if let Err(Ok(unwanted)) = reply.send(result) {
                unwanted.release();
            }
        });
        Ok(())
    }

    /// Sends `task` to the action's actor. Never rejected: the pool needs the outcome of every task.
    pub fn perform(&self, pools: &Pools, key: &PoolKey, task: Task) {
        pools.inner.actors.run_operation(&key.id(), task.into_operation());
    }

    /// Tells the action's actor that its pool is empty.
    pub fn nothing_left(&self, key: &PoolKey) {
        self.wake(&key.id());
    }
}

/// An operation on one of an action's containers.
#[derive(Debug)]
pub enum Task {
    Start { action: PoolHandle, id: ContainerId, spec: ContainerSpec },
    Pause { action: PoolHandle, idle: Idle<Live> },
    Resume { action: PoolHandle, idle: Idle<Live> },
}

impl Task {
    pub async fn run(self, backend: Arc<dyn Backend>) -> Outcome {
        self.into_operation().run(backend, None).await
    }

    /// The outcome to report if the task panics or is cancelled.
    pub fn if_lost(&self) -> Outcome {
        match self {
            Self::Start { action, id, spec } => {
                Self::Start { action: *action, id: *id, spec: spec.clone() }.into_operation().if_lost()
            }
            Self::Pause { action, .. } => Outcome::PauseLost { action: *action },
            Self::Resume { action, .. } => Outcome::ResumeLost { action: *action },
        }
    }

    fn into_operation(self) -> Operation {
        match self {
            Self::Start { action, id, spec } => Operation::Start { action, id, request: spec.into(), template: None },
            Self::Pause { action, idle } => Operation::Pause { action, idle },
            Self::Resume { action, idle } => Operation::Resume { action, idle },
        }
    }
}

impl<C> Cells<C> {
    /// Takes a ready cell that matches `need` exactly.
    pub fn take(&mut self, need: &Need) -> Option<Held<C>> {
        self.take_for(&need.spec())
    }

    /// Records a cold start for `need`.
    pub fn cold_start(&mut self, need: &Need) {
        self.count_cold_start(&need.spec());
    }

    /// Memory that stem cells hold unless they are evicted, less one cell if `need` can use it.
    pub fn bytes_withheld_from(&self, need: &Need) -> u64 {
        self.lasting_bytes_beside(&need.spec())
    }
}

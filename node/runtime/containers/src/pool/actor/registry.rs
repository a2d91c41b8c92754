//! Finds the actor and the queue of an action, and spreads new actors over the arbiters.

use std::{
    collections::HashMap,
    fmt, io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
        mpsc,
    },
};

use actix::{Actor, Addr};
use actix_rt::{Arbiter, ArbiterHandle, System};
use parking_lot::RwLock;
use protocol::{EntityName, FullyQualifiedName};

use super::{ActionActor, RunOperation, TakeTurn};
use crate::{
    container::{Live, Operation},
    pool::{ActionQueue, Pools, Responder},
    queue::Pool,
    spec::PoolId,
};

/// The registry has this many locks, so that starting one actor rarely delays the warm calls of another.
const SHARDS: usize = 64;

/// The actors by their invoking namespace and their action.
type Shard = HashMap<EntityName, HashMap<FullyQualifiedName, (Arc<ActionQueue>, Addr<ActionActor>)>>;

/// The actors of a node and the threads they run on.
pub struct Actors {
    arbiters: Vec<(System, ArbiterHandle)>,
    next_arbiter: AtomicUsize,
    /// A lookup takes one read lock. Only starting and retiring an actor takes a write lock.
    shards: Vec<RwLock<Shard>>,
}

impl fmt::Debug for Actors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Actors").field("count", &self.count()).finish_non_exhaustive()
    }
}

impl Actors {
    pub(crate) fn start_on(arbiters: usize) -> io::Result<Self> {
        let shards = (0..SHARDS).map(|_| RwLock::default()).collect();
        let mut actors = Self { arbiters: Vec::new(), next_arbiter: AtomicUsize::new(0), shards };
        for _ in 0..arbiters.max(1) {
            let arbiter = start_arbiter().inspect_err(|_| actors.stop())?;
            actors.arbiters.push(arbiter);
        }
        Ok(actors)
    }

    /// Calls `use_actor` with the queue and the actor of the action of `id`, which is started if necessary. The actor does not
    /// retire meanwhile.
    pub(in crate::pool) fn with_actor<T>(
        &self,
        pools: &Pools,
        id: &PoolId,
        use_actor: impl FnOnce(&Arc<ActionQueue>, &Addr<ActionActor>) -> T,
    ) -> T {
        if let Some((queue, actor)) = find(&self.shard(id).read(), id) {
            return use_actor(queue, actor);
        }
        let mut shard = self.shard(id).write();
        let actions = shard.entry(id.namespace.clone()).or_default();
        let (queue, actor) = actions.entry(id.action.clone()).or_insert_with(|| self.spawn(pools, id));
        use_actor(queue, actor)
    }

    fn spawn(&self, pools: &Pools, id: &PoolId) -> (Arc<ActionQueue>, Addr<ActionActor>) {
        let queue = ActionQueue::new(id.namespace.clone(), &pools.inner.counters);
        let (_, arbiter) = &self.arbiters[self.next_arbiter.fetch_add(1, Relaxed) % self.arbiters.len()];
        let (pools, owned, id) = (pools.clone(), Arc::clone(&queue), id.clone());
        (queue, ActionActor::start_in_arbiter(arbiter, move |_| ActionActor::new(pools, owned, id)))
    }

    /// Calls `use_pool` under the lock of the pool `id`, if that exists.
    pub(in crate::pool) fn with_pool<T>(
        &self,
        id: &PoolId,
        use_pool: impl FnOnce(&mut Pool<Live, Responder>) -> T,
    ) -> Option<T> {
        let shard = self.shard(id).read();
        let mut pool = find(&shard, id)?.0.pool(id)?;
        Some(use_pool(&mut pool))
    }

    pub(in crate::pool) fn for_each_pool(&self, mut visit: impl FnMut(&mut Pool<Live, Responder>)) {
        for shard in &self.shards {
            shard.read().values().flat_map(HashMap::values).for_each(|(queue, _)| queue.for_each_pool(&mut visit));
        }
    }

    /// Deregisters the actor of the action of `id` if its queue is empty. The next request starts a new actor.
    pub(super) fn retire(&self, id: &PoolId) -> bool {
        let mut shard = self.shard(id).write();
        if find(&shard, id).is_some_and(|(queue, _)| !queue.is_empty()) {
            return false;
        }
        if let Some(actions) = shard.get_mut(&id.namespace) {
            actions.remove(&id.action);
            if actions.is_empty() {
                shard.remove(&id.namespace);
            }
        }
        true
    }

    /// The operation keeps the pool from being empty, so its actor cannot have retired.
    pub(crate) fn run_operation(&self, id: &PoolId, operation: Operation) {
        if let Some((_, actor)) = find(&self.shard(id).read(), id) {
            actor.do_send(RunOperation(id.clone(), operation));
        }
    }

    pub(crate) fn wake(&self, id: &PoolId) {
        if let Some((_, actor)) = find(&self.shard(id).read(), id) {
            actor.do_send(TakeTurn);
        }
    }

    /// The number of live actors.
    pub fn count(&self) -> usize {
        self.shards.iter().map(|shard| shard.read().values().map(HashMap::len).sum::<usize>()).sum()
    }

    /// Ends all actors and their threads.
    pub fn stop(&self) {
        self.arbiters.iter().for_each(|(system, _)| system.stop());
    }

    /// A sum of bytes spreads the actions well enough, and spares the warm path a third keyed hash.
    fn shard(&self, id: &PoolId) -> &RwLock<Shard> {
        let bytes = id.namespace.as_str().bytes().chain(id.action.name.as_str().bytes());
        &self.shards[bytes.map(usize::from).sum::<usize>() % SHARDS]
    }
}

fn find<'a>(shard: &'a Shard, id: &PoolId) -> Option<&'a (Arc<ActionQueue>, Addr<ActionActor>)> {
    shard.get(&id.namespace)?.get(&id.action)
}

fn start_arbiter() -> io::Result<(System, ArbiterHandle)> {
    let (sender, receiver) = mpsc::channel();
    std::thread::Builder::new().name("action-actors".into()).spawn(move || {
        let runner = System::new();
        // The send fails only if the spawning thread is gone; the system then idles forever.
        let _ = sender.send((System::current(), Arbiter::current()));
        runner.run()
    })?;
    receiver.recv().map_err(|_| io::Error::other("action actor thread exited during startup"))
}

//! Finds the actor and the pool of an action, and spreads new actors over the arbiters.

use std::{
    collections::HashMap,
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
        mpsc,
    },
};

use actix::{Actor, Addr, Handler, Message};
use actix_rt::{Arbiter, ArbiterHandle, System};
use parking_lot::RwLock;
use whisp_base::task;

use super::{ActionActor, Perform, PoolEmptied};
use crate::{
    AcquireError, Need, PoolKey, Pools,
    container::Task,
    pool::{Pool, Reply},
    pool_state::WaiterId,
};

/// Number of independently locked parts of the registry.
const SHARDS: usize = 64;

type Shard = RwLock<HashMap<PoolKey, Entry>>;

/// The actors of a node and the threads they run on.
#[derive(Debug)]
pub struct Actors {
    arbiters: Vec<(System, ArbiterHandle)>,
    next_arbiter: AtomicUsize,
    /// Maximum backlog of one actor.
    bound: usize,
    /// A lookup takes one read lock. Only starting and retiring an actor takes a write lock.
    shards: Vec<Shard>,
}

#[derive(Debug)]
struct Entry {
    actor: Addr<ActionActor>,
    pool: Arc<Pool>,
    backlog: Arc<Backlog>,
}

/// The number of requests in an actor's mailbox. The actor does not retire until it has handled them.
#[derive(Debug, Default)]
pub(super) struct Backlog(AtomicUsize);

impl Backlog {
    pub fn handled(&self) {
        self.0.fetch_sub(1, SeqCst);
    }
}

impl Actors {
    /// Starts one arbiter. `bound` limits the unhandled requests per actor.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub fn start(bound: usize) -> io::Result<Self> {
        Self::start_on(1, bound)
    }

    /// Like [`Actors::start`], with `arbiters` threads.
    pub(crate) fn start_on(arbiters: usize, bound: usize) -> io::Result<Self> {
        let shards = (0..SHARDS).map(|_| Shard::default()).collect();
        let mut actors = Self { arbiters: Vec::new(), next_arbiter: AtomicUsize::new(0), bound: bound.max(1), shards };
        for _ in 0..arbiters.max(1) {
            let arbiter = start_arbiter().inspect_err(|_| actors.stop())?;
            actors.arbiters.push(arbiter);
        }
        Ok(actors)
    }

    /// Calls `read` with the pool of `key`, if the action has an actor.
    pub(crate) fn with_pool<T>(&self, key: &PoolKey, read: impl FnOnce(&Arc<Pool>) -> T) -> Option<T> {
        self.shard(key).read().get(key).map(|entry| read(&entry.pool))
    }

    /// Sends `request` to the actor of `need`, which is started if necessary. The handler must call
    /// [`Backlog::handled`].
    pub(super) fn send<M>(&self, pools: &Pools, need: &Need, request: M) -> Result<(), AcquireError>
    where
        M: Message<Result = ()> + Send + 'static,
        ActionActor: Handler<M>,
    {
        let deliver = |entry: &Entry| {
            let admitted = entry.backlog.0.fetch_update(SeqCst, SeqCst, |len| (len < self.bound).then_some(len + 1));
            admitted.map(|_| entry.actor.do_send(request)).map_err(|_| AcquireError::Full)
        };
        let shard = self.shard(&need.key);
        if let Some(entry) = shard.read().get(&need.key) {
            return deliver(entry);
        }
        deliver(shard.write().entry(need.key.clone()).or_insert_with(|| self.spawn(pools, need)))
    }

    fn spawn(&self, pools: &Pools, need: &Need) -> Entry {
        let (pool, backlog) = (Pool::new(need.clone(), &pools.inner.counters), Arc::<Backlog>::default());
        let (_, arbiter) = &self.arbiters[self.next_arbiter.fetch_add(1, SeqCst) % self.arbiters.len()];
        let (pools, owned, counted) = (pools.clone(), Arc::clone(&pool), Arc::clone(&backlog));
        let actor = ActionActor::start_in_arbiter(arbiter, move |_| ActionActor::new(pools, owned, counted));
        Entry { actor, pool, backlog }
    }

    /// Deregisters the actor of `key` if its pool and its backlog are empty. The next miss starts a new actor.
    pub(super) fn retire(&self, key: &PoolKey) -> bool {
        let mut entries = self.shard(key).write();
        let is_needed =
            entries.get(key).is_some_and(|entry| entry.backlog.0.load(SeqCst) > 0 || entry.pool.is_registered());
        if !is_needed {
            entries.remove(key);
        }
        !is_needed
    }

    /// Sends `task` to the action's actor. Never rejected: the pool needs the outcome of every task.
    pub fn perform(&self, pools: &Pools, key: &PoolKey, task: Task) {
        // The task keeps the pool from being empty, so the actor cannot have retired.
        if let Some(entry) = pools.actors().shard(key).read().get(key) {
            entry.actor.do_send(Perform(task));
        }
    }

    /// Tells the action's actor that its pool is empty.
    pub fn nothing_left(&self, key: &PoolKey) {
        if let Some(entry) = self.shard(key).read().get(key) {
            entry.actor.do_send(PoolEmptied);
        }
    }

    /// The number of live actors.
    pub fn count(&self) -> usize {
        self.shards.iter().map(|shard| shard.read().len()).sum()
    }

    /// Ends all actors and their threads.
    pub fn stop(&self) {
        self.arbiters.iter().for_each(|(system, _)| system.stop());
    }

    /// Revisions are log indexes, so they spread the actions without hashing the key twice.
    fn shard(&self, key: &PoolKey) -> &Shard {
        &self.shards[(key.revision.0 % SHARDS as u64) as usize]
    }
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

/// A request for a local container, for callers of release 0.1.0. Prefer [`Pools::acquire`].
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Acquire {
    pub need: Need,
    pub waiter: WaiterId,
    pub reply: Reply,
}

impl Actors {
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
                unwanted.hand_back();
            }
        });
        Ok(())
    }
}

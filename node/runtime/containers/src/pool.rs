//! The entry point to a node's containers. It runs the decisions of queues and admission on threads and a backend.
//!
//! | module | job |
//! | --- | --- |
//! | `waiting` | leases a warm container, or queues work and delivers its answer |
//! | `lease` | a container in use, and its release |
//! | `actor` | the actor of each action, which runs its queue |
//! | `effects` | performs what queues and admission have decided |
//! | `destructions` | stops containers within their grace periods |
//! | `monitor` | samples the containers in use |
//! | `sources` | finds the container that a request comes from |
//! | `apps`, `reclaim`, `purge`, `unpooled` | the requests of apps, of the disk's owner, of a purge and of built-in actions |

mod actor;
mod apps;
mod creation_health;
mod destructions;
mod effects;
mod lease;
mod loans;
mod monitor;
mod purge;
mod reclaim;
mod sources;
mod unpooled;
mod waiting;

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use protocol::{ByteSize, NodeId, peer::gossip::NodeLoad};
use tokio::{runtime::Handle, sync::Notify};
use whisp_admin_api::PoolReport;
use whisp_base::fair_permits::FairSemaphore;
use whisp_base::{background::loops, task::boxed, thread_safe::ThreadSafe};

pub use self::{
    actor::{Actors, Initializer},
    lease::Lease,
    waiting::{Assignment, Detour, QueuedCall, StoredBacklog, StoredWork},
};
use self::{creation_health::CreationHealth, destructions::Destructions, sources::SourceAddresses, waiting::Responder};
use crate::{
    admission::{Admission, MemoryReport},
    backend::{Backend, CreateError},
    census::Census,
    config::Limits,
    container::Live,
    metrics::PoolMetrics,
    prewarm::StemCell,
    queue::{self, Counters, Total},
    shrink::Capacity,
    spec::{PoolId, WaitCause},
    template::Templates,
};

/// How the pools of a node behave.
#[derive(Debug, Clone)]
pub struct PoolConfig {
    /// First part of every container's name.
    pub node: NodeId,
    pub limits: Limits,
    pub stem_cells: Vec<StemCell>,
    /// Interval for resizing reactive stem cell pools.
    pub prewarm_interval: Duration,
    /// Environment of every container from its start, such as `__OW_API_HOST`.
    pub env: Vec<(String, String)>,
}

/// Why an activation got no container.
#[derive(Debug, thiserror::Error)]
pub enum AcquireError {
    #[error("the node's queue for containers is full")]
    Full,
    #[error("no container became free before the deadline")]
    Deadline,
    #[error("a container of {} MB cannot run on this node: the maximum is {} MB", needed.as_mib(), largest.as_mib())]
    TooLarge { needed: ByteSize, largest: ByteSize },
    #[error(transparent)]
    Create(#[from] CreateError),
    #[error("the node is shutting down")]
    ShuttingDown,
}

type ActionQueue = queue::ActionQueue<Live, Responder>;
type PoolRef = queue::PoolRef<Live, Responder>;
type Effect = queue::Effect<Live, Responder, CreateError>;
type NodeAdmission = Admission<Live, Responder, CreateError>;

/// All container pools of a node; a cheap handle. [`Pools::shutdown`] ends them.
#[derive(Clone)]
pub struct Pools {
    pub(crate) inner: Arc<ThreadSafe<Inner>>,
}

pub(crate) struct Inner {
    pub config: PoolConfig,
    pub backend: Arc<dyn Backend>,
    /// Creations, pauses and destructions run here, never on a worker that serves requests.
    pub runtime: Handle,
    /// The node-wide lock. It is taken before the lock of a queue, never after.
    admission: Mutex<NodeAdmission>,
    pub counters: Arc<Counters>,
    /// The actions with idle containers as last published, sorted by [`PoolId::hash32`].
    published_idle: Mutex<Vec<u32>>,
    pub actors: Actors,
    pub metrics: PoolMetrics,
    creation: CreationHealth,
    destructions: Destructions,
    addresses: SourceAddresses,
    templates: Templates,
    census: Census,
    /// The capacity is `None` if paused containers keep their limits.
    pub capacity: Option<Capacity>,
    /// Each unpooled container holds one of these permits.
    pub unpooled: FairSemaphore,
    /// Accepted work holds this while it waits for such a permit, so that no caller waits behind a backlog.
    unpooled_backlog: tokio::sync::Mutex<()>,
    /// Wakes its waiters on every state change once draining has begun.
    pub changed: Notify,
}

impl std::fmt::Debug for Pools {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pools").field("backend", &self.inner.backend.name()).finish_non_exhaustive()
    }
}

impl Pools {
    /// Starts one arbiter for the actors and the first stem cells, on `runtime`.
    ///
    /// # Errors
    /// If no thread can be started for the arbiter.
    pub fn start(
        config: PoolConfig,
        backend: Arc<dyn Backend>,
        runtime: Handle,
        metrics: PoolMetrics,
    ) -> std::io::Result<Self> {
        Self::start_with(config, backend, runtime, metrics, 1)
    }

    /// Like [`Pools::start`], and spreads the actors over `arbiters` threads.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub fn start_with(
        config: PoolConfig,
        backend: Arc<dyn Backend>,
        runtime: Handle,
        metrics: PoolMetrics,
        arbiters: usize,
    ) -> std::io::Result<Self> {
        let mut admission =
            Admission::new(config.limits.clone(), backend.cores(), config.stem_cells.clone(), Instant::now());
        let capacity = backend.can_shrink().then(|| Capacity::new(config.limits.memory.bytes()));
        if capacity.is_some() {
            admission.enable_shrinking();
        }
        let inner = Inner {
            addresses: SourceAddresses::default(),
            templates: Templates::default(),
            census: Census::default(),
            capacity,
            counters: Arc::clone(admission.counters()),
            admission: Mutex::new(admission),
            published_idle: Mutex::default(),
            actors: Actors::start_on(arbiters)?,
            creation: CreationHealth::default(),
            destructions: Destructions::default(),
            unpooled: FairSemaphore::new(unpooled::MAX_CONTAINERS),
            unpooled_backlog: tokio::sync::Mutex::default(),
            changed: Notify::new(),
            config,
            backend,
            runtime,
            metrics,
        };
        let pools = Self { inner: Arc::new(ThreadSafe::new(inner)) };
        pools.decide(Admission::open);
        loops::ADMISSION.spawn(&pools.inner.runtime, Arc::downgrade(&pools.inner), Self::monitor);
        if pools.inner.admission.lock().cells_are_reactive() {
            loops::PREWARM.spawn(&pools.inner.runtime, pools.clone(), Self::follow_cold_starts);
        }
        Ok(pools)
    }

    async fn follow_cold_starts(self) {
        loop {
            tokio::time::sleep(self.inner.config.prewarm_interval).await;
            if self.is_closed() {
                return;
            }
            self.decide(Admission::adjust_cells);
        }
    }

    /// Rejects new work and waits up to `within` for leases and waiters to finish. Returns how many remain.
    #[boxed]
    pub async fn drain(&self, within: Duration) -> usize {
        self.decide(Admission::drain);
        self.inner.unpooled.close();
        self.wait_until(within, in_use).await
    }

    /// Destroys all containers, those still leased as soon as they come back, waits at most for `within` until they
    /// are gone, then ends the actors and the back end. Returns the bytes of memory limits that were left.
    ///
    /// Unless `within` is zero, idle containers first get up to 10 s of their grace periods.
    #[boxed]
    pub async fn shutdown(&self, within: Duration) -> u64 {
        self.decide(Admission::close);
        self.close_queues();
        self.inner.unpooled.close();
        self.inner.destructions.shut_down(!within.is_zero()).await;
        let left = self.wait_until(within, |admission| admission.memory().occupied() as usize).await;
        self.inner.actors.stop();
        self.inner.backend.shutdown().await;
        left as u64
    }

    /// True once [`Pools::shutdown`] was called: containers still in use are killed.
    pub fn is_closed(&self) -> bool {
        self.inner.admission.lock().is_closed()
    }

    fn is_open(&self) -> bool {
        self.inner.counters.is_open.load(Relaxed)
    }

    /// Waits until `rest` is 0, at most for `within`; returns what it is then.
    async fn wait_until(&self, within: Duration, rest: impl Fn(&NodeAdmission) -> usize) -> usize {
        let zero = async {
            loop {
                let changed = self.inner.changed.notified();
                tokio::pin!(changed);
                // Register before checking, so that no notification is missed.
                changed.as_mut().enable();
                if rest(&self.inner.admission.lock()) == 0 {
                    return;
                }
                changed.await;
            }
        };
        // The remaining count already shows whether the wait timed out.
        let _ = tokio::time::timeout(within, zero).await;
        rest(&self.inner.admission.lock())
    }

    /// How many activations may be in one container of `kind` at once, whose action allows `concurrency`.
    pub fn slots(&self, kind: &str, concurrency: u32) -> usize {
        if concurrency > 1 && self.inner.backend.overlaps(kind) { concurrency as usize } else { 1 }
    }

    /// [`Self::slots`] for a version that was built with its own runtime.
    pub fn slots_with_own_runtime(&self, kind: &str, concurrency: u32) -> usize {
        if concurrency > 1 && self.inner.backend.overlaps_with_own_runtime(kind) { concurrency as usize } else { 1 }
    }

    /// The number of activations that have a container. The call is cheap.
    pub fn leases(&self) -> usize {
        self.inner.counters.total(Total::Leases)
    }

    /// Activations that have a container or wait for one.
    pub fn in_use(&self) -> usize {
        in_use(&self.inner.admission.lock())
    }

    /// The queued accepted work for which no container has been requested. Loads omit it. The call is cheap.
    pub fn unrequested(&self) -> usize {
        self.inner.counters.total(Total::Unrequested)
    }

    /// Returns false if nothing waits for admission. The call is cheap.
    pub fn has_queue(&self) -> bool {
        self.inner.counters.is_contended.load(Relaxed)
    }

    /// Whether work waits in the pool `id`.
    pub fn has_waiting(&self, id: &PoolId) -> bool {
        self.inner.actors.with_pool(id, |pool| !pool.lanes.is_empty()).unwrap_or(false)
    }

    /// Why the waiting work of `id` gets no container.
    pub fn wait_cause(&self, id: &PoolId) -> Option<WaitCause> {
        self.inner.actors.with_pool(id, |pool| pool.cause()).flatten()
    }

    /// The memory for all containers together.
    pub fn memory_limit(&self) -> ByteSize {
        self.inner.config.limits.memory
    }

    /// The current load, which also renews [`Pools::published_load`]. Visits every action, so call it on a timer.
    pub fn load(&self, cores: u16) -> NodeLoad {
        let mut idle = Vec::new();
        self.inner.actors.for_each_pool(|pool| idle.extend(pool.idle_hash()));
        idle.sort_unstable();
        let load = NodeLoad { cores, idle, ..self.inner.counters.load() };
        *self.inner.published_idle.lock() = load.clone().told().idle;
        load
    }

    /// The load for placing work of `id`, which is the only pool that it may list as idle. `cores` is not set.
    pub fn load_of(&self, id: &PoolId) -> NodeLoad {
        self.inner.actors.with_pool(id, |pool| pool.load()).unwrap_or_else(|| self.inner.counters.load())
    }

    /// The load for a reply to a peer: current totals, and the idle actions as last published. `cores` is not set.
    pub fn published_load(&self) -> NodeLoad {
        let idle = self.inner.published_idle.lock().clone();
        NodeLoad { idle, ..self.inner.counters.load() }.told()
    }

    /// Brings [`Pools::published_load`] up to date for `id`. If a container `is_returning`, it already counts as idle
    /// unless a waiter may take it.
    pub fn publish_pool(&self, id: &PoolId, is_returning: bool) {
        let has_idle = || self.inner.actors.with_pool(id, |pool| pool.idle_hash()).flatten().is_some();
        let is_idle = (is_returning && self.inner.counters.total(Total::Waiters) == 0) || has_idle();
        let (hash, mut idle) = (id.hash32(), self.inner.published_idle.lock());
        match idle.binary_search(&hash) {
            Err(at) if is_idle => idle.insert(at, hash),
            Ok(at) if !is_idle => _ = idle.remove(at),
            Ok(_) | Err(_) => {}
        }
    }

    /// Returns a snapshot of the pools and their memory.
    pub fn report(&self) -> PoolReport {
        self.inner.admission.lock().report()
    }

    /// Visits every pool under the node-wide lock.
    pub fn memory_report(&self) -> MemoryReport {
        self.inner.admission.lock().memory_report()
    }

    /// Why containers keep their scratch files in memory against the configuration. The call is cheap.
    pub fn scratch_problem(&self) -> Option<String> {
        self.inner.backend.scratch_problem()
    }

    /// Says which limits of containers the backend cannot enforce, if there are any. The call is cheap.
    pub fn unenforced_limits(&self) -> Option<String> {
        self.inner.backend.unenforced_limits()
    }
}

fn in_use(admission: &NodeAdmission) -> usize {
    let (busy, waiting) = admission.in_use();
    busy + waiting
}

#[cfg(test)]
mod fake;
#[cfg(test)]
mod tests;

//! The entry point to a node's containers: take a warm one immediately, or queue for one.
//!
//! [`Pools::take_warm`] and [`Lease::give_back`] take only the action's lock, on whatever thread they are called. A miss
//! goes to the action's [actor](crate::action_actor). The node-wide lock guards memory admission; it is taken before an
//! action's lock, never after.

mod apps;
mod monitor;
mod reclaim;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use protocol::{ByteSize, NodeId, peer::gossip::NodeLoad};
use tokio::{
    runtime::Handle,
    sync::{Notify, Semaphore, oneshot},
};
use whisp_base::{background::loops, task::boxed, thread_safe::ThreadSafe};

use self::{apps::Destructions, monitor::SourceAddresses};
use crate::{
    Lease, Need, PoolKey,
    action_actor::Actors,
    backend::{Backend, CreateError},
    config,
    container::Live,
    creation_health::CreationHealth,
    metrics::PoolMetrics,
    need::AdmissionTerms,
    placement::Placed,
    pool_state::{ActionPool, Counters, Limits, PoolState, WaiterId},
    prewarm::StemCell,
    report::PoolReport,
    shrink::Capacity,
    unpooled,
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

impl Default for Limits {
    /// 2 GiB, 1,000 waiters, two creations per core, pause after 10 s, removal after 10 min.
    ///
    /// Source: apache/openwhisk `invoker/src/main/resources/application.conf`; the bounds are ours.
    fn default() -> Self {
        Self {
            memory: ByteSize::mib(2048),
            run_buffer: 1000,
            creations: 2 * std::thread::available_parallelism().map_or(1, |cores| cores.get()),
            pause_grace: Some(Duration::from_secs(10)),
            idle_timeout: Duration::from_secs(600),
        }
    }
}

impl From<&config::Containers> for Limits {
    fn from(config: &config::Containers) -> Self {
        Self {
            memory: config.memory,
            run_buffer: config.run_buffer,
            creations: config.creations,
            pause_grace: config.pause_grace,
            idle_timeout: config.idle_timeout,
        }
    }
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

/// The channel that delivers a waiter's result.
pub type Reply = oneshot::Sender<Result<Lease, AcquireError>>;

pub(crate) type Answer = Result<Placed, AcquireError>;

/// How admission answers a waiter.
#[derive(Debug)]
pub(crate) struct Responder {
    /// The waiter's pool, to which its lease returns the container.
    pub pool: Arc<Pool>,
    pub reply: oneshot::Sender<Answer>,
}

pub(crate) type Pool = ActionPool<Live, Responder>;
pub(crate) type State = PoolState<Live, Responder, CreateError>;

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
    /// Node-wide admission.
    pub state: Mutex<State>,
    pub counters: Arc<Counters>,
    /// The actions with idle containers as last published, sorted by [`PoolKey::hash32`].
    published_idle: Mutex<Vec<u32>>,
    pub actors: Actors,
    pub metrics: PoolMetrics,
    pub creation: CreationHealth,
    pub destructions: Destructions,
    pub addresses: SourceAddresses,
    /// `None` if paused containers keep their limits.
    pub capacity: Option<Capacity>,
    next_waiter: AtomicU64,
    /// One permit per unpooled container.
    pub unpooled: Arc<Semaphore>,
    /// Notified on every state change once draining has begun.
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
        let mut state = State::new(config.limits.clone(), config.stem_cells.clone());
        let capacity = backend.can_shrink().then(|| Capacity::new(config.limits.memory.bytes()));
        if capacity.is_some() {
            state.enable_shrinking();
        }
        if let Some(cores) = backend.cores() {
            state.set_cores(cores);
        }
        let inner = Inner {
            addresses: SourceAddresses::default(),
            capacity,
            counters: Arc::clone(state.counters()),
            state: Mutex::new(state),
            published_idle: Mutex::default(),
            actors: Actors::start_on(arbiters, config.limits.run_buffer)?,
            creation: CreationHealth::default(),
            destructions: Destructions::default(),
            next_waiter: AtomicU64::new(0),
            unpooled: Arc::new(Semaphore::new(unpooled::MAX_CONTAINERS)),
            changed: Notify::new(),
            config,
            backend,
            runtime,
            metrics,
        };
        let pools = Self { inner: Arc::new(ThreadSafe::new(inner)) };
        pools.decide(State::open);
        loops::ADMISSION.spawn(&pools.inner.runtime, Arc::downgrade(&pools.inner), Self::monitor);
        if pools.inner.state.lock().cells_are_reactive() {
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
            self.decide(|state| state.adjust_cells(Instant::now()));
        }
    }

    /// The warm path: leases an initialized container for `key`. Returns `None` if there is none, or if admission must
    /// decide.
    pub fn take_warm(&self, key: &PoolKey) -> Option<Lease> {
        let (pool, (action, held)) =
            self.actors().with_pool(key, |pool| Some((Arc::clone(pool), pool.take_warm()?)))??;
        self.inner.metrics.handed_out(held.start);
        Some(Lease::new(self.clone(), pool, action, held))
    }

    /// A container for `need`: idle, resumed, prewarmed or started; waits for one until `deadline` (`None`: without end).
    ///
    /// Cancel safe: a dropped future leaves the queue, and a container already on its way goes to the next.
    ///
    /// # Errors
    /// [`AcquireError`]; nothing ran, so that the work may be placed elsewhere.
    pub async fn acquire(&self, need: Need, deadline: Option<Instant>) -> Result<Lease, AcquireError> {
        self.acquire_on(need, AdmissionTerms::default(), deadline).await
    }

    /// [`Pools::acquire`] with `terms`.
    #[doc(hidden)]
    pub async fn acquire_on(
        &self,
        need: Need,
        terms: AdmissionTerms,
        deadline: Option<Instant>,
    ) -> Result<Lease, AcquireError> {
        match self.place_on(need, terms, deadline, None).await? {
            Placed::Here(lease) => Ok(lease),
            Placed::Forward(_) => unreachable!("only a placement forwards"),
        }
    }

    /// Rejects new work and waits up to `within` for leases and waiters to finish. Returns how many remain.
    #[boxed]
    pub async fn drain(&self, within: Duration) -> usize {
        self.inner.state.lock().drain();
        self.inner.unpooled.close();
        self.wait_until(within, in_use).await
    }

    /// Destroys all containers, those still leased as soon as they come back, waits at most for `within` until they
    /// are gone, then ends the actors and the back end. Returns the bytes of memory limits that were left.
    ///
    /// Unless `within` is zero, the idle servers of apps first get up to 10 s of their grace periods.
    #[boxed]
    pub async fn shutdown(&self, within: Duration) -> u64 {
        self.decide(State::close);
        self.inner.unpooled.close();
        self.inner.destructions.shut_down(!within.is_zero()).await;
        let left = self.wait_until(within, |state| state.memory().occupied() as usize).await;
        self.inner.actors.stop();
        self.inner.backend.shutdown().await;
        left as u64
    }

    /// True once [`Pools::shutdown`] was called: containers still in use are killed.
    pub fn is_closed(&self) -> bool {
        self.inner.state.lock().is_closed()
    }

    /// Waits until `rest` is 0, at most for `within`; returns what it is then.
    async fn wait_until(&self, within: Duration, rest: impl Fn(&State) -> usize) -> usize {
        let zero = async {
            loop {
                let changed = self.inner.changed.notified();
                tokio::pin!(changed);
                // Register before checking, so that no notification is missed.
                changed.as_mut().enable();
                if rest(&self.inner.state.lock()) == 0 {
                    return;
                }
                changed.await;
            }
        };
        // The remaining count already shows whether the wait timed out.
        let _ = tokio::time::timeout(within, zero).await;
        rest(&self.inner.state.lock())
    }

    /// How many activations may be in one container of `kind` at once, whose action allows `concurrency`.
    pub fn slots(&self, kind: &str, concurrency: u32) -> usize {
        if concurrency > 1 && self.inner.backend.overlaps(kind) { concurrency as usize } else { 1 }
    }

    /// Activations that have a container. Cheap.
    pub fn leases(&self) -> usize {
        self.inner.counters.leases()
    }

    /// Activations that have a container or wait for one.
    pub fn in_use(&self) -> usize {
        in_use(&self.inner.state.lock())
    }

    /// See [`PoolState::lacks_memory`].
    pub fn lacks_memory(&self, key: &PoolKey) -> bool {
        self.wait_cause(key).is_some()
    }

    /// The memory for all containers together.
    pub fn memory_limit(&self) -> ByteSize {
        self.inner.config.limits.memory
    }

    /// The current load, which also renews [`Pools::published_load`]. Visits every action, so call it on a timer.
    pub fn load(&self, cores: u16) -> NodeLoad {
        let load = self.inner.state.lock().load(cores);
        *self.inner.published_idle.lock() = load.clone().told().idle;
        load
    }

    /// The load for placing a call of `key`, which is the only action that it may list as idle. `cores` is not set.
    pub fn load_for(&self, key: &PoolKey) -> NodeLoad {
        self.actors().with_pool(key, |pool| pool.load()).unwrap_or_else(|| self.inner.counters.load())
    }

    /// The load for a reply to a peer: current totals, and the idle actions as last published. `cores` is not set.
    pub fn published_load(&self) -> NodeLoad {
        let idle = self.inner.published_idle.lock().clone();
        NodeLoad { idle, ..self.inner.counters.load() }.told()
    }

    /// Brings [`Pools::published_load`] up to date for `key`. If a container `is_returning`, it already counts as idle
    /// unless a waiter may take it.
    pub fn publish_action(&self, key: &PoolKey, is_returning: bool) {
        let is_idle = (is_returning && self.inner.counters.waiters() == 0) || self.idle_hash(key).is_some();
        let (hash, mut idle) = (key.hash32(), self.inner.published_idle.lock());
        match idle.binary_search(&hash) {
            Err(at) if is_idle => idle.insert(at, hash),
            Ok(at) if !is_idle => _ = idle.remove(at),
            Ok(_) | Err(_) => {}
        }
    }

    fn idle_hash(&self, key: &PoolKey) -> Option<u32> {
        self.actors().with_pool(key, |pool| pool.idle_hash()).flatten()
    }

    /// The state right now.
    pub fn report(&self) -> PoolReport {
        self.inner.state.lock().report()
    }

    pub(crate) fn next_waiter(&self) -> WaiterId {
        WaiterId(self.inner.next_waiter.fetch_add(1, Ordering::Relaxed))
    }

    pub(crate) fn actors(&self) -> &Actors {
        &self.inner.actors
    }
}

fn in_use(state: &State) -> usize {
    let (busy, waiting) = state.in_use();
    busy + waiting
}

#[cfg(test)]
mod fake;
#[cfg(test)]
mod tests;

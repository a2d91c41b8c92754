//! One limiter for each resource. Each answers a request with a permit, or with the cause of its wait.
//!
//! | limiter | rule |
//! | --- | --- |
//! | `instances` | An action stays within its cap |
//! | `servers` | Tasks, workers and batches leave room for the servers of apps |
//! | `children` | Parents leave room for the actions that they call |
//! | `cpu` | A call that computes needs a free core |
//! | `memory` | A request that lacks memory has a window, in which other work may overtake it |
//!
//! A limiter keeps only the totals that its rule needs. They are measured from the pools in use, so they cannot drift.

mod children;
mod cpu;
mod instances;
mod memory;
mod servers;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::EntityName;

use self::{
    children::{ChildReserve, ParentMemory},
    cpu::{CpuLimiter, MAX_SHORT_WAIT},
    instances::InstanceLimiter,
    memory::MemoryHolders,
    servers::{ServerClaim, ServerReserve},
};
pub(super) use self::{memory::Window, servers::EvictedServers};
use super::Admission;
use crate::{
    held::Share,
    queue::{CpuLoad, HoldTime, Pool, PoolHandle, PoolRef, Sharing},
    spec::{PoolId, PoolSpec, WaitCause},
    workload::Workload,
};
pub use servers::{server_reserve, worker_uptime_after};

/// A child is reported as deadlocked after this long, by when each waiting parent has been sampled.
pub(super) const DEADLOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// A limiter's consent to one more container in use.
pub(super) struct Permit;

trait Limiter {
    fn check(&self, request: &PoolRequest) -> Result<Permit, WaitCause>;
}

pub(super) struct Limiters {
    instances: InstanceLimiter,
    servers: ServerReserve,
    children: ChildReserve,
    cpu: CpuLimiter,
    pub memory: MemoryHolders,
}

impl Limiters {
    /// The first cause that holds `request` even if it has memory.
    pub fn check(&self, request: &PoolRequest) -> Result<Permit, WaitCause> {
        let limiters: [&dyn Limiter; 4] = [&self.instances, &self.servers, &self.children, &self.cpu];
        let limiters = if request.joins_container { &limiters[..1] } else { &limiters };
        limiters.iter().try_fold(Permit, |_, limiter| limiter.check(request))
    }

    /// Whether the child `request`, which waits for `cause`, can start only after a waiting parent has ended.
    pub fn is_deadlocked(&self, request: &PoolRequest, cause: WaitCause) -> bool {
        match cause {
            _ if request.waited < DEADLOCK_TIMEOUT => false,
            WaitCause::Instances => self.instances.are_all_waiting_parents(&request.pool),
            _ => self.children.shortfall(request.pool.bytes()).is_some(),
        }
    }
}

impl<C: Share, W, E> Admission<C, W, E> {
    pub(super) fn measure_limiters(&self) -> Limiters {
        self.limiters_of(&self.pools_in_use())
    }

    fn limiters_of(&self, pools: &[PoolUsage]) -> Limiters {
        let (node, limit) = (&self.node, self.node.memory.limit());
        Limiters {
            instances: InstanceLimiter::new(pools),
            servers: ServerReserve::new(pools, limit, node.evicted_servers.bytes(node.now)),
            children: ChildReserve::new(pools, limit),
            cpu: CpuLimiter::new(pools, node.counters.cores),
            memory: MemoryHolders::new(pools, node.memory.capacity()),
        }
    }

    fn pools_in_use(&self) -> Vec<PoolUsage> {
        self.active_pools().map(|pool| PoolUsage::of(&pool.lock(), self.node.can_shrink, self.node.now)).collect()
    }

    /// The pools that are in use or were recently, and not those that only have idle containers.
    pub(super) fn active_pools(&self) -> impl Iterator<Item = &PoolRef<C, W>> {
        self.node.counters.active().into_iter().filter_map(|handle| self.pools.get(&handle))
    }

    /// Whether `worker` must stop, because a task or a child of its namespace could otherwise never start.
    pub(crate) fn is_worker_in_the_way(&self, worker: &PoolId) -> bool {
        let pools = self.pools_in_use();
        let limiters = self.limiters_of(&pools);
        let own = || pools.iter().filter(|pool| *pool.namespace() == worker.namespace);
        let workers = own().filter(|pool| pool.workload() == Workload::Worker);
        let worker_bytes: u64 = workers.map(PoolUsage::open_ended_bytes).sum();
        let mut children = own().filter(|pool| pool.is_deadlocked && !limiters.instances.is_at_cap(pool));
        limiters.servers.is_task_blocked_by(worker)
            || children
                .any(|child| limiters.children.shortfall(child.bytes()).is_some_and(|bytes| bytes <= worker_bytes))
    }
}

/// What one pool takes of the node.
#[derive(Debug, Clone)]
struct PoolUsage {
    handle: PoolHandle,
    spec: Arc<PoolSpec>,
    /// For how long each container that is in use, or about to be, is expected to stay so.
    hold_times: Vec<HoldTime>,
    max_containers: Option<usize>,
    /// The memory of the pool's parents. It is `None` unless the action may call others.
    parents: Option<ParentMemory>,
    is_capped: bool,
    is_deadlocked: bool,
    cpu: CpuLoad,
    server: ServerClaim,
    /// The memory of one server of the app, if this is a pool of tasks or workers.
    app_server_bytes: u64,
    /// The arrival of the oldest entry, if the pool needs a container. Tasks and workers start in this order.
    oldest_request: Option<(Instant, u64)>,
}

impl PoolUsage {
    fn of<C, W>(pool: &Pool<C, W>, can_shrink: bool, now: Instant) -> Self {
        let pending = std::iter::repeat_n(Duration::ZERO, pool.containers.pending());
        let ages = pool.containers.leased().map(|leased| leased.age(now)).chain(pending);
        Self {
            handle: pool.handle,
            spec: Arc::clone(&pool.spec),
            hold_times: ages.map(|age| pool.history.hold_time(pool.workload(), age)).collect(),
            max_containers: pool.cap(),
            parents: pool.terms.may_call.then(|| ParentMemory::of(pool, now)),
            is_capped: pool.cause() == Some(WaitCause::Instances),
            is_deadlocked: pool.cause() == Some(WaitCause::Deadlock),
            cpu: pool.cpu_load(now),
            server: ServerClaim::of(pool, can_shrink, now),
            app_server_bytes: pool.terms.server_memory.unwrap_or(pool.spec.memory).bytes(),
            oldest_request: pool.oldest_entry().filter(|_| pool.unserved() > 0 && pool.accepts_work()),
        }
    }

    fn containers(&self) -> usize {
        self.hold_times.len()
    }

    /// The memory of one container.
    fn bytes(&self) -> u64 {
        self.spec.memory.bytes()
    }

    /// The memory of its streams, tasks and workers.
    fn open_ended_bytes(&self) -> u64 {
        self.hold_times.iter().filter(|time| time.timed().is_none()).count() as u64 * self.bytes()
    }

    fn namespace(&self) -> &EntityName {
        &self.spec.id.namespace
    }

    fn workload(&self) -> Workload {
        self.spec.id.workload
    }
}

/// A pool's request to use one more container.
pub(super) struct PoolRequest {
    pool: PoolUsage,
    /// The depth and the wait of the work that would get the container.
    depth: u8,
    waited: Duration,
    is_batch: bool,
    needs_core: bool,
    /// The call may be short, and no other call of the pool has begun lately.
    may_be_short: bool,
    /// The work would get a free slot of a container in use, so only the cap can hold it.
    joins_container: bool,
    is_in_turn: bool,
}

impl PoolRequest {
    /// Whether a limiter can hold the request of `pool`.
    pub fn is_limited<C, W>(pool: &Pool<C, W>) -> bool {
        if pool.shared_slots(Sharing::Open) > 0 {
            // A stream could keep a server in use forever, so nothing waits for one to become free.
            return pool.terms.max_containers.is_some() && pool.workload() == Workload::Function;
        }
        pool.needs_admission() || pool.terms.may_call || servers::is_batch(pool) || pool.cpu.has_costly_start()
    }

    pub fn of<C, W>(pool: &Pool<C, W>, can_shrink: bool, now: Instant) -> Self {
        let (depth, waited) = next_in_line(pool, now);
        let needs_core = pool.cpu.needs_permit() || pool.cpu.has_costly_start() && pool.unused().next().is_none();
        let has_recent_call =
            pool.containers.pending() > 0 || pool.containers.leased().any(|leased| leased.age(now) < MAX_SHORT_WAIT);
        Self {
            pool: PoolUsage::of(pool, can_shrink, now),
            depth,
            waited,
            is_batch: servers::is_batch(pool),
            needs_core,
            may_be_short: pool.may_be_short() && !has_recent_call,
            joins_container: pool.shared_slots(Sharing::Open) > 0,
            is_in_turn: pool.containers.leased().any(|leased| pool.is_in_turn(leased.id, now)),
        }
    }
}

/// The depth and the wait of the work that another container of `pool` would serve. A pool that has queued a child counts as a
/// child, whichever work is before it.
pub(super) fn next_in_line<C, W>(pool: &Pool<C, W>, now: Instant) -> (u8, Duration) {
    let served = if pool.terms.may_call { pool.pending_slots() } else { 0 };
    let (depth, since) = match pool.lanes.children().nth(served) {
        Some((_, child)) => (child.depth, Some(child.since)),
        None => (0, pool.oldest_entry().map(|(since, _)| since)),
    };
    (depth, since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since)))
}

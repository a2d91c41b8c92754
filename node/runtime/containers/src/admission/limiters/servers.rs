//! Keeps memory for the servers of apps. Tasks and workers are never evicted, so they share the rest. A batch of long calls
//! leaves room too.

use std::time::{Duration, Instant};

use super::{Limiter, Permit, PoolRequest, PoolUsage};
use crate::{
    queue::Pool,
    spec::{PoolId, WaitCause},
    workload::Workload,
};

/// A request can wait for a shorter call to end, without its visitor noticing.
const LONG_CALL: Duration = Duration::from_millis(250);
/// A worker that has stopped for a task then runs for at least this long, so that it gets work done between its restarts.
const MIN_WORKER_UPTIME: Duration = Duration::from_secs(10);
/// This bounds the wait of the next task.
const MAX_WORKER_UPTIME: Duration = Duration::from_secs(300);

/// The memory that workers and further tasks leave free even without traffic: a quarter, and one server.
pub fn server_reserve(memory_limit: u64, largest_server: u64) -> u64 {
    largest_server.max(memory_limit / 4)
}

/// For how long a worker runs before it stops for another task, after it was `stopped` for one.
pub fn worker_uptime_after(stopped: Duration) -> Duration {
    stopped.clamp(MIN_WORKER_UPTIME, MAX_WORKER_UPTIME)
}

/// Whether `pool` is that of a function with long calls, one of which has a container already.
pub(super) fn is_batch<C, W>(pool: &Pool<C, W>) -> bool {
    let is_long = pool.history.mean_run.is_none_or(|run| run >= LONG_CALL);
    pool.workload() == Workload::Function && is_long && pool.committed() > 0
}

/// What the last server of an app with traffic needs.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ServerClaim {
    /// The memory that the server needs to exist, even while it is paused.
    resident_bytes: u64,
    /// The additional memory that the server needs to run. Servers take turns with this memory.
    resume_bytes: u64,
}

impl ServerClaim {
    pub fn of<C, W>(pool: &Pool<C, W>, can_shrink: bool, now: Instant) -> Self {
        if !pool.has_traffic(now) {
            return Self::default();
        }
        let is_pausable = can_shrink && !pool.is_always_on;
        let resident_bytes = if is_pausable { pool.history.paused_bytes.unwrap_or(0) } else { pool.bytes() };
        Self { resident_bytes, resume_bytes: pool.bytes() - resident_bytes }
    }
}

/// The largest server among the apps with traffic whose pools are gone, because other work has evicted them.
#[derive(Debug, Default)]
pub(in crate::admission) struct EvictedServers {
    bytes: u64,
    traffic_ends: Option<Instant>,
}

impl EvictedServers {
    pub fn include<C, W>(&mut self, removed: &Pool<C, W>, now: Instant) {
        if removed.has_traffic(now) && removed.bytes() >= self.bytes(now) {
            self.bytes = removed.bytes();
            self.traffic_ends = self.traffic_ends.max(removed.traffic_ends());
        }
    }

    pub fn bytes(&self, now: Instant) -> u64 {
        if Some(now) < self.traffic_ends { self.bytes } else { 0 }
    }
}

pub(super) struct ServerReserve {
    limit: u64,
    /// The memory with which streams stay open, and every app with traffic keeps a server.
    serving_bytes: u64,
    /// The memory in use by everything but servers.
    other_bytes: u64,
    /// The pools of tasks and workers.
    commands: Vec<PoolUsage>,
}

impl ServerReserve {
    pub fn new(pools: &[PoolUsage], limit: u64, evicted_server_bytes: u64) -> Self {
        let (mut resident, mut resume, mut other_bytes) = (0, evicted_server_bytes, 0);
        for pool in pools {
            if pool.workload() != Workload::Server {
                other_bytes += pool.containers() as u64 * pool.bytes();
                continue;
            }
            let streams = pool.open_ended_bytes();
            resident += streams.max(pool.server.resident_bytes);
            if streams == 0 {
                resume = pool.server.resume_bytes.max(resume);
            }
        }
        let commands = pools.iter().filter(|pool| pool.workload().is_command()).cloned().collect();
        Self { limit, serving_bytes: resident + resume, other_bytes, commands }
    }

    /// Whether a task of the namespace of `worker` is next, and fits only without some of that namespace's workers. The
    /// workers of the task's own app stop first.
    pub fn is_task_blocked_by(&self, worker: &PoolId) -> bool {
        self.next_command().is_some_and(|next| {
            let task = &next.spec.id;
            let mut workers = self.commands.iter().filter(|pool| stops_for(pool, next) && pool.containers() > 0);
            task.workload == Workload::Task
                && task.namespace == worker.namespace
                && (task.action == worker.action || workers.all(|pool| pool.spec.id.action != task.action))
                && !self.fits_beside(next, |other| other.workload() == Workload::Worker)
                && self.fits_beside(next, |other| !stops_for(other, next))
        })
    }

    /// The oldest request among those that fit once the running tasks have ended. Tasks and workers start in this order, so
    /// that small ones cannot starve a large one.
    fn next_command(&self) -> Option<&PoolUsage> {
        let will_fit = |command: &&PoolUsage| {
            self.fits_beside(command, |other| other.workload() == Workload::Worker && !stops_for(other, command))
        };
        let waiting = self.commands.iter().filter(|pool| pool.oldest_request.is_some());
        waiting.filter(will_fit).min_by_key(|pool| pool.oldest_request)
    }

    /// Whether another container of `command` fits beside the servers, and beside the tasks and workers that `stay`.
    fn fits_beside(&self, command: &PoolUsage, stay: impl Fn(&PoolUsage) -> bool) -> bool {
        let others = || self.commands.iter().filter(|pool| pool.containers() > 0 && stay(pool));
        let used: u64 = others().map(PoolUsage::open_ended_bytes).sum();
        let largest_server = others().map(|pool| pool.app_server_bytes).fold(command.app_server_bytes, u64::max);
        // A task that is the only one leaves a smaller reserve. Otherwise a small node could run no task at all, and
        // workers could keep every release from running.
        let is_only_task = command.workload() == Workload::Task && others().all(|it| it.workload() == Workload::Worker);
        let reserve = match (is_only_task, used) {
            (true, 0) => 0,
            (true, _) => largest_server,
            (false, _) => server_reserve(self.limit, largest_server),
        };
        used + command.bytes() + reserve.max(self.serving_bytes) <= self.limit
    }
}

impl Limiter for ServerReserve {
    fn check(&self, PoolRequest { pool, is_batch, .. }: &PoolRequest) -> Result<Permit, WaitCause> {
        let leaves_room = if pool.workload().is_command() {
            self.next_command().is_some_and(|next| next.handle == pool.handle) && self.fits_beside(pool, |_| true)
        } else {
            // A call that lacks memory anyway must keep its claim on the next that becomes free.
            let left = self.limit.checked_sub(self.other_bytes + pool.bytes());
            !is_batch || pool.parents.is_some() || left.is_none_or(|left| left >= self.serving_bytes)
        };
        if leaves_room { Ok(Permit) } else { Err(WaitCause::ServerReserve) }
    }
}

/// Only a namespace's own workers stop for its tasks.
fn stops_for(worker: &PoolUsage, task: &PoolUsage) -> bool {
    (worker.workload(), task.workload()) == (Workload::Worker, Workload::Task) && worker.namespace() == task.namespace()
}

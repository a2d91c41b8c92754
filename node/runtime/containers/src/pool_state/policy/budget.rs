//! The memory that tasks and workers share. They are never evicted, so the rest must suffice for the servers. A batch of
//! long calls leaves room for them too.

use std::time::{Duration, Instant};

use super::{Candidate, PoolSummary, Survey};
use crate::{PoolKey, need::WorkClass, pool_state::action::Action};

/// An app has traffic for this long after a request.
const TRAFFIC_WINDOW: Duration = Duration::from_secs(30);
/// A request can wait for a shorter call to end.
const LONG_CALL: Duration = Duration::from_millis(250);
const MIN_WORKER_UPTIME: Duration = Duration::from_secs(10);
const MAX_WORKER_UPTIME: Duration = Duration::from_secs(300);

/// The memory that workers and further tasks leave free even without traffic: a quarter, and one server.
pub fn server_reserve(memory_limit: u64, largest_server: u64) -> u64 {
    largest_server.max(memory_limit / 4)
}

/// For how long a worker runs before it stops for another task, after it was `stopped` for one.
pub fn worker_uptime_after(stopped: Duration) -> Duration {
    stopped.clamp(MIN_WORKER_UPTIME, MAX_WORKER_UPTIME)
}

/// What the last server of an app with traffic needs.
#[derive(Debug, Default)]
pub(super) struct ServerClaim {
    /// To exist.
    resident_bytes: u64,
    /// To run, in addition. Servers take turns with this memory.
    resume_bytes: u64,
}

impl ServerClaim {
    pub fn of<C, W>(action: &Action<C, W>, can_shrink: bool, now: Instant) -> Self {
        if !action.has_traffic(now) {
            return Self::default();
        }
        let is_pausable = can_shrink && !action.is_always_on;
        let resident_bytes = if is_pausable { action.history.paused_bytes.unwrap_or(0) } else { action.bytes() };
        Self { resident_bytes, resume_bytes: action.bytes() - resident_bytes }
    }
}

/// The largest server among the apps with traffic whose pools are gone, because other work has evicted them.
#[derive(Debug, Default)]
pub(in crate::pool_state) struct EvictedServers {
    bytes: u64,
    traffic_ends: Option<Instant>,
}

impl EvictedServers {
    pub fn include<C, W>(&mut self, removed: &Action<C, W>, now: Instant) {
        if removed.has_traffic(now) && removed.bytes() >= self.bytes(now) {
            self.bytes = removed.bytes();
            self.traffic_ends = self.traffic_ends.max(removed.history.last_return.map(|last| last + TRAFFIC_WINDOW));
        }
    }

    pub fn bytes(&self, now: Instant) -> u64 {
        if Some(now) < self.traffic_ends { self.bytes } else { 0 }
    }
}

impl<C, W> Action<C, W> {
    /// Whether this is a function with long calls, one of which has a container already.
    pub fn is_batch(&self) -> bool {
        let is_long = self.history.run.is_none_or(|run| run >= LONG_CALL);
        self.class == WorkClass::Function && is_long && self.used() + self.promised() > 0
    }

    pub fn has_traffic(&self, now: Instant) -> bool {
        let was_used = self.history.last_return.is_some_and(|last| now < last + TRAFFIC_WINDOW);
        self.class == WorkClass::Server && !self.is_obsolete && (was_used || self.busy + self.waiters.len() > 0)
    }
}

impl Survey {
    pub(super) fn leaves_room_for_servers(&self, Candidate { pool, .. }: &Candidate) -> bool {
        if pool.class.is_command() {
            return self.is_within_budget(pool);
        }
        let others = self.pools.iter().filter(|other| other.class != WorkClass::Server);
        let used: u64 = others.map(|other| other.containers as u64 * other.bytes()).sum();
        // A call that lacks memory anyway must keep its claim on the next that becomes free.
        let left = self.memory_limit.checked_sub(used + pool.bytes());
        !pool.is_batch || pool.may_call || left.is_none_or(|left| left >= self.serving_bytes())
    }

    /// Tasks and workers start in their order of arrival, so that small ones cannot starve a large one.
    fn is_within_budget(&self, command: &PoolSummary) -> bool {
        self.next_command().is_some_and(|next| next.id == command.id) && self.fits_beside(command, |_| true)
    }

    /// Whether a task of the namespace of `worker` is next, and fits only without some of that namespace's workers. Those
    /// of the task's own app stop first.
    pub(super) fn is_task_blocked_by(&self, worker: &PoolKey) -> bool {
        self.next_command().is_some_and(|next| {
            let task = &next.need.key;
            let mut workers = self.pools.iter().filter(|pool| stops_for(pool, next) && pool.containers > 0);
            next.class == WorkClass::Task
                && task.namespace == worker.namespace
                && (task.action == worker.action || workers.all(|pool| pool.need.key.action != task.action))
                && !self.fits_beside(next, |other| other.class == WorkClass::Worker)
                && self.fits_beside(next, |other| !stops_for(other, next))
        })
    }

    /// The oldest waiter among those that fit once the running tasks have ended.
    fn next_command(&self) -> Option<&PoolSummary> {
        let will_fit = |command: &&PoolSummary| {
            self.fits_beside(command, |other| other.class == WorkClass::Worker && !stops_for(other, command))
        };
        let waiting = self.pools.iter().filter(|pool| pool.class.is_command() && pool.oldest_waiter.is_some());
        waiting.filter(will_fit).min_by_key(|pool| pool.oldest_waiter)
    }

    /// Whether another container of `command` fits beside the servers, and beside the tasks and workers that `stay`.
    fn fits_beside(&self, command: &PoolSummary, stay: impl Fn(&PoolSummary) -> bool) -> bool {
        let others = || self.pools.iter().filter(|pool| pool.class.is_command() && pool.containers > 0 && stay(pool));
        let used: u64 = others().map(PoolSummary::open_ended_bytes).sum();
        let largest_server = others().map(|pool| pool.server_bytes).fold(command.server_bytes, u64::max);
        // Otherwise a small node could run no task at all, and workers could keep every release from running.
        let is_only_task = command.class == WorkClass::Task && others().all(|pool| pool.class == WorkClass::Worker);
        let reserve = match (is_only_task, used) {
            (true, 0) => 0,
            (true, _) => largest_server,
            (false, _) => server_reserve(self.memory_limit, largest_server),
        };
        used + command.bytes() + reserve.max(self.serving_bytes()) <= self.memory_limit
    }

    /// The memory with which streams stay open, and every app with traffic keeps a server.
    fn serving_bytes(&self) -> u64 {
        let (mut resident, mut resume) = (0, self.evicted_server_bytes);
        for pool in self.pools.iter().filter(|pool| pool.class == WorkClass::Server) {
            let streams = pool.open_ended_bytes();
            resident += streams.max(pool.server.resident_bytes);
            if streams == 0 {
                resume = pool.server.resume_bytes.max(resume);
            }
        }
        resident + resume
    }
}

/// Only a namespace's own workers stop for its tasks.
fn stops_for(worker: &PoolSummary, task: &PoolSummary) -> bool {
    (worker.class, task.class) == (WorkClass::Worker, WorkClass::Task)
        && worker.need.key.namespace == task.need.key.namespace
}

//! The admission policy: what keeps a waiter from running, as pure functions of a [`Survey`] of the node.
//!
//! | rule | module |
//! | --- | --- |
//! | An action stays within its `instances` | this one |
//! | Tasks, workers and batches leave room for servers | `budget` |
//! | Parents leave room for their children | `parents` |
//! | A call that computes needs a free core | `cpu` |
//! | A waiter that lacks memory delays only the work that would delay it | `backfill` |
//! | The actions of a namespace take turns | `turns` |
//!
//! A waiter that one of the first four rules holds keeps its queue position, and reserves no memory.

mod backfill;
mod budget;
mod cpu;
mod parents;
mod survey;
mod turns;

use std::time::Duration;

pub(super) use budget::EvictedServers;
pub use budget::{server_reserve, worker_uptime_after};
pub(super) use survey::{PoolSummary, Survey};

use super::action::Action;
use crate::{PoolKey, need::WorkClass};

/// What a waiter waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitCause {
    Memory,
    Cpu,
    /// The action has this node's share of its `instances`.
    Instances,
    /// The remaining memory is reserved for servers, or for an earlier task or worker.
    ServerReserve,
    /// The remaining memory is reserved for the calls that running activations make.
    ChildReserve,
    /// The waiter is a child, and waiting parents hold the memory or the instances that it needs.
    Deadlock,
}

/// The next waiter of a pool.
#[derive(Debug)]
pub(super) struct Candidate {
    pub pool: PoolSummary,
    pub depth: u8,
    pub waited: Duration,
}

impl Survey {
    /// The rule that holds `candidate` even if it has memory.
    pub fn hold(&self, candidate: &Candidate) -> Option<WaitCause> {
        let pool = &candidate.pool;
        if pool.has_free_slot {
            None
        } else if self.is_at_cap(pool) {
            Some(WaitCause::Instances)
        } else if !self.leaves_room_for_servers(candidate) {
            Some(WaitCause::ServerReserve)
        } else if pool.may_call && !self.leaves_room_for_children(candidate) {
            Some(WaitCause::ChildReserve)
        } else if pool.needs_cpu_permit && !self.has_cpu_for(pool) {
            Some(WaitCause::Cpu)
        } else {
            None
        }
    }

    /// Whether `worker` must stop, because a task or a child of its namespace could otherwise never start.
    pub fn is_worker_in_the_way(&self, worker: &PoolKey) -> bool {
        self.is_task_blocked_by(worker) || self.is_deadlocked_by_workers(&worker.namespace)
    }

    fn is_at_cap(&self, pool: &PoolSummary) -> bool {
        let in_use = || self.sharing_cap_with(pool).map(|other| other.containers).sum::<usize>();
        pool.max_containers.is_some_and(|cap| in_use() >= cap)
    }

    /// All versions of a function share its cap. Each version of an app has its own, because the next one starts while the
    /// previous one serves.
    fn sharing_cap_with<'a>(&'a self, pool: &'a PoolSummary) -> impl Iterator<Item = &'a PoolSummary> {
        self.pools.iter().filter(move |other| match pool.class {
            WorkClass::Function => other.need.key.action == pool.need.key.action,
            _ => other.id == pool.id,
        })
    }
}

impl<C, W> Action<C, W> {
    /// Whether [`Survey::hold`] can hold one of its waiters. Most actions thus need no survey.
    pub fn can_be_held(&self) -> bool {
        self.needs_admission() || self.may_call || self.is_batch() || self.cpu.has_costly_start()
    }

    /// Whether even its warm calls must pass admission.
    pub fn needs_admission(&self) -> bool {
        self.max_containers.is_some() || self.class.is_command() || self.cpu.needs_permit()
    }
}

//! Reports the memory that each pool is charged.

use std::sync::Arc;

use super::{PoolState, action::Action};
use crate::report::{MemoryReport, PoolMemory};

impl<C, W, E> PoolState<C, W, E> {
    pub(crate) fn memory_report(&self) -> MemoryReport {
        MemoryReport {
            total: self.node.memory.limit(),
            used: self.node.memory.occupied(),
            pools: self.actions.iter().map(|(_, pool)| charges(&pool.lock())).collect(),
        }
    }
}

fn charges<C, W>(action: &Action<C, W>) -> PoolMemory {
    let starting = action.creating + action.warm_ups.claimed() + action.warm_ups.unclaimed();
    let oldest = action.waiters.iter().skip(action.admitted).map(|waiter| waiter.since).min();
    PoolMemory {
        need: Arc::clone(&action.need),
        busy: action.used() as u64 * action.bytes(),
        starting: starting as u64 * action.bytes(),
        idle: action.unused().map(|idle| idle.held.bytes).sum(),
        is_always_on: action.is_always_on,
        wait: oldest.zip(action.wait_cause()),
    }
}

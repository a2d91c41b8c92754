//! A snapshot of the pools for `whisp status`, placement and tests.

use std::{sync::Arc, time::Instant};

pub use whisp_admin_api::{ActionReport, PoolReport, PrewarmReport};

use crate::{Need, Pools, pool_state::WaitCause};

/// What the pools are charged, and which of them wait for memory. Sizes are in bytes.
#[doc(hidden)]
#[derive(Debug)]
pub struct MemoryReport {
    pub total: u64,
    /// Includes the containers that no pool is charged for: prewarmed ones, and those that pause or stop.
    pub used: u64,
    pub pools: Vec<PoolMemory>,
}

#[doc(hidden)]
#[derive(Debug)]
pub struct PoolMemory {
    pub need: Arc<Need>,
    pub busy: u64,
    pub starting: u64,
    /// Idle and paused containers.
    pub idle: u64,
    pub is_always_on: bool,
    /// The arrival of the oldest waiter that is not admitted, and what the waiters wait for.
    pub wait: Option<(Instant, WaitCause)>,
}

impl Pools {
    /// Visits every action under the node-wide lock.
    #[doc(hidden)]
    pub fn memory_report(&self) -> MemoryReport {
        self.inner.state.lock().memory_report()
    }

    /// Why containers keep their scratch files in memory against the configuration. Cheap.
    #[doc(hidden)]
    pub fn scratch_problem(&self) -> Option<String> {
        self.inner.backend.scratch_problem()
    }

    /// False if nothing waits for admission. Cheap.
    #[doc(hidden)]
    pub fn has_queue(&self) -> bool {
        self.inner.counters.is_contended()
    }
}

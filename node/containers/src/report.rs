//! A snapshot of the pools for `whisp status`, placement and tests.

use std::{sync::Arc, time::Instant};

use serde::{Deserialize, Serialize};

use crate::{Need, Pools};

/// The pools of one node. Sizes in bytes unless the name says otherwise.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolReport {
    pub memory_total: u64,
    /// Held by everything that exists, idle or not, until it is destroyed.
    pub memory_used: u64,
    /// Part of `memory_used` that would be evicted for others.
    pub memory_idle: u64,
    /// Activations waiting for memory.
    pub run_buffer: usize,
    pub draining: bool,
    pub actions: Vec<ActionReport>,
    pub prewarmed: Vec<PrewarmReport>,
}

/// One action of one invoking namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActionReport {
    pub namespace: String,
    pub action: String,
    pub revision: u64,
    pub kind: String,
    pub memory_mb: u64,
    pub idle: usize,
    pub paused: usize,
    pub busy: usize,
    pub starting: usize,
    pub waiters: usize,
}

/// One kind of stem cell.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrewarmReport {
    pub kind: String,
    pub memory_mb: u64,
    pub wanted: usize,
    pub ready: usize,
    pub creating: usize,
}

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
    /// The arrival of the oldest waiter that lacks memory.
    pub waits_since: Option<Instant>,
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

    /// False if nothing waits for memory. Cheap.
    #[doc(hidden)]
    pub fn may_lack_memory(&self) -> bool {
        self.inner.counters.is_contended()
    }
}

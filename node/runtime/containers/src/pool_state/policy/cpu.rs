//! Shares the cores between the calls that compute.
//!
//! A call starts if the mean of three loads is below the number of cores: its action's, its namespace's and the node's. One
//! batch therefore fills the cores and no more, while another action or namespace still starts at once.
//!
//! Source: "Dynamic Queue Length Thresholds for Shared-Memory Packet Switches" (Choudhury and Hahne, 1998).

use std::collections::HashMap;

use protocol::EntityName;

use super::{PoolSummary, Survey};

/// A smaller part of a core does not count as free.
const MIN_FREE_CORES: f32 = 0.15;

#[derive(Debug)]
pub(super) struct CpuTotals {
    cores: f32,
    namespaces: HashMap<EntityName, f32>,
    node: f32,
}

impl CpuTotals {
    /// Each part is capped, so that no action or namespace can stop the others with many threads.
    pub fn of(pools: &[PoolSummary], cores: f32) -> Self {
        let mut namespaces: HashMap<EntityName, f32> = HashMap::new();
        for pool in pools.iter().filter(|pool| pool.cpu.for_others > 0.0) {
            *namespaces.entry(pool.need.key.namespace.clone()).or_default() += pool.cpu.for_others.min(cores);
        }
        let node = namespaces.values().map(|load| load.min(2.0 * cores)).sum();
        Self { cores, namespaces, node }
    }
}

impl Survey {
    pub(super) fn has_cpu_for(&self, pool: &PoolSummary) -> bool {
        let CpuTotals { cores, namespaces, node } = &self.cpu;
        let action = pool.cpu.own;
        let namespace = namespaces.get(&pool.need.key.namespace).map_or(action, |load| load.max(action));
        let mean = (action + namespace + node.max(namespace)) / 3.0;
        mean + MIN_FREE_CORES <= *cores
    }
}

//! Shares the cores between the calls that compute.
//!
//! A call starts if the mean of three loads is below the number of cores: its action's, its namespace's and the node's. One
//! batch therefore fills the cores and no more, while another action or namespace still starts at once.
//!
//! Source: "Dynamic Queue Length Thresholds for Shared-Memory Packet Switches" (Choudhury and Hahne, 1998).

use std::collections::HashMap;

use protocol::EntityName;

use super::{Limiter, Permit, PoolRequest, PoolUsage};
use crate::spec::WaitCause;

/// A smaller part of a core does not count as free, because a call that computes measures slightly below one core.
const MIN_FREE_CORES: f32 = 0.15;

pub(super) struct CpuLimiter {
    cores: f32,
    namespaces: HashMap<EntityName, f32>,
    node: f32,
}

impl CpuLimiter {
    /// Each part is capped, so that no action or namespace can stop the others with many threads.
    pub fn new(pools: &[PoolUsage], cores: Option<usize>) -> Self {
        let cores = cores.map_or(f32::INFINITY, |cores| cores as f32);
        let mut namespaces: HashMap<EntityName, f32> = HashMap::new();
        for pool in pools.iter().filter(|pool| pool.cpu.for_others > 0.0) {
            *namespaces.entry(pool.namespace().clone()).or_default() += pool.cpu.for_others.min(cores);
        }
        let node = namespaces.values().map(|load| load.min(2.0 * cores)).sum();
        Self { cores, namespaces, node }
    }
}

impl Limiter for CpuLimiter {
    fn check(&self, request: &PoolRequest) -> Result<Permit, WaitCause> {
        let action = request.pool.cpu.own;
        let namespace = self.namespaces.get(request.pool.namespace()).map_or(action, |load| load.max(action));
        let mean = (action + namespace + self.node.max(namespace)) / 3.0;
        if request.needs_core && mean + MIN_FREE_CORES > self.cores { Err(WaitCause::Cpu) } else { Ok(Permit) }
    }
}

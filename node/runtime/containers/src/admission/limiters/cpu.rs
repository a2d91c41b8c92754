//! Shares the cores between the calls that compute.
//!
//! A call starts if the mean of three loads is below the number of cores: its action's, its namespace's and the node's. One
//! batch therefore fills the cores and no more, while another action or namespace still starts at once.
//!
//! Calls cannot be interrupted, so long jobs could hold the cores for an hour. After [`MAX_SHORT_WAIT`], one call that may be
//! short therefore starts anyway, as long as the node's load stays within three times its cores.
//!
//! Source: "Dynamic Queue Length Thresholds for Shared-Memory Packet Switches" (Choudhury and Hahne, 1998).

use std::{collections::HashMap, time::Duration};

use protocol::EntityName;

use super::{Limiter, Permit, PoolRequest, PoolUsage};
use crate::spec::WaitCause;

/// A smaller part of a core does not count as free, because a call that computes measures slightly below one core.
const MIN_FREE_CORES: f32 = 0.15;
/// A call that may be short waits this long for a core. If it then runs for as long, it was not short.
pub(super) const MAX_SHORT_WAIT: Duration = Duration::from_secs(1);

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

    /// An action whose calls turn out to be long gains at most one call beyond the cores in this way.
    fn may_exceed_cores(&self, request: &PoolRequest) -> bool {
        let total: f32 = self.namespaces.values().sum();
        request.may_be_short
            && request.waited >= MAX_SHORT_WAIT
            && request.pool.cpu.own <= self.cores + MIN_FREE_CORES
            && total + 1.0 <= 3.0 * self.cores + MIN_FREE_CORES
    }
}

impl Limiter for CpuLimiter {
    fn check(&self, request: &PoolRequest) -> Result<Permit, WaitCause> {
        let action = request.pool.cpu.own;
        let namespace = self.namespaces.get(request.pool.namespace()).map_or(action, |load| load.max(action));
        let mean = (action + namespace + self.node.max(namespace)) / 3.0;
        let lacks_core = request.needs_core && mean + MIN_FREE_CORES > self.cores;
        if lacks_core && !self.may_exceed_cores(request) { Err(WaitCause::Cpu) } else { Ok(Permit) }
    }
}

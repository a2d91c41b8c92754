//! Snapshots of the pools. Each snapshot visits all pools.

use std::{sync::Arc, time::Instant};

use whisp_admin_api::{ActionReport, PoolReport, PrewarmReport};

use super::{Admission, Resources};
use crate::{
    held::Share,
    queue::{Claim, Container, Pool},
    spec::{PoolId, PoolSpec, WaitCause},
};

/// What the pools are charged, and which of them wait for admission. Sizes are in bytes.
#[derive(Debug)]
pub struct MemoryReport {
    pub total: u64,
    /// The memory in use. It includes the containers that no pool is charged for: prewarmed ones, and those that pause
    /// or stop.
    pub used: u64,
    pub pools: Vec<PoolMemory>,
}

#[derive(Debug)]
pub struct PoolMemory {
    pub spec: Arc<PoolSpec>,
    pub busy: u64,
    pub starting: u64,
    /// Idle and paused containers.
    pub idle: u64,
    pub is_always_on: bool,
    /// The arrival of the oldest work, and why the pool gets no container for it.
    pub wait: Option<(Instant, WaitCause)>,
}

impl<C: Share, W, E> Admission<C, W, E> {
    pub fn report(&self) -> PoolReport {
        let Resources { memory, cells, .. } = &self.node;
        let prewarmed = cells.counts().map(|(config, wanted, ready, creating)| PrewarmReport {
            kind: config.kind.clone(),
            memory_mb: config.memory.as_mib(),
            wanted,
            ready,
            creating,
        });
        let held =
            self.collect(|pool| pool.cause().map(|_| pool.waiters().saturating_sub(pool.pending_slots()).max(1)));
        PoolReport {
            memory_total: memory.limit(),
            memory_used: memory.used(),
            memory_idle: memory.evictable().min(memory.used()),
            run_buffer: held.into_iter().sum(),
            draining: !self.is_open(),
            actions: self.collect(|pool| Some(pool.report())),
            prewarmed: prewarmed.collect(),
        }
    }

    pub(crate) fn memory_report(&self) -> MemoryReport {
        let memory = &self.node.memory;
        MemoryReport { total: memory.limit(), used: memory.used(), pools: self.collect(|pool| Some(charges(pool))) }
    }

    pub(crate) fn pool_specs(&self) -> Vec<std::sync::Arc<crate::spec::PoolSpec>> {
        self.collect(|pool| Some(pool.spec.clone()))
    }

    /// The pools of apps, including those of their tasks and workers.
    pub(crate) fn app_pools(&self) -> Vec<(PoolId, ActionReport)> {
        self.collect(|pool| pool.workload().is_app().then(|| (pool.spec.id.clone(), pool.report())))
    }

    pub(super) fn collect<T>(&self, read: impl Fn(&Pool<C, W>) -> Option<T>) -> Vec<T> {
        self.pools.values().filter_map(|pool| read(&pool.lock())).collect()
    }
}

fn charges<C, W>(pool: &Pool<C, W>) -> PoolMemory {
    let is_starting = |container: &Container<C>| match container {
        Container::WarmUp(warm_up) => warm_up.claim != Claim::Evicted,
        _ => matches!(container, Container::Creating),
    };
    PoolMemory {
        spec: Arc::clone(&pool.spec),
        busy: pool.containers.busy() as u64 * pool.bytes(),
        starting: pool.containers.count(is_starting) as u64 * pool.bytes(),
        idle: pool.unused().map(|idle| idle.held.bytes).sum(),
        is_always_on: pool.is_always_on,
        wait: pool.oldest_entry().map(|(since, _)| since).zip(pool.cause()),
    }
}

//! Keeps an action within this node's share of its `instances`.
//!
//! All versions and invoking namespaces of a function share its cap. Each version of an app has its own, because the next
//! one starts while the previous one serves.

use std::sync::Arc;

use super::{Limiter, Permit, PoolRequest, PoolUsage};
use crate::{
    spec::{PoolSpec, WaitCause},
    workload::Workload,
};

pub(super) struct InstanceLimiter(Vec<Instances>);

struct Instances {
    spec: Arc<PoolSpec>,
    in_use: usize,
    /// Those of them that wait for a call that they have made.
    waiting: usize,
}

impl InstanceLimiter {
    pub fn new(pools: &[PoolUsage]) -> Self {
        let instances = pools.iter().filter(|pool| pool.containers() > 0).map(|pool| Instances {
            spec: Arc::clone(&pool.spec),
            in_use: pool.containers(),
            waiting: pool.parents.as_ref().map_or(0, |parents| parents.waiting),
        });
        Self(instances.collect())
    }

    pub fn is_at_cap(&self, pool: &PoolUsage) -> bool {
        pool.max_containers.is_some_and(|cap| self.sharing_cap(pool).map(|other| other.in_use).sum::<usize>() >= cap)
    }

    pub fn are_all_waiting_parents(&self, pool: &PoolUsage) -> bool {
        self.sharing_cap(pool).all(|other| other.waiting == other.in_use)
    }

    fn sharing_cap<'a>(&'a self, pool: &'a PoolUsage) -> impl Iterator<Item = &'a Instances> {
        let id = &pool.spec.id;
        self.0.iter().filter(move |other| match id.workload {
            Workload::Function => other.spec.id.action == id.action,
            _ => other.spec.id == *id,
        })
    }
}

impl Limiter for InstanceLimiter {
    fn check(&self, request: &PoolRequest) -> Result<Permit, WaitCause> {
        if self.is_at_cap(&request.pool) { Err(WaitCause::Instances) } else { Ok(Permit) }
    }
}

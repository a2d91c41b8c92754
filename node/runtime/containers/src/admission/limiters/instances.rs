//! Keeps an action within this node's share of its `instances`.
//!
//! All versions and invoking namespaces of a function share its cap. Each version of an app has its own, because the next
//! one starts while the previous one serves.
//!
//! A container that serves concurrent calls is never free while its pool has a backlog. It therefore takes no more calls while
//! the function exceeds its cap, or if its turn is over and another pool of the function has no container because of the cap.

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
    /// The containers in use that wait for a call that they have made.
    waiting_parents: usize,
}

impl InstanceLimiter {
    pub fn new(pools: &[PoolUsage]) -> Self {
        let instances = pools.iter().filter(|pool| pool.containers() > 0 || pool.is_capped).map(|pool| Instances {
            spec: Arc::clone(&pool.spec),
            in_use: pool.containers(),
            waiting_parents: pool.parents.as_ref().map_or(0, |parents| parents.waiting_parents),
        });
        Self(instances.collect())
    }

    pub fn is_at_cap(&self, pool: &PoolUsage) -> bool {
        pool.max_containers.is_some_and(|cap| self.in_use(pool) >= cap)
    }

    fn must_vacate(&self, PoolRequest { pool, is_in_turn, depth, .. }: &PoolRequest) -> bool {
        let is_awaited = self.is_at_cap(pool) && self.sharing_cap(pool).any(|other| other.in_use == 0);
        let is_exceeded = pool.max_containers.is_some_and(|cap| self.in_use(pool) > cap);
        // The container may be running the parent of a child, and then is free only after the child has run.
        *depth == 0 && (is_exceeded || is_awaited && !is_in_turn)
    }

    fn in_use(&self, pool: &PoolUsage) -> usize {
        self.sharing_cap(pool).map(|other| other.in_use).sum()
    }

    pub fn are_all_waiting_parents(&self, pool: &PoolUsage) -> bool {
        self.sharing_cap(pool).all(|other| other.waiting_parents == other.in_use)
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
        let is_held = if request.joins_container { self.must_vacate(request) } else { self.is_at_cap(&request.pool) };
        if is_held { Err(WaitCause::Instances) } else { Ok(Permit) }
    }
}

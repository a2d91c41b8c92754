//! Selects the pool that runs some work.

use protocol::call::ActionCall;
use whisp_containers::{Lease, PoolId, PoolSpec};
use whisp_entities::resolved::ResolvedAction;

use super::Context;
use crate::job;

impl Context {
    pub fn pool_id(&self, work: &ActionCall, action: &ResolvedAction) -> PoolId {
        job::pool_id(&self.generations, work, action)
    }

    pub fn pool_spec(&self, work: &ActionCall, action: &ResolvedAction) -> PoolSpec {
        job::pool_spec(&self.pools, &self.generations, work, action)
    }

    /// The pool of `lease`, which was requested for `work`. The namespace's generation may have changed since.
    pub fn pool_of(&self, lease: &Lease, work: &ActionCall, action: &ResolvedAction) -> PoolId {
        let current = self.pool_id(work, action);
        PoolId { generation: lease.generation().unwrap_or(current.generation), ..current }
    }
}

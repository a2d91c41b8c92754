//! Selects the pool that runs some work.

use protocol::{ActivationId, call::ActionCall};
use whisp_base::clock;
use whisp_containers::{Lease, PoolId, PoolSpec, min_warm};
use whisp_entities::{check_action_limits, resolved::ResolvedAction};

use super::Context;
use crate::{api_key, job};

impl Context {
    /// A stand-in for an activation of `action` by its own namespace. `None` if that namespace cannot run it.
    pub fn warm_up_work(&self, action: &ResolvedAction) -> Option<ActionCall> {
        let owner = self.keys.owner(&action.action.path.namespace).ok()??;
        let call = action.call(ActivationId::new(clock::unix_ms()), (&*owner).into(), min_warm::ANNOTATION.into());
        let init_env = api_key::variables(&self.keys, &owner, action);
        let work = ActionCall { binding: None, init_env, ..call };
        let limits = self.entities.limits_in_effect(&work.namespace);
        check_action_limits(&action.action, &limits).ok().map(|()| work)
    }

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

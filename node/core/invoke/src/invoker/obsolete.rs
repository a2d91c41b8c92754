//! Finds the pools that no ordinary call, request or map will use again. Their containers hold old code, secrets,
//! connections and locks.

use std::time::Duration;

use protocol::{
    call::{ActionCall, Version},
    hold::HoldKey,
};
use whisp_base::{
    background::{Controller, PassError, loops::OBSOLETE_CONTAINERS},
    task::boxed,
};
use whisp_containers::{PoolSpec, Workload};
use whisp_entities::{EntityError, holds::VersionHolds, versions::Selector};

use super::Invoker;
use crate::context::AffectedPools;

/// Lets requests that were routed before a change reach their containers, and batches changes.
const DELAY: Duration = Duration::from_millis(250);

/// Checks a pool after each change that concerns it, and after each of its cold starts.
pub struct ObsoleteContainers(Invoker);

impl Controller for ObsoleteContainers {
    type Key = AffectedPools;

    const MAX_IN_FLIGHT: usize = 4;

    async fn full_pass(&self) -> Result<Vec<AffectedPools>, PassError> {
        Ok(vec![AffectedPools::All])
    }

    async fn reconcile(&self, changes: &[AffectedPools]) -> Result<(), PassError> {
        tokio::time::sleep(DELAY).await;
        let (pools, mut outcome) = (&self.0.0.context.pools, Ok(()));
        for pool in pools.specs().iter().filter(|pool| changes.iter().any(|change| change.includes(pool))) {
            match OBSOLETE_CONTAINERS.isolate(&pool.id.action, self.is_obsolete(pool)).await {
                Some(Ok(is_obsolete)) => pools.set_obsolete(&pool.id, is_obsolete),
                Some(Err(error)) => outcome = Err(error.into()),
                None => {}
            }
        }
        outcome
    }
}

impl ObsoleteContainers {
    /// Returns when the node stops.
    #[boxed]
    pub async fn run(invoker: Invoker) {
        let controller = ObsoleteContainers(invoker);
        let context = &controller.0.0.context;
        let control = || OBSOLETE_CONTAINERS.control(&controller, &context.affected_pools);
        context.stopping.run_until_cancelled(OBSOLETE_CONTAINERS.supervise(control)).await;
    }

    async fn is_obsolete(&self, pool: &PoolSpec) -> Result<bool, EntityError> {
        match pool.id.workload {
            // Each of their containers ends with its command.
            Workload::Task | Workload::Worker => Ok(false),
            Workload::Server => Ok(self.0.0.apps.is_replaced(&pool.id).await),
            Workload::Function => match self.is_current(pool).await {
                Err(EntityError::Refused(..)) => Ok(true),
                is_current => Ok(!is_current?),
            },
        }
    }

    async fn is_current(&self, pool: &PoolSpec) -> Result<bool, EntityError> {
        let (context, id) = (&self.0.0.context, &pool.id);
        let holds = VersionHolds::new(context.entities.clone());
        let is_held = !holds.list_of_maps(HoldKey::prefix(&id.action, id.revision)).await?.is_empty();
        let pin = is_held.then_some(Selector::Revision(id.revision));
        let action = context.entities.resolve_version(&id.action.path.namespace, &id.action, pin).await?;
        let Some(work) = context.warm_up_work(&action) else { return Ok(false) };
        // The revision selects a side of a canary, and the namespace must still exist and have access.
        let version = if is_held { Version::Pinned(id.revision) } else { Version::Routed(id.revision) };
        if matches!(context.keys.owner(&id.namespace), Ok(None)) {
            return Ok(false);
        }
        let direct = ActionCall { version, namespace: id.namespace.clone(), binding: None, ..work };
        // Direct calls share the pool of a binding that has no init parameters, and keep it after the binding's deletion.
        let bound = pool.binding.clone().map(|binding| ActionCall { binding: Some(binding), ..direct.clone() });
        for work in bound.into_iter().chain([direct]) {
            match context.entities.action_for(&work).await {
                Ok(Some(action)) if context.pool_id(&work, &action) == *id => return Ok(true),
                Ok(_) | Err(EntityError::Refused(..)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }
}

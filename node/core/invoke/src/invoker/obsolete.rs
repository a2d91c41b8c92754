//! Finds the idle containers that no ordinary call and no map will use again. They hold old code, secrets and tokens.

use std::time::Duration;

use protocol::{FullyQualifiedName, command::AcceptedWork, hold::HoldKey};
use whisp_base::{
    background::{Controller, PassError, loops::OBSOLETE_CONTAINERS},
    task::boxed,
};
use whisp_containers::PoolId;
use whisp_entities::{holds::VersionHolds, versions::Selector};

use super::Invoker;
use crate::job::pool_id;

/// Batches changes, and lets brief calls of the old version end.
const DELAY: Duration = Duration::from_millis(100);
const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// Marks an action's old containers as obsolete when it is updated or deleted, and removes them later.
pub struct ObsoleteContainers {
    invoker: Invoker,
    /// How long an obsolete container stays unused before it is removed.
    age: Duration,
}

impl Controller for ObsoleteContainers {
    type Key = FullyQualifiedName;

    const MAX_IN_FLIGHT: usize = 4;

    /// Also covers changed secrets, ended maps, and containers that were busy during an update.
    async fn full_pass(&self) -> Result<Vec<FullyQualifiedName>, PassError> {
        let pools = &self.invoker.0.context.pools;
        for key in pools.unused_for(self.full_pass_interval()) {
            if OBSOLETE_CONTAINERS.isolate(&key.action, self.is_current(&key)).await == Some(false) {
                pools.mark_obsolete(&key);
                pools.remove_unused(&key, self.age);
            }
        }
        Ok(Vec::new())
    }

    async fn reconcile(&self, names: &[FullyQualifiedName]) -> Result<(), PassError> {
        tokio::time::sleep(DELAY).await;
        let pools = &self.invoker.0.context.pools;
        for key in pools.ids() {
            if names.binary_search(&key.action).is_ok() && !self.is_current(&key).await {
                pools.mark_obsolete(&key);
            }
        }
        Ok(())
    }

    fn full_pass_interval(&self) -> Duration {
        (self.age / 10).min(MAX_INTERVAL)
    }
}

impl ObsoleteContainers {
    /// Never returns.
    #[boxed]
    pub async fn run(invoker: Invoker, age: Duration) {
        let changed = invoker.0.context.groups.changed_entities();
        let controller = ObsoleteContainers { invoker, age };
        OBSOLETE_CONTAINERS.supervise(|| OBSOLETE_CONTAINERS.control(&controller, &changed)).await;
    }

    /// False for the containers of a binding with its own init parameters, because `key` does not name the binding.
    async fn is_current(&self, key: &PoolId) -> bool {
        let context = &self.invoker.0.context;
        let holds = VersionHolds::new(context.entities.clone());
        let is_held = holds.list(HoldKey::prefix(&key.action, key.revision)).await.is_ok_and(|all| !all.is_empty());
        let pin = is_held.then_some(Selector::Revision(key.revision));
        let owner = &key.action.path.namespace;
        let Ok(action) = context.entities.resolve_version(owner, &key.action, pin).await else { return false };
        let Some(work) = self.invoker.warm_up_work(&action) else { return false };
        // The revision selects a side of a canary, and the namespace must still exist and have access.
        let revision = if is_held { key.revision.pinned() } else { key.revision };
        let work = AcceptedWork { revision, namespace: key.namespace.clone(), ..work };
        context.keys.owner(&key.namespace).is_ok_and(|owner| owner.is_some())
            && context.entities.action_for(&work).await.is_ok_and(|it| it.is_some_and(|it| pool_id(&work, &it) == *key))
    }
}

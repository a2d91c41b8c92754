//! Removes idle containers that no ordinary call will use again. They hold old code, secrets and tokens.

use std::time::Duration;

use protocol::command::AcceptedWork;
use whisp_base::task::boxed;
use whisp_containers::PoolKey;

use super::Invoker;
use crate::job::pool_key;

impl Invoker {
    /// Removes the containers that have been unused for `age`, except those of an action's current version. Never returns.
    #[doc(hidden)]
    #[boxed]
    pub async fn remove_obsolete_containers(self, age: Duration) {
        let pools = &self.0.context.pools;
        loop {
            tokio::time::sleep(age / 10).await;
            for key in pools.unused_for(age) {
                if !self.is_current(&key).await {
                    pools.remove_unused(&key, age);
                }
            }
        }
    }

    /// False for the containers of a binding with its own init parameters, because `key` does not name the binding.
    async fn is_current(&self, key: &PoolKey) -> bool {
        let context = &self.0.context;
        let Ok(Some(action)) = context.entities.action(&key.action, None).await else { return false };
        let Some(work) = self.warm_up_work(&action) else { return false };
        // The revision selects a side of a canary, and the namespace must still exist and have access.
        let work = AcceptedWork { revision: key.revision, namespace: key.namespace.clone(), ..work };
        context.keys.owner(&key.namespace).is_ok_and(|owner| owner.is_some())
            && context
                .entities
                .action_for(&work)
                .await
                .is_ok_and(|it| it.is_some_and(|it| pool_key(&work, &it) == *key))
    }
}

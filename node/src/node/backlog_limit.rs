//! Finds the limit on a namespace's unfinished work, of which its due delayed calls get a share.

use std::sync::{Arc, OnceLock};

use protocol::EntityName;
use whisp_base::live::LiveSetting;
use whisp_cluster::sessions::recovery::BacklogLimit;
use whisp_entities::Entities;

/// The lower of `backlog` and the namespace's `concurrentInvocations`. A starting node wakes no call until it has `entities`.
pub(super) fn of(backlog: LiveSetting<u32>, entities: Arc<OnceLock<Entities>>) -> BacklogLimit {
    Arc::new(move |namespace: EntityName| {
        let (backlog, entities): (u32, Option<Entities>) = (*backlog, entities.get().cloned());
        Box::pin(async move {
            let Some(entities) = entities else { return 0 };
            // As for other calls, a limit that cannot be read is not enforced. The start of the call reports the error.
            let rates = entities.rates(&namespace).await.unwrap_or_default();
            rates.concurrent_invocations.map_or(backlog, |limit| limit.min(backlog))
        })
    })
}

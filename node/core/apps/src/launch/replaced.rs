//! Decides whether requests can still reach the servers of a pool.

use std::{iter, time::Duration};

use protocol::ErrorCode;
use whisp_containers::PoolId;
use whisp_entities::EntityError;

use whisp_invoke::{api_key, context::Context};

/// How often a starting server checks its app. Each check reads only this node's replica.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Whether the servers of `key` belong to neither the newest nor the stable version of their app, as it would start now.
/// False if the store cannot tell.
pub(crate) async fn is_replaced(context: &Context, key: &PoolId) -> bool {
    let owner = match context.keys.owner(&key.namespace) {
        Ok(Some(owner)) => owner,
        Ok(None) => return true,
        Err(_) => return false,
    };
    if key.generation != context.generations.current(&key.namespace).number {
        return true;
    }
    let newest = match context.entities.action(&key.action, None).await {
        Ok(Some(newest)) => newest,
        // After a conflict, the name is that of another type of entity.
        Ok(None) | Err(EntityError::Refused(ErrorCode::Conflict, _)) => return true,
        Err(_) => return false,
    };
    let mut versions = iter::once(&newest).chain(newest.stable_version());
    let Some(version) = versions.find(|version| version.revision == key.revision) else { return true };
    api_key::pool_environment(version, &api_key::variables(&context.keys, &owner, version)) != key.environment
}

/// Returns when no request can need a server of `key` that is still starting: its app is gone, or its rollout was undone.
/// A version that was merely replaced may have requests waiting.
pub(crate) async fn abandoned(context: &Context, key: &PoolId) {
    let mut is_candidate = false;
    loop {
        if matches!(context.keys.owner(&key.namespace), Ok(None)) {
            return;
        }
        match context.entities.action(&key.action, None).await {
            Ok(None) => return,
            Ok(Some(newest)) if newest.revision == key.revision => is_candidate = newest.is_in_rollout(),
            Ok(Some(newest)) => match newest.serving().map(|serving| serving.revision) {
                Some(serving) if serving == key.revision => is_candidate = false,
                Some(serving) if serving.0 > key.revision.0 && !is_candidate => {}
                _ => return,
            },
            Err(_) => {}
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

//! Stops the servers that no new request will reach. A paused one would keep its connections and database locks.

use std::{iter, sync::Arc, time::Duration};

use protocol::{ErrorCode, command::MetaKey};
use raft_store::MetaChange;
use tokio::sync::Notify;
use whisp_base::task;
use whisp_containers::PoolKey;
use whisp_entities::EntityError;

use super::{Apps, api_key};
use crate::context::Context;

/// Lets requests that were routed before a change reach their containers, and batches changes.
const DELAY: Duration = Duration::from_millis(250);

impl Apps {
    /// Checks this node's servers after each change of the stored entities, secrets and users.
    pub(super) fn stop_replaced_servers(&self) {
        let context = Arc::clone(&self.0.context);
        let changed = Arc::new(Notify::new());
        let observer = Arc::clone(&changed);
        context.groups.observe_meta(move |changes| {
            if changes.iter().any(may_replace) {
                observer.notify_one();
            }
        });
        task::spawn_on(&self.0.context.background, async move {
            while context.stopping.run_until_cancelled(changed.notified()).await.is_some() {
                tokio::time::sleep(DELAY).await;
                for (key, _) in context.pools.app_containers() {
                    if !key.is_for_commands() {
                        context.pools.set_obsolete(&key, is_replaced(&context, &key).await);
                    }
                }
            }
        });
    }
}

fn may_replace(change: &MetaChange) -> bool {
    match change {
        MetaChange::Put { key, .. } | MetaChange::Deleted(key) => !matches!(key, MetaKey::EnforcedRates(_)),
        MetaChange::Reset => true,
        MetaChange::SessionOpened(_) | MetaChange::SessionExpired(_) => false,
    }
}

/// Whether the servers of `key` belong to neither the newest nor the stable version of their app, as it would start now.
/// False if the store cannot tell.
pub(super) async fn is_replaced(context: &Context, key: &PoolKey) -> bool {
    let owner = match context.keys.owner(&key.namespace) {
        Ok(Some(owner)) => owner,
        Ok(None) => return true,
        Err(_) => return false,
    };
    let newest = match context.entities.action(&key.action, None).await {
        Ok(Some(newest)) => newest,
        // After a conflict, the name is that of another type of entity.
        Ok(None) | Err(EntityError::Refused(ErrorCode::Conflict, _)) => return true,
        Err(_) => return false,
    };
    let mut versions = iter::once(&newest).chain(newest.stable_version());
    let Some(version) = versions.find(|version| version.revision.unpinned() == key.revision) else { return true };
    api_key::pool_environment(version, &api_key::variables(&context.keys, &owner, version)) != key.environment
}

/// Returns when no request can need a server of `key` that is still starting: its app is gone, or its rollout was undone.
/// A version that was merely replaced may have requests waiting.
pub(super) async fn abandoned(context: &Context, key: &PoolKey) {
    let mut is_candidate = false;
    loop {
        if matches!(context.keys.owner(&key.namespace), Ok(None)) {
            return;
        }
        match context.entities.action(&key.action, None).await {
            Ok(None) => return,
            Ok(Some(newest)) if newest.revision == key.revision => is_candidate = newest.is_in_rollout(),
            Ok(Some(newest)) => match newest.serving().map(|serving| serving.revision.unpinned()) {
                Some(serving) if serving == key.revision => is_candidate = false,
                Some(serving) if serving.0 > key.revision.0 && !is_candidate => {}
                _ => return,
            },
            Err(_) => {}
        }
        tokio::time::sleep(DELAY).await;
    }
}

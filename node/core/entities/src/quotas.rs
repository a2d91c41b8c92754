//! Quotas: how many entities a namespace may have, and how many bytes they may take. There is none by default.
//!
//! This file stores them. `measure` and `tally` say what a namespace uses, `used_bytes` caches that, and `enforce` refuses writes.
//! `workers` adds a quota for the memory of workers.

mod enforce;
mod measure;
mod tally;
mod used_bytes;
mod workers;

use protocol::{EntityName, FullyQualifiedName, Revision, codec, document::Document, messages};
use raft_store::StoreError;
use whisp_admin_api::{Quota, Used, WorkerMemory};
use whisp_base::task;
use whisp_cluster::raft::{Groups, PROPOSE_TIMEOUT};

pub use self::workers::WorkerQuota;
pub(crate) use self::{
    enforce::WriteLocks,
    measure::version_keys,
    tally::{Footprint, Tally},
    used_bytes::UsedBytesCache,
};
use crate::{Entities, EntityError, Source};

/// Maximum attempts of a conflicting change of a quota.
const ATTEMPTS: usize = 8;

/// The quota of `namespace`, and what it uses.
pub async fn get(groups: &Groups, namespace: &EntityName) -> Result<(Quota, Used), EntityError> {
    groups.up_to_date(PROPOSE_TIMEOUT).await?;
    let (meta, namespace) = (groups.store().meta(), namespace.clone());
    blocking(move || {
        let quota = read(&meta, &namespace)?.map(|(_, quota)| quota).unwrap_or_default();
        let used = Used { entities: measure::entities(&meta, &namespace)?, bytes: measure::bytes(&meta, &namespace)? };
        Ok((quota, used))
    })
    .await
}

pub(crate) fn limits_bytes(source: &impl Source, namespace: &EntityName) -> Result<bool, EntityError> {
    Ok(read(source, namespace)?.is_some_and(|(_, quota)| quota.bytes.is_some()))
}

/// The bytes that `namespace` may still add, if it has such a quota. Blocks on the store.
pub(crate) fn free_bytes(entities: &Entities, namespace: &EntityName) -> Result<Option<u64>, EntityError> {
    let meta = &entities.0.meta;
    let Some(limit) = read(meta, namespace)?.and_then(|(_, quota)| quota.bytes) else { return Ok(None) };
    Ok(Some(limit.saturating_sub(entities.0.caches.used_bytes.get(meta, namespace)?)))
}

/// What the versions of `action` can share with the rest of its namespace. Blocks on the store.
pub(crate) fn shared_with(entities: &Entities, action: &FullyQualifiedName) -> Result<Vec<Footprint>, EntityError> {
    let mut sharing = entities.0.caches.used_bytes.sharing(&entities.0.meta, &action.path.namespace)?;
    sharing.retain(|key, _| measure::entity_of(key).as_ref() != Some(action));
    Ok(sharing.into_values().collect())
}

/// Sets the parts that `update` names and keeps the others. The namespace need not exist yet, and may use more already.
pub async fn set(groups: &Groups, namespace: &EntityName, update: Quota) -> Result<(), EntityError> {
    for _ in 0..ATTEMPTS {
        groups.up_to_date(PROPOSE_TIMEOUT).await?;
        let (meta, owned) = (groups.store().meta(), namespace.clone());
        let (revision, old) = blocking(move || read(&meta, &owned)).await?.unzip();
        let old = old.unwrap_or_default();
        let new = Quota { entities: update.entities.or(old.entities), bytes: update.bytes.or(old.bytes) };
        let key = namespace.as_str();
        if groups.write_if(vec![Quota::unchanged(key, revision)], vec![new.put(key)]).await?.is_some() {
            return Ok(());
        }
    }
    Err(EntityError::conflict(messages::CONCURRENT_MODIFICATION))
}

/// The quota for the workers of `namespace`, and what they use, as applied on this node.
pub async fn worker_memory(groups: &Groups, namespace: &EntityName) -> Result<WorkerMemory, EntityError> {
    let (meta, namespace) = (groups.store().meta(), namespace.clone());
    blocking(move || {
        Ok(WorkerMemory { quota: workers::quota(&meta, &namespace)?, used: workers::used(&meta, &namespace)? })
    })
    .await
}

pub async fn set_worker_memory(groups: &Groups, namespace: &EntityName, bytes: u64) -> Result<(), EntityError> {
    groups.up_to_date(PROPOSE_TIMEOUT).await?;
    groups.write_if(Vec::new(), vec![WorkerQuota(bytes).put(&WorkerQuota::key(namespace))]).await?;
    Ok(())
}

/// Also succeeds if there is none.
pub async fn delete(groups: &Groups, namespace: &EntityName) -> Result<(), EntityError> {
    groups.up_to_date(PROPOSE_TIMEOUT).await?;
    let mut ops = vec![Quota::delete(namespace.as_str())];
    let of_workers = worker_memory(groups, namespace).await?.quota;
    ops.extend(of_workers.map(|_| WorkerQuota::delete(&WorkerQuota::key(namespace))));
    groups.write_if(Vec::new(), ops).await?;
    Ok(())
}

fn read(source: &impl Source, namespace: &EntityName) -> Result<Option<(Revision, Quota)>, EntityError> {
    let Some(stored) = source.stored(&Quota::meta_key(namespace.as_str()))? else { return Ok(None) };
    let corrupted = |error| EntityError::Corrupted(format!("quota of {namespace}: {error}"));
    Ok(Some((stored.revision, codec::decode(&stored.value).map_err(corrupted)?)))
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, EntityError> + Send + 'static,
) -> Result<T, EntityError> {
    task::blocking(work).await.map_err(|error| StoreError::Failed(format!("read task failed: {error}")))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_bytes_are_frozen() {
        let quota = Quota { entities: Some(2), bytes: None };
        assert_eq!(hex::encode(codec::encode(&quota)), "0101020000000000000000");
        assert_eq!(hex::encode(codec::encode(&WorkerQuota(2))), "010200000000000000");
    }
}

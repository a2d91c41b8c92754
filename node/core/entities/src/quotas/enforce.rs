//! Refuses writes that would take a namespace beyond its quota.
//!
//! A node checks and commits one write of such a namespace at a time. Simultaneous writes through several nodes can
//! therefore exceed a quota by one write for each further node.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use protocol::{
    EntityName, ErrorCode, FullyQualifiedName,
    command::{MetaKey, MetaOp, MetaTxn},
    document::Table,
    messages,
};
use tokio::sync::OwnedMutexGuard;
use whisp_admin_api::Quota;

use super::{Footprint, Tally, measure, read, workers};
use crate::{
    CachedSource, Entities, EntityError, Source,
    transactions::lost_race,
    uploads,
    versions::default_history::{ExpendableVersions, keeps_expendable_versions},
};

/// Queues the writes of each namespace on this node.
#[derive(Default)]
pub(crate) struct WriteLocks(Mutex<HashMap<EntityName, Weak<tokio::sync::Mutex<()>>>>);

impl WriteLocks {
    pub fn of(&self, namespace: &EntityName) -> Arc<tokio::sync::Mutex<()>> {
        let mut queues = self.0.lock();
        queues.get(namespace).and_then(Weak::upgrade).unwrap_or_else(|| {
            queues.retain(|_, queue| queue.strong_count() > 0);
            let queue = Arc::default();
            queues.insert(namespace.clone(), Arc::downgrade(&queue));
            queue
        })
    }
}

impl Entities {
    /// Refuses `txn` if it exceeds a quota. Other writes of the namespace wait until the result is dropped.
    pub(crate) async fn check_quota(&self, txn: &MetaTxn) -> Result<Option<OwnedMutexGuard<()>>, EntityError> {
        let Some(namespace) = self.limited_namespace(txn).await? else { return Ok(None) };
        let guard = self.0.quota_locks.of(&namespace).lock_owned().await;
        let txn = Arc::new(txn.clone());
        let checked = self.reading_twice(move |entities| {
            let meta = &entities.0.meta;
            if let Some(name) = written_entity(&txn) {
                workers::check(meta, &name, &txn.ops)?;
            }
            read(meta, &namespace)?.map_or(Ok(Vec::new()), |(_, quota)| make_room(entities, &namespace, quota, &txn))
        });
        for MetaTxn { conditions, ops } in Box::pin(checked).await? {
            let written = Box::pin(self.0.groups.write_if(conditions, ops)).await?;
            written.ok_or_else(|| EntityError::conflict(messages::CONCURRENT_MODIFICATION))?;
        }
        Ok(Some(guard))
    }

    /// The namespace that `txn` adds to, if it has a quota.
    async fn limited_namespace(&self, txn: &MetaTxn) -> Result<Option<EntityName>, EntityError> {
        let written = written_entity(txn).map(|name| name.path.namespace).or_else(|| uploader(txn));
        let Some(namespace) = written else {
            return Ok(None);
        };
        let is_limited = match has_quota(&CachedSource(&self.0.meta), &namespace) {
            Ok(is_limited) => is_limited,
            Err(_) => {
                let namespace = namespace.clone();
                self.reading(move |entities| has_quota(&entities.0.meta, &namespace)).await?
            }
        };
        Ok(is_limited.then_some(namespace))
    }
}

/// The entity that `txn` stores, or whose canary or workers it changes.
fn written_entity(txn: &MetaTxn) -> Option<FullyQualifiedName> {
    txn.ops.iter().find_map(|op| match op {
        MetaOp::Put { key: MetaKey::Entity(name), .. } => Some(name.clone()),
        MetaOp::Put { key: MetaKey::Document(Table::ACTION_HISTORIES | Table::APP_SCALES, name), .. } => {
            FullyQualifiedName::parse(name).ok()
        }
        _ => None,
    })
}

fn uploader(txn: &MetaTxn) -> Option<EntityName> {
    txn.ops.iter().find_map(|op| match op {
        MetaOp::Put { key: key @ MetaKey::Document(Table::UPLOADS, _), .. } => {
            EntityName::new(measure::charged_to(key)?).ok()
        }
        _ => None,
    })
}

fn has_quota(source: &impl Source, namespace: &EntityName) -> Result<bool, EntityError> {
    Ok(read(source, namespace)?.is_some() || workers::quota(source, namespace)?.is_some())
}

/// The deletions of default history after which `txn` fits into `quota`.
fn make_room(
    entities: &Entities,
    namespace: &EntityName,
    quota: Quota,
    txn: &MetaTxn,
) -> Result<Vec<MetaTxn>, EntityError> {
    let Err(refusal) = check(entities, namespace, quota, txn) else { return Ok(Vec::new()) };
    let is_enough = |mut ops: Vec<MetaOp>| {
        ops.extend_from_slice(&txn.ops);
        check(entities, namespace, quota, &MetaTxn { conditions: Vec::new(), ops }).is_ok()
    };
    let deletions = ExpendableVersions::read(entities, namespace, written_entity(txn).as_ref())?.plan(is_enough);
    // An update keeps such versions only if it saw room for them. Another write has taken that, so it must plan again.
    deletions.ok_or_else(|| if keeps_expendable_versions(entities, txn) { lost_race() } else { refusal })
}

fn check(entities: &Entities, namespace: &EntityName, quota: Quota, txn: &MetaTxn) -> Result<(), EntityError> {
    let meta = &entities.0.meta;
    let sharing =
        quota.bytes.map(|_| entities.0.caches.used_bytes.sharing(meta, namespace)).transpose()?.unwrap_or_default();
    let unused = sharing.get(&measure::uploads_key(namespace)).cloned();
    let growth = measure::growth(meta, sharing, &txn.ops)?;
    let fits = |unit: &str, limit: u64, used: u64, added: u64, remedy: &str| {
        if used.saturating_add(added) <= limit {
            return Ok(());
        }
        let text = format!(
            "The namespace {namespace} uses {used} of its quota of {limit} {unit}, and this request would add {added}. \
             Delete {remedy}, or ask an operator to raise the quota."
        );
        Err(EntityError::refused(ErrorCode::Forbidden, text))
    };
    if let Some(limit) = quota.entities.filter(|_| growth.entities > 0) {
        let used = measure::entities(meta, namespace)?;
        fits("entities", limit, used, growth.entities, "actions, packages, triggers or rules")?;
    }
    if let Some(limit) = quota.bytes.filter(|_| growth.bytes > 0) {
        let used = entities.0.caches.used_bytes.get(meta, namespace)?;
        fits("bytes", limit, used, growth.bytes, "actions or their earlier versions")
            .map_err(|refusal| mention_uploads(refusal, unused))?;
    }
    Ok(())
}

/// No list of entities shows the `unused` uploads.
fn mention_uploads(refusal: EntityError, unused: Option<Footprint>) -> EntityError {
    let Some(unused) = unused else { return refusal };
    let bytes = Tally::of([&unused]).bytes();
    EntityError::refused(refusal.code(), format!("{refusal} Unused uploads take {bytes} bytes. {}", uploads::REMEDY))
}

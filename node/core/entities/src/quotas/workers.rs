//! The quota for the memory of a namespace's workers.
//!
//! During a rollout or canary, each worker counts with the larger limit of both versions. Neither a promotion nor an undo
//! can then exceed the quota.

use protocol::{
    ByteSize, EntityName, ErrorCode, FullyQualifiedName, Revision,
    app::processes::{self, AppProcesses},
    codec,
    command::{MetaKey, MetaOp},
    document::{Document, Table},
    entity::{Action, Entity},
};
use raft_store::{MetaReader, Stored};
use serde::{Deserialize, Serialize};

use crate::{
    EntityError, Source,
    scales::{Scale, scaled_apps},
    versions::stable_version,
};

/// In bytes. It is a document of its own, because the format of [`whisp_admin_api::Quota`] is frozen.
#[derive(Debug, Serialize, Deserialize)]
pub struct WorkerQuota(pub(super) u64);

impl Document for WorkerQuota {
    const TABLE: Table = Table::QUOTAS;
}

impl WorkerQuota {
    pub fn key(namespace: &EntityName) -> String {
        format!("{namespace}/workers")
    }
}

pub(super) fn quota(source: &impl Source, namespace: &EntityName) -> Result<Option<u64>, EntityError> {
    let Some(stored) = source.stored(&WorkerQuota::meta_key(&WorkerQuota::key(namespace)))? else { return Ok(None) };
    let corrupted = |error| EntityError::Corrupted(format!("worker quota of {namespace}: {error}"));
    let WorkerQuota(bytes) = codec::decode(&stored.value).map_err(corrupted)?;
    Ok(Some(bytes))
}

pub(super) fn used(meta: &MetaReader, namespace: &EntityName) -> Result<u64, EntityError> {
    scaled_apps(meta, namespace)?.iter().map(|app| used_by(meta, app)).sum()
}

/// Refuses `ops` if they give `app` more or larger workers than the quota allows.
pub(super) fn check(meta: &MetaReader, app: &FullyQualifiedName, ops: &[MetaOp]) -> Result<(), EntityError> {
    let namespace = &app.path.namespace;
    let Some(quota) = quota(meta, namespace)? else { return Ok(()) };
    let added = used_by(&AfterOps { meta, ops }, app)?.saturating_sub(used_by(meta, app)?);
    if added == 0 {
        return Ok(());
    }
    let used = used(meta, namespace)?;
    if used + added <= quota {
        return Ok(());
    }
    let [used, quota, added] = [used, quota, added].map(|bytes| ByteSize(bytes).as_mib());
    let text = format!(
        "The workers of the namespace {namespace} use {used} MB of their quota of {quota} MB, and this request would add \
         {added} MB. Run fewer workers with `whisp app scale`, or ask an operator to raise the quota."
    );
    Err(EntityError::refused(ErrorCode::Forbidden, text))
}

fn used_by(source: &impl Source, app: &FullyQualifiedName) -> Result<u64, EntityError> {
    let (Some(_), scale) = Scale::read(source, app)? else { return Ok(0) };
    let Some((_, Entity::Action(current))) = source.entity(app)? else { return Ok(0) };
    let stable_mb = stable_version(source, app)?.map_or(0, |stable| worker_memory_mb(&stable));
    let each = ByteSize::mib(worker_memory_mb(&current).max(stable_mb).into());
    Ok(each.bytes() * scale.total() as u64)
}

fn worker_memory_mb(app: &Action) -> u32 {
    let processes = app.annotations.get(processes::ANNOTATION).and_then(|value| value.read::<AppProcesses>().ok());
    processes.and_then(|processes| processes.worker_memory_mb).unwrap_or(app.limits.memory_mb)
}

/// The values that `meta` will have once `ops` are applied.
struct AfterOps<'a> {
    meta: &'a MetaReader,
    ops: &'a [MetaOp],
}

impl Source for AfterOps<'_> {
    fn stored(&self, wanted: &MetaKey) -> Result<Option<Stored>, EntityError> {
        for (index, op) in self.ops.iter().enumerate().rev() {
            match op {
                MetaOp::Put { key, value, .. } if key == wanted => {
                    return Ok(Some(Stored { revision: Revision(0), value: value.clone() }));
                }
                MetaOp::Delete(key) if key == wanted => return Ok(None),
                MetaOp::Copy { from, to } if to == wanted => {
                    return Self { meta: self.meta, ops: &self.ops[..index] }.stored(from);
                }
                _ => {}
            }
        }
        self.meta.stored(wanted)
    }
}

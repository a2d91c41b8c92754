//! Removes what a namespace has, in steps that keep no state, so that an interrupted purge is simply repeated.
//!
//! No condition of a write can say that a namespace has no user. So each batch is read first, then the namespace is
//! checked, and then the batch is deleted if it is unchanged: what a new user stores meanwhile is not part of it.
//! Batches name only keys that exist, and therefore no table above the cluster's feature level.

use std::{
    ops::ControlFlow,
    time::{Duration, Instant},
};

use futures_util::future::try_join_all;
use protocol::{
    EntityName, Revision, codec,
    command::{Condition, MetaKey, MetaOp, MetaTxn, ShardOp, ShardReply},
    delay::DelayedSelection,
    document::Table,
    entity::Collection,
    peer::leader::Which,
    purge::PurgeOp,
};
use raft_store::MetaReader;
use whisp_entities::EntityError;
use whisp_gateway::hosts::{self, HostError};
use whisp_invoke::DelayedCalls;
use whisp_records::activations::deletion::delete_records;

use super::{
    containers, markers,
    nodes::{self, Step},
    require_no_user,
    survey::{self, COLLECTIONS, PLAIN_TABLES},
    unexpected,
};
use crate::admin::{AdminState, error::AdminError};

/// After this time, a request begins no further batch.
const WORK_TIME: Duration = Duration::from_secs(10);
const BATCH_KEYS: usize = 100;
/// A batch ends once it is larger. Deleting a feed writes its configuration, of up to 1 MiB.
const BATCH_BYTES: u64 = 256 << 10;
const CONCURRENT_CANCELLATIONS: usize = 64;

/// Returns when all is removed or [`WORK_TIME`] is over. `who` is for the log.
pub(super) async fn run(admin: &AdminState, namespace: &EntityName, who: &str) -> Result<(), AdminError> {
    let (groups, invoker, began) = (&admin.nodes.groups, &admin.nodes.invoker, Instant::now());
    // A map would replace each item that is cancelled.
    while remove_maps(admin, namespace).await? {
        if began.elapsed() >= WORK_TIME {
            return Ok(());
        }
    }
    // A delayed call would join the backlog. Its record would be deleted below, so it gets none.
    while remove_delayed_calls(admin, namespace).await? {
        if began.elapsed() >= WORK_TIME {
            return Ok(());
        }
    }
    // Work goes next, while the limits still say whether its records are stored.
    let active = invoker.active(survey::all_active(namespace)).await?;
    require_no_user(admin, namespace).await?;
    for some in active.chunks(CONCURRENT_CANCELLATIONS) {
        try_join_all(some.iter().map(|active| invoker.cancel(namespace, active.current.id))).await?;
        if began.elapsed() >= WORK_TIME {
            return Ok(());
        }
    }
    require_no_user(admin, namespace).await?;
    invoker.dead_letters().purge_all(namespace, who).await?;

    require_no_user(admin, namespace).await?;
    commit(admin, namespace, whisp_gateway::release_namespace(groups, namespace).await?).await?;
    let labels = survey::host_names(admin, namespace).await?;
    require_no_user(admin, namespace).await?;
    for label in labels {
        match hosts::release(groups, &admin.host_names(), &label).await {
            Ok(()) | Err(HostError::Missing(_)) => {}
            Err(HostError::Taken(text)) => return Err(AdminError::refused(text)),
            Err(HostError::Other(error)) => return Err(error.into()),
        }
    }

    loop {
        let batch = survey::read(admin, namespace, next_batch).await?;
        if batch.ops.is_empty() {
            break;
        }
        commit(admin, namespace, batch).await?;
        if began.elapsed() >= WORK_TIME {
            return Ok(());
        }
    }
    // Nothing can start a container any more. They go before the logs and the usage, to which they add until they end.
    markers::write(admin, namespace).await?;
    let ending = Instant::now();
    containers::end(admin, namespace).await?;
    let deadline = began + WORK_TIME + ending.elapsed();
    remove_activity(admin, namespace, deadline).await
}

/// Removes a batch of maps, and returns whether there were any.
async fn remove_maps(admin: &AdminState, namespace: &EntityName) -> Result<bool, AdminError> {
    let groups = &admin.nodes.groups;
    let maps = groups.maps(namespace, None, BATCH_KEYS as u32).await?;
    require_no_user(admin, namespace).await?;
    try_join_all(maps.iter().map(|map| whisp_invoke::maps::purge(groups, map))).await?;
    Ok(!maps.is_empty())
}

/// Removes a batch of delayed calls, and returns whether there were any.
async fn remove_delayed_calls(admin: &AdminState, namespace: &EntityName) -> Result<bool, AdminError> {
    let delayed = DelayedCalls(&admin.nodes.invoker);
    let ids = delayed.batch(namespace, DelayedSelection::All).await?;
    require_no_user(admin, namespace).await?;
    let has_any = !ids.is_empty();
    delayed.cancel_ids(namespace, ids, false).await?;
    Ok(has_any)
}

/// Removes records, state, usage, idempotency keys and apps' logs. The next survey finds what is left.
async fn remove_activity(admin: &AdminState, namespace: &EntityName, deadline: Instant) -> Result<(), AdminError> {
    if delete_records(&admin.nodes.groups, namespace, Which::default(), deadline).await?.next_upto_ms.is_some() {
        return Ok(());
    }
    let version = survey::remainder(admin, namespace).await?.kv_version;
    propose(admin, namespace, PurgeOp::Kv { namespace: namespace.clone(), version }).await?;
    while propose(admin, namespace, PurgeOp::Remainder { namespace: namespace.clone() }).await? {
        if Instant::now() >= deadline {
            return Ok(());
        }
    }
    for member in nodes::everywhere(admin, namespace, Step::Remove).await? {
        if let Err(reason) = member.answer {
            tracing::warn!(%namespace, node = member.name, reason, "failed to purge the logs of apps on a node");
        }
    }
    Ok(())
}

/// Returns whether repeating `op` may remove more.
async fn propose(admin: &AdminState, namespace: &EntityName, op: PurgeOp) -> Result<bool, AdminError> {
    require_no_user(admin, namespace).await?;
    let groups = &admin.nodes.groups;
    match groups.propose_shard(groups.shard_of(namespace), ShardOp::Purge(op.into())).await? {
        ShardReply::Purged { more } => Ok(more),
        reply => Err(unexpected(&reply).into()),
    }
}

/// If a condition fails, nothing is deleted, and the next batch or survey finds it again.
async fn commit(admin: &AdminState, namespace: &EntityName, txn: MetaTxn) -> Result<(), AdminError> {
    require_no_user(admin, namespace).await?;
    if !txn.ops.is_empty() {
        admin.nodes.groups.write_if(txn.conditions, txn.ops).await?;
    }
    Ok(())
}

/// Deletes some of the first kind of which something is left. Empty if nothing is.
fn next_batch(meta: &MetaReader, namespace: &EntityName) -> Result<MetaTxn, EntityError> {
    for (collection, _) in COLLECTIONS {
        let txn = entities(meta, namespace, collection)?;
        if !txn.ops.is_empty() {
            return Ok(txn);
        }
    }
    let mut txn = MetaTxn::default();
    // The access of a failed first deployment has no app to go with. It is counted as a part of its rollout log.
    for table in [Table::APP_INGRESS].into_iter().chain(PLAIN_TABLES.map(|(table, _)| table)) {
        meta.visit_documents(table, &format!("{namespace}/"), &mut |key, stored| {
            delete(&mut txn, MetaKey::Document(table, key), stored.revision);
            if txn.ops.len() < BATCH_KEYS { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        if !txn.ops.is_empty() {
            return Ok(txn);
        }
    }
    for (key, _) in survey::settings(namespace) {
        if let Some(stored) = meta.get(&key)? {
            delete(&mut txn, key, stored.revision);
        }
    }
    Ok(txn)
}

/// Entities are not decoded, so a corrupt one goes too. An action takes its earlier versions with it.
fn entities(meta: &MetaReader, namespace: &EntityName, collection: Collection) -> Result<MetaTxn, EntityError> {
    let (mut names, mut txn) = (Vec::new(), MetaTxn::default());
    meta.visit_names(namespace, collection, None, &mut |name| {
        names.push(name);
        if names.len() < BATCH_KEYS { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    for name in names {
        let key = MetaKey::Entity(name.clone());
        let Some(stored) = meta.get(&key)? else { continue };
        delete(&mut txn, key, stored.revision);
        match collection {
            Collection::Actions => txn.ops.push(MetaOp::Delete(MetaKey::Code(name))),
            Collection::Packages => txn.conditions.push(Condition::PackageEmpty(name)),
            Collection::Triggers => whisp_feeds::delete_with_trigger(meta, &name, &mut txn)?,
            Collection::Rules => {}
        }
        if codec::encoded_len(&txn) > BATCH_BYTES {
            break;
        }
    }
    Ok(txn)
}

fn delete(txn: &mut MetaTxn, key: MetaKey, revision: Revision) {
    txn.conditions.push(Condition::At(key.clone(), revision));
    txn.ops.push(MetaOp::Delete(key));
}

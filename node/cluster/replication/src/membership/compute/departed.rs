//! Deletes what `meta` and the shards keep for compute nodes that have left the registry.
//!
//! Such a node may only be cut off or paused. [`ForgottenSessions`] keeps its old commands rejected, so every step here is
//! safe while it returns, and on two leaders at once.

use std::sync::Arc;

use futures_util::future::try_join_all;
use protocol::{
    command::{MetaCommand, ShardOp},
    forgotten::ForgottenSessions,
};
use raft_store::NewestSession;
use whisp_base::{
    background::{PassError, loops},
    task::boxed,
};

use crate::raft::{Groups, PROPOSE_TIMEOUT, leadership::on_meta_leader};

/// Runs until the groups stop.
#[boxed]
pub async fn clean_up(groups: Groups) {
    let forever = on_meta_leader(&groups, &loops::DEPARTED_NODES, || follow_departures(&groups));
    groups.stopped().run_until_cancelled(forever).await;
}

async fn follow_departures(groups: &Groups) {
    let mut changes = groups.watch_cluster();
    // The previous leader may have stopped before it told the shards.
    let mut in_shards = ForgottenSessions::default();
    loop {
        changes.mark_unchanged();
        in_shards = loops::DEPARTED_NODES.retry(|| update_shards(groups, &in_shards)).await;
        loops::DEPARTED_NODES.retry(|| forget_one(groups)).await;
        // Forgetting a session is a change too. The sender lives as long as the groups.
        let _ = changes.changed().await;
    }
}

/// Returns what every shard has now.
async fn update_shards(groups: &Groups, in_shards: &ForgottenSessions) -> Result<ForgottenSessions, PassError> {
    let forgotten = groups.store().meta().forgotten_sessions()?;
    if forgotten.is_newer_than(in_shards) {
        commit_in_all_shards(groups, ShardOp::ForgetSessions(Arc::new(forgotten.clone()))).await?;
    }
    Ok(forgotten)
}

/// Taking one node at a time bounds the keys that one entry of a shard deletes.
async fn forget_one(groups: &Groups) -> Result<(), PassError> {
    let sessions = groups.store().meta().sessions()?;
    let table = groups.node_table()?.value;
    let departed = sessions.into_iter().find(|newest| !newest.open && table.get(newest.session.node).is_none());
    let Some(NewestSession { session, node_name, .. }) = departed else { return Ok(()) };
    // Without the record, no shard would take back the session's work.
    commit_in_all_shards(groups, ShardOp::Fence { session, node_name }).await?;
    groups.propose_meta(MetaCommand::ForgetSession { session }).await?;
    groups.up_to_date(PROPOSE_TIMEOUT).await?;
    if groups.store().meta().forgotten_sessions()?.contains(session) {
        tracing::info!(%session, "forgot the last session of a departed node");
    }
    Ok(())
}

async fn commit_in_all_shards(groups: &Groups, op: ShardOp) -> Result<(), PassError> {
    try_join_all(groups.shards().map(|shard| groups.insist_shard(shard, op.clone()))).await?;
    Ok(())
}

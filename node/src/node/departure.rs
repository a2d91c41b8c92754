//! How a stopping node leaves its cluster. With `cluster.leave_on_stop`, it removes itself and waits until others hold its
//! data, and `rejoin` brings it back. A compute node only takes itself off the list.

use std::{io, time::Duration};

use tokio::time::{Instant, sleep, timeout};
use whisp_admin_api::enumerate;
use whisp_cluster::{
    membership::{compute, removal},
    roster::Roster,
};

use super::{
    Node, NodeError,
    leave_files::{LeaveFiles, Marker},
};
use crate::config::shared::ending::SettingsReview;

/// This and [`MIN_HANDOVER`] are what leaving adds to a stop at most. The systemd unit's stop timeout covers both.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(15);
/// The least time for the handover after a drain that has used up `drain_timeout`. Replicas move during the drain too.
const MIN_HANDOVER: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(3);

/// Drains `node`, also if it cannot leave.
pub(super) async fn leave_cluster(node: &Node) -> Result<(), NodeError> {
    let began = Instant::now();
    let settings = SettingsReview::new(node.groups.node());
    let removed = timeout(REMOVAL_TIMEOUT, remove_itself(node, &settings)).await;
    node.drain().await;
    // A proposal that timed out may have been committed since.
    if node.groups.node_table()?.value.members().any(|entry| entry.node == node.groups.node()) {
        removed.map_err(|_| incomplete("no leader has confirmed its removal"))??;
    }
    settings.report();
    tokio::select! {
        () = await_handover(node) => {}
        cause = handover_failure(node, began) => return Err(incomplete(cause)),
    }
    let files = LeaveFiles(&node.config.data_dir);
    if !files.has(Marker::Leaving) {
        // An operator's removal came first.
        return Err(NodeError::Removed(node.groups.node()));
    }
    files.mark(Marker::HandedOver).map_err(NodeError::io("cannot mark the store as handed over"))?;
    if has_unsent_records(node)? {
        // No shard accepts them from a node that has left.
        let source = io::Error::other("their shard had no leader, or was too slow");
        return Err(NodeError::Io { what: "the node has left the cluster, but activation records were lost", source });
    }
    tracing::info!("left the cluster; the data directory is no longer needed");
    Ok(())
}

async fn remove_itself(node: &Node, settings: &SettingsReview) -> Result<(), NodeError> {
    let files = LeaveFiles(&node.config.data_dir);
    let review = |before: &Roster, after: &Roster| {
        settings.check(before, after)?;
        files.mark(Marker::Leaving).map_err(|error| format!("it cannot record that it leaves ({error})"))
    };
    let left = removal::leave(&node.groups, &review).await.map_err(|error| incomplete(&error.to_string()))?;
    left.map_err(|reason| incomplete(&format!("{reason}, so it is still a member")))
}

/// Returns the cause once waiting is pointless, for a stop that `began` then.
async fn handover_failure(node: &Node, began: Instant) -> &'static str {
    sleep(MIN_HANDOVER).await;
    while began.elapsed() < node.config.drain_timeout {
        let table = node.groups.node_table().map(|table| table.value).unwrap_or_default();
        let live = node.members.live();
        if !live.iter().any(|peer| table.get(peer.node).is_none_or(|entry| !entry.removed)) {
            return "all other members have stopped or are unreachable";
        }
        sleep(POLL_INTERVAL).await;
    }
    "its replicas did not move within drain_timeout"
}

/// Follows the drain of a compute node.
pub(super) async fn leave_as_compute(node: &Node) -> Result<(), NodeError> {
    node.rejoining.cancel();
    if timeout(DEPARTURE_TIMEOUT, compute::is_released(&node.groups)).await != Ok(true) {
        return Err(incomplete("it still holds replicas from its earlier role"));
    }
    match timeout(DEPARTURE_TIMEOUT, compute::depart(&node.groups)).await {
        Ok(Ok(keys)) if keys.is_empty() => tracing::info!("left the cluster"),
        Ok(Ok(keys)) => {
            tracing::warn!(
                keys = enumerate(keys.into_iter()),
                "staying a member, because stored data needs these settings"
            )
        }
        Ok(Err(_)) | Err(_) => tracing::warn!("failed to reach a leader; the cluster drops this node once it has one"),
    }
    if has_unsent_records(node)? {
        return Err(incomplete("it holds activation records that no shard leader has confirmed"));
    }
    Ok(())
}

/// The outbox has the only copy of such records.
fn has_unsent_records(node: &Node) -> Result<bool, NodeError> {
    for shard in node.groups.shards() {
        for is_accepted in [true, false] {
            if !node.groups.store().kept_for_later(shard, is_accepted, 1)?.is_empty() {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Waits until no group needs `node`, which was removed.
pub(super) async fn await_handover(node: &Node) {
    tracing::info!("waiting for replicas to move to other nodes; their groups may need this node for a quorum");
    node.groups.end_session();
    node.groups.forgotten().await;
}

pub(super) fn incomplete(cause: &str) -> NodeError {
    let source = io::Error::other(format!("{cause}; keep its data directory and start it again"));
    NodeError::Io { what: "the node has stopped without handing over its data", source }
}

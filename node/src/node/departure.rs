//! How a stopping node leaves its cluster. With `cluster.leave_on_stop`, it removes itself and waits until others hold its
//! data. A compute node only takes itself off the list.

use std::{fs, io, time::Duration};

use tokio::time::{Instant, timeout};
use whisp_cluster::membership::{compute, removal};

use super::{Node, NodeError};
use crate::config::NodeConfig;

/// This file in the store says that other nodes hold all of its data.
const HANDED_OVER: &str = "store/handed-over";
/// The least time for the handover after a drain that has used up `drain_timeout`. Replicas move during the drain too.
const MIN_HANDOVER: Duration = Duration::from_secs(20);
const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(3);
const REFUSED: &str = "leaving needs three other running nodes that can take its replicas, so it is still a member";

/// Drains `node`, also if it cannot leave.
pub(super) async fn leave_cluster(node: &Node) -> Result<(), NodeError> {
    let began = Instant::now();
    let is_removed = removal::leave(&node.groups).await;
    node.drain().await;
    if !is_removed.map_err(|error| incomplete(&error.to_string()))? {
        return Err(incomplete(REFUSED));
    }
    let left = node.config.drain_timeout.saturating_sub(began.elapsed());
    let moved = timeout(left.max(MIN_HANDOVER), await_handover(node)).await;
    moved.map_err(|_| incomplete("its replicas did not move within drain_timeout"))?;
    tracing::info!("left the cluster; the data directory is no longer needed");
    fs::write(node.config.data_dir.join(HANDED_OVER), "").map_err(NodeError::io("cannot mark the store as handed over"))
}

/// Deletes a store that was handed over, so that a node that was only meant to restart joins as a new member.
pub(super) fn discard_handed_over(config: &mut NodeConfig) -> io::Result<()> {
    let discarded = config.data_dir.join("store.discarded");
    if config.data_dir.join(HANDED_OVER).exists() && !config.cluster.join.is_empty() {
        tracing::warn!("this node left its cluster when it stopped; joining again as a new member");
        fs::rename(config.data_dir.join("store"), &discarded)?;
        config.cluster.bootstrap_expect = 0;
    }
    if discarded.exists() { fs::remove_dir_all(discarded) } else { Ok(()) }
}

/// Follows the drain of a compute node.
pub(super) async fn leave_as_compute(node: &Node) -> Result<(), NodeError> {
    node.rejoining.cancel();
    if timeout(DEPARTURE_TIMEOUT, compute::is_released(&node.groups)).await != Ok(true) {
        return Err(incomplete("it still holds replicas from its earlier role"));
    }
    match timeout(DEPARTURE_TIMEOUT, compute::depart(&node.groups)).await {
        Ok(Ok(())) => tracing::info!("left the cluster"),
        Ok(Err(_)) | Err(_) => tracing::warn!("failed to reach a leader; the cluster drops this node once it has one"),
    }
    for shard in node.groups.shards() {
        for is_accepted in [true, false] {
            if !node.groups.store().kept_for_later(shard, is_accepted, 1)?.is_empty() {
                return Err(incomplete("it holds activation records for a shard without a leader"));
            }
        }
    }
    Ok(())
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

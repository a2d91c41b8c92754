//! `cluster.leave_on_stop`: a stopping node removes itself from the cluster, and waits until others hold its data.

use whisp_cluster::membership::removal;

use super::{Node, NodeError};

const REFUSED: &str = "leaving needs three other running nodes that can take its replicas, so it is still a member";

/// Drains `node`, also if it cannot leave.
pub(super) async fn leave_cluster(node: &Node) -> Result<(), NodeError> {
    let is_removed = removal::leave(&node.groups).await;
    node.drain().await;
    if !is_removed.map_err(|error| incomplete(&error.to_string()))? {
        return Err(incomplete(REFUSED));
    }
    let moved = tokio::time::timeout(node.config.drain_timeout, await_handover(node)).await;
    moved.map_err(|_| incomplete("its replicas did not move within drain_timeout"))?;
    tracing::info!("left the cluster; the data directory is no longer needed");
    Ok(())
}

/// Waits until no group needs `node`, which was removed.
pub(super) async fn await_handover(node: &Node) {
    tracing::info!("waiting for replicas to move to other nodes; their groups may need this node for a quorum");
    node.groups.end_session();
    node.groups.forgotten().await;
}

pub(super) fn incomplete(cause: &str) -> NodeError {
    let source = std::io::Error::other(format!("{cause}; keep its data directory and start it again"));
    NodeError::Io { what: "the node has stopped without handing over its data", source }
}

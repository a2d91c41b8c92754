//! Gives up leadership while this node's links lose packets. Enough heartbeats still get through for Raft to keep such a
//! leader, but its commits and lease renewals stall for seconds.

use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use protocol::NodeId;
use raft_store::Raft;
use whisp_base::task::boxed;
use whisp_transport::liveness::Members;

use super::reconciler::transfer;
use crate::raft::Groups;

const LOG_TARGET: &str = "node::cluster::membership";

/// Interval between checks for groups that this node still leads, or leads again.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs until the groups stop.
#[boxed]
pub(crate) async fn run(groups: Groups, members: Members) {
    let (groups, members) = (&groups, &members);
    let forever = async {
        loop {
            members.becomes_lossy_outlier().await;
            let transfers = groups.hosted_groups().into_iter().map(|(group, raft)| async move {
                let Some(successor) = successor(&raft, members) else { return };
                // If the request is lost, the voters elect a leader themselves, because heartbeats end with it.
                if let Err(error) = transfer(groups, group, &raft, successor).await {
                    tracing::warn!(target: LOG_TARGET, %group, error, "failed to transfer leadership over lossy links");
                }
            });
            join_all(transfers).await;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    groups.stopped().run_until_cancelled(forever).await;
}

/// The best voter to take over, if this node leads and the voters with sound links are a quorum.
fn successor(raft: &Raft, members: &Members) -> Option<NodeId> {
    let metrics = raft.metrics().borrow_watched().clone();
    if metrics.current_leader != Some(metrics.id) {
        return None;
    }
    let (live, voters) = (members.live(), metrics.membership_config.voter_ids().map(NodeId).collect::<Vec<_>>());
    let sound = live.iter().filter(|peer| voters.contains(&peer.node) && !members.conditions(peer.node).loses_packets);
    if 2 * sound.clone().count() <= voters.len() {
        return None;
    }
    let matched = |node: NodeId| metrics.replication.as_ref().and_then(|all| *all.get(&node.0)?);
    sound.max_by_key(|peer| (peer.load.takes_work(), matched(peer.node))).map(|peer| peer.node)
}

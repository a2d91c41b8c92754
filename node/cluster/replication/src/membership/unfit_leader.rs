//! Gives up leadership while this node's links lose packets or are down, or its disk is slow or takes no writes. Raft keeps
//! any leader whose heartbeats reach a quorum, even one that stalls its commits or leaves other nodes without a leader.

use std::{cmp::Reverse, time::Duration};

use futures_util::future::{join_all, join3};
use openraft::async_runtime::WatchReceiver;
use protocol::NodeId;
use raft_store::{GroupId, Raft};
use whisp_base::task::boxed;
use whisp_transport::liveness::Members;

use super::{progress::Progress, reconciler::transfer};
use crate::{
    health::{ClusterHealth, LinkState},
    raft::Groups,
};

/// Interval between checks for groups that this node still leads, or leads again.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Lets the reports of peers catch up with a fault that they share with this node.
const CONFIRMATION_DELAY: Duration = Duration::from_millis(1500);

/// Runs until the groups stop.
#[boxed]
pub(crate) async fn run(groups: Groups, members: Members) {
    let (groups, members) = (&groups, &members);
    let while_lossy = async {
        loop {
            members.becomes_lossy_outlier().await;
            transfer_all(groups, |_, raft| reliable_voter(raft, &groups.health(), members)).await;
        }
    };
    let while_faulty = async {
        let mut health = groups.shared_health().watch();
        loop {
            // The sender lives as long as the groups.
            let _ = health.wait_for(|health| has_better_peer(health, members)).await;
            tokio::time::sleep(CONFIRMATION_DELAY).await;
            while has_better_peer(&groups.health(), members) {
                transfer_all(groups, |group, raft| healthier_voter(group, raft, &groups.health(), members)).await;
            }
        }
    };
    let while_slow = async {
        let mut health = groups.shared_health().watch();
        loop {
            // The sender lives as long as the groups.
            let _ = health.wait_for(|health| health.is_outlier(health.here)).await;
            // The seconds until the node is unhealthy let its peers notice storage that they share with it.
            let successor = |_, raft: &Raft| {
                reliable_voter(raft, &groups.health(), members)
                    .filter(|_| groups.is_unhealthy() && !members.is_lossy_outlier())
            };
            transfer_all(groups, successor).await;
        }
    };
    groups.stopped().run_until_cancelled(join3(while_lossy, while_faulty, while_slow)).await;
}

/// Passes each group that this node leads to its `successor`, and then pauses.
async fn transfer_all(groups: &Groups, successor: impl Fn(GroupId, &Raft) -> Option<NodeId>) {
    let mut transfers = Vec::new();
    for (group, raft) in groups.hosted_groups() {
        let leads = raft.metrics().borrow_watched().current_leader == Some(groups.node().0);
        let Some(successor) = leads.then(|| successor(group, &raft)).flatten() else { continue };
        transfers.push(async move {
            // If the request is lost, the voters elect a leader themselves, because heartbeats end with it.
            if let Err(error) = transfer(groups, group, &raft, successor).await {
                tracing::warn!(%group, error, "failed to transfer leadership to a healthier node");
            }
        });
    }
    join_all(transfers).await;
    tokio::time::sleep(POLL_INTERVAL).await;
}

fn has_better_peer(health: &ClusterHealth, members: &Members) -> bool {
    members.live().iter().any(|peer| health.is_better_leader(peer.node))
}

/// The best voter that is healthier than this node. Even a drained one is better than a leader that others cannot reach.
fn healthier_voter(group: GroupId, raft: &Raft, health: &ClusterHealth, members: &Members) -> Option<NodeId> {
    let progress = Progress::of(group, raft, health, Duration::ZERO);
    let voters: Vec<NodeId> = raft.voter_ids().map(NodeId).collect();
    // A leader that cannot write has nothing to lose by an election that may fail.
    let cannot_write = !health.disk(health.here).takes_writes();
    let may_win = |node: NodeId| health.can_elect(node, &voters) || cannot_write && health.is_reliable(node);
    let candidates = voters
        .iter()
        .copied()
        .filter(|node| health.is_better_leader(*node) && progress.has_caught_up(node.0) && may_win(*node));
    candidates.min_by_key(|node| (health.penalty(*node, LinkState::Suspect), Reverse(members.takes_work(*node))))
}

/// The best voter to take over, if the reliable voters are a quorum.
fn reliable_voter(raft: &Raft, health: &ClusterHealth, members: &Members) -> Option<NodeId> {
    let metrics = raft.metrics().borrow_watched().clone();
    let (live, voters) = (members.live(), metrics.membership_config.voter_ids().map(NodeId).collect::<Vec<_>>());
    let sound = live.iter().filter(|peer| voters.contains(&peer.node) && health.is_reliable(peer.node));
    if 2 * sound.clone().count() <= voters.len() {
        return None;
    }
    let matched = |node: NodeId| metrics.replication.as_ref().and_then(|all| *all.get(&node.0)?);
    sound
        .max_by_key(|peer| (peer.load.takes_work(), Reverse(health.uplink(peer.node)), matched(peer.node)))
        .map(|peer| peer.node)
}

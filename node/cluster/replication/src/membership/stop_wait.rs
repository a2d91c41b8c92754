//! Keeps a stopping voter running while the voter that must replace it in a quorum is catching up.

use std::{collections::BTreeSet, time::Duration};

use protocol::NodeId;
use raft_store::GroupId;
use tokio::time::{Instant, sleep};
use whisp_admin_api::enumerate;
use whisp_base::task::boxed;

use super::{
    TableError,
    reachability::{Reachable, VoterLayout},
};
use crate::{health::ReplicaState, raft::Groups};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The voters that a stopping node waits for, and the groups that need them.
#[derive(Debug, Default, PartialEq, Eq)]
struct AwaitedVoters {
    voters: BTreeSet<NodeId>,
    groups: BTreeSet<GroupId>,
}

/// Returns when waiting saves no quorum, or after `timeout`. The result says whether it has waited.
#[boxed]
pub async fn await_replacements(groups: &Groups, timeout: Duration) -> bool {
    let began = Instant::now();
    let mut logged: Option<BTreeSet<NodeId>> = None;
    loop {
        let awaited: AwaitedVoters = survey(groups).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to check whether a quorum needs this node");
            AwaitedVoters::default()
        });
        if awaited.voters.is_empty() {
            return logged.is_some();
        }
        let (voters, needing) = describe(groups, &awaited);
        if logged.as_ref() != Some(&awaited.voters) {
            tracing::warn!(
                "waiting for {voters} to catch up, because {needing} would have no quorum without this node; \
                 a second signal stops immediately"
            );
        }
        logged = Some(awaited.voters);
        sleep(POLL_INTERVAL.min(timeout.saturating_sub(began.elapsed()))).await;
        if began.elapsed() >= timeout {
            tracing::warn!(
                "drain_timeout has expired; writes to {needing} fail until {voters} can vote or this node returns"
            );
            return true;
        }
    }
}

async fn survey(groups: &Groups) -> Result<AwaitedVoters, TableError> {
    let here: NodeId = groups.node();
    let Some(members) = groups.gossip().filter(|_| groups.failure().is_none()) else {
        return Ok(AwaitedVoters::default());
    };
    let reachable: Reachable = groups.reachable();
    let layout: VoterLayout = groups.surveyed_layout(&reachable).await?;
    // If the others stop too, no quorum can be saved.
    let staying: Reachable = reachable.without(|node| node == here || members.conditions(node).is_stopping);
    Ok(awaited_voters(layout, &staying, here))
}

fn awaited_voters(mut layout: VoterLayout, staying: &Reachable, here: NodeId) -> AwaitedVoters {
    layout.retain_groups_of(here);
    let mut awaited = AwaitedVoters::default();
    // Only progress counts, because the traffic of a catch-up can make a narrow link look lossy or broken.
    let current = layout.quorums_by_progress(staying, ReplicaState::Lagging);
    let progressing = layout.quorums_by_progress(staying, ReplicaState::Stalled);
    for (now, later) in current.into_iter().zip(progressing) {
        let is_useful: bool = layout.health.replica(now.group, here) < ReplicaState::Stalled;
        if now.is_lost() && !later.is_lost() && is_useful {
            let lags = |voter: &NodeId| layout.health.replica(now.group, *voter) > ReplicaState::Current;
            awaited.voters.extend(later.reachable.into_iter().filter(lags));
            awaited.groups.insert(now.group);
        }
    }
    awaited
}

/// Names the voters and the groups.
fn describe(groups: &Groups, awaited: &AwaitedVoters) -> (String, String) {
    let table = groups.node_table().map(|table| table.value).unwrap_or_default();
    let name = |node: &NodeId| table.get(*node).map_or_else(|| format!("node {node}"), |entry| entry.name.clone());
    (enumerate(awaited.voters.iter().map(name)), enumerate(awaited.groups.iter().map(ToString::to_string)))
}

#[cfg(test)]
mod tests {
    use super::{ReplicaState::*, *};
    use crate::health::{ClusterHealth, LinkState, MemberFault};

    /// The voters that node 1 waits for. The link of node 3 is congested.
    fn awaited(voters: &[u64], staying: &[u64], followers: &[(u64, ReplicaState)]) -> Vec<u64> {
        let mut health = ClusterHealth::with_links(&[(2, 3, LinkState::Unstable)]);
        health.faults.insert((NodeId(3), MemberFault::LosesPackets));
        let followers = followers.iter().map(|(node, state)| (GroupId::Meta.number(), NodeId(*node), *state));
        health.report_of(2).followers.extend(followers);
        let groups = vec![(GroupId::Meta, vec![voters.iter().copied().map(NodeId).collect()])];
        let staying = Reachable(Some(staying.iter().copied().map(NodeId).collect()));
        let awaited = awaited_voters(VoterLayout { groups, health: health.into() }, &staying, NodeId(1));
        awaited.voters.iter().map(|node| node.0).collect()
    }

    #[test]
    fn a_voter_waits_only_if_that_saves_a_quorum() {
        assert_eq!(awaited(&[1, 2, 3], &[2, 3], &[(3, Lagging)]), [3]);
        assert_eq!(awaited(&[1, 2, 3], &[2, 3], &[(3, Behind)]), [3]);
        assert_eq!(awaited(&[1, 2, 3, 4, 5], &[2, 3, 4], &[(3, Behind)]), [3]);
        for (case, found) in [
            ("all are current", awaited(&[1, 2, 3], &[2, 3], &[])),
            ("the other makes no progress", awaited(&[1, 2, 3], &[2, 3], &[(3, Stalled)])),
            ("this node makes no progress", awaited(&[1, 2, 3], &[2, 3], &[(1, Stalled), (3, Behind)])),
            ("the other is down", awaited(&[1, 2, 3], &[2], &[(3, Behind)])),
            ("the leader stops too", awaited(&[1, 2, 3], &[3], &[(3, Behind)])),
            ("a quorum remains", awaited(&[1, 2, 3, 4, 5], &[2, 3, 4, 5], &[(3, Behind)])),
            ("two voters can spare none", awaited(&[1, 2], &[2], &[(2, Behind)])),
            ("this node has no vote", awaited(&[2, 3, 4], &[2, 3], &[(3, Behind)])),
        ] {
            assert_eq!(found, [0; 0], "{case}");
        }
    }
}

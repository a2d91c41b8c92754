//! Which failures the cluster survives, judged by its groups' actual voters instead of the placement that it aims for.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use protocol::NodeId;
use raft_store::GroupId;
use whisp_admin_api::FaultTolerance;
use whisp_base::task::boxed;

use super::{
    TableError,
    reachability::{Quorum, Reachable, VoterLayout},
    shard_placement::REPLICAS,
    survey::{PROBE_TIMEOUT, SURVEY_INTERVAL, Voters},
    voters::{meta_voter_count, meta_voters},
};
use crate::{health::ClusterHealth, raft::Groups, roster::Roster};

/// Voters that elect no leader for this long are no quorum either.
const MAX_ISOLATION: Duration = Duration::from_secs(10);

/// The failures that `layout` survives beyond those of the nodes that are not `reachable`. Lists no lost shards.
pub fn assess(layout: &VoterLayout, reachable: &Reachable, roster: &Roster) -> FaultTolerance {
    let survives = |fails: &dyn Fn(NodeId) -> bool| {
        layout.stable_quorums(&reachable.without(fails)).iter().all(|quorum| !quorum.is_lost())
    };
    let running = roster.profiles.keys().filter(|node| reachable.contains(**node));
    let zones: BTreeSet<&str> = running.filter_map(|node| roster.zone(*node)).collect();
    let is_spare = |zone: &String| survives(&|node| roster.zone(node) == Some(zone));
    let (tolerated_zones, required_zones) = zones.into_iter().map(str::to_owned).partition(is_spare);
    // A shard has three voters, so no cluster survives every pair of failures.
    let spares_any = layout.voters().into_iter().all(|voter| survives(&|node| node == voter));
    let tolerated_failures = Some(usize::from(spares_any));
    FaultTolerance { tolerated_failures, tolerated_zones, required_zones, lost_shards: Vec::new() }
}

/// Whether this node reaches a healthy quorum of `meta`. It asks no other node.
pub fn has_meta_quorum(groups: &Groups) -> bool {
    let voters = groups.hosted(GroupId::Meta).and_then(|meta| Voters::of(GroupId::Meta, &meta));
    let meta = Vec::from_iter(voters.map(|voters| (GroupId::Meta, voters.configs)));
    let layout = VoterLayout { groups: meta, health: groups.health() };
    layout.quorums(&groups.reachable()).iter().any(|quorum| !quorum.is_lost()) && groups.isolated_for() < MAX_ISOLATION
}

/// Whether a node can stop.
pub struct StopAssessment {
    /// The groups in which it votes, and which have no quorum without it.
    pub lost: Vec<Quorum>,
    pub answering: Reachable,
    pub health: Arc<ClusterHealth>,
}

/// Asks every node.
#[boxed]
pub async fn assess_stop(groups: &Groups, node: NodeId) -> Result<StopAssessment, TableError> {
    let (answering, layout) = groups.settled_layout(&Reachable(None), PROBE_TIMEOUT).await?;
    let health = Arc::clone(&layout.health);
    let lost = lost_without(layout, &answering, node);
    Ok(StopAssessment { lost, answering, health })
}

fn lost_without(mut layout: VoterLayout, live: &Reachable, node: NodeId) -> Vec<Quorum> {
    layout.retain_groups_of(node);
    let mut quorums = layout.stable_quorums(&live.without(|other| other == node));
    quorums.retain(Quorum::is_lost);
    quorums
}

/// Waits until every group has the voters that a cluster of `expected` nodes gives it. Returns false if the groups stop first.
#[boxed]
pub async fn await_formation(groups: &Groups, expected: usize) -> bool {
    let formed = async {
        while !is_formed(groups, expected).await {
            tokio::time::sleep(SURVEY_INTERVAL).await;
        }
    };
    groups.stopped().run_until_cancelled(formed).await.is_some()
}

async fn is_formed(groups: &Groups, expected: usize) -> bool {
    let Ok((_, known)) = groups.survey(&Reachable(None), PROBE_TIMEOUT).await else { return false };
    let Ok(registry) = groups.registry() else { return false };
    let members: Vec<u64> = registry.storage_nodes().map(|node| node.0).collect();
    let wanted = meta_voters(&members, &BTreeSet::new(), &registry.roster, |_| false, |_| true);
    members.len() >= expected
        && has_voters(&known, GroupId::Meta, meta_voter_count(expected).min(wanted.len()))
        && groups.shards().all(|shard| has_voters(&known, GroupId::Shard(shard), expected.min(REPLICAS)))
}

/// A majority must know the voters, because a replica that is still in the joint configuration needs the founder's vote.
fn has_voters(known: &[Voters], group: GroupId, count: usize) -> bool {
    let replicas = known.iter().filter(|voters| voters.group == group.number());
    let informed = replicas.filter(|voters| voters.configs.iter().all(|config| config.len() >= count));
    2 * informed.count() > count
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::{DiskState, LinkState, MemberFault, ReplicaState};

    /// The nodes that cannot stop, after checking that the tolerance agrees.
    fn needed(sets: &[&[u64]], health: &ClusterHealth) -> Vec<u64> {
        let configs: Vec<Vec<NodeId>> = sets.iter().map(|set| set.iter().copied().map(NodeId).collect()).collect();
        let layout = || VoterLayout { groups: vec![(GroupId::Meta, configs.clone())], health: health.clone().into() };
        let live = Reachable(Some((1..=5).map(NodeId).collect()));
        let needed: Vec<u64> = (1..=5).filter(|id| !lost_without(layout(), &live, NodeId(*id)).is_empty()).collect();
        let stated = assess(&layout(), &live, &Roster::default()).tolerated_failures;
        assert_eq!(stated, Some(usize::from(needed.is_empty())));
        needed
    }

    #[test]
    fn only_healthy_voters_count_in_both_halves_of_a_change() {
        let healthy = ClusterHealth::with_links(&[]);
        assert_eq!(needed(&[&[1, 2, 3], &[1, 2, 4]], &healthy), [0; 0]);
        let [lossy, slow, far] = [MemberFault::LosesPackets, MemberFault::SlowDisk, MemberFault::SlowLinks]
            .map(|fault| ClusterHealth { faults: [(NodeId(2), fault)].into(), ..healthy.clone() });
        let (mut full, mut lagging) = (healthy.clone(), healthy);
        full.report_of(2).disk = DiskState::Full;
        lagging.report_of(1).followers.push((GroupId::Meta.number(), NodeId(2), ReplicaState::Lagging));
        for health in [full, lagging, lossy, slow, far] {
            assert_eq!(needed(&[&[1, 2, 3]], &health), [1, 3]);
            assert_eq!(needed(&[&[1, 2, 3], &[1, 2, 4]], &health), [1, 3, 4]);
            assert_eq!(needed(&[&[1, 2, 3], &[1, 3, 4]], &health), [1, 3]);
        }
    }

    #[test]
    fn the_voter_between_the_ends_of_a_broken_link_is_needed() {
        for state in [LinkState::Unstable, LinkState::Broken] {
            let health = ClusterHealth::with_links(&[(2, 3, state)]);
            assert_eq!(needed(&[&[1, 2, 3]], &health), [1]);
            assert_eq!(needed(&[&[1, 2, 3, 4, 5]], &health), [0; 0]);
            assert_eq!(needed(&[&[1, 2, 3, 4, 6]], &health), [1, 4], "with node 6 down");
        }
    }

    fn configs(sizes: &[u64]) -> Vec<Vec<NodeId>> {
        sizes.iter().map(|size| (1..=*size).map(NodeId).collect()).collect()
    }

    #[test]
    fn a_group_is_formed_once_a_majority_has_left_the_joint_configuration() {
        let is_formed = |replicas: [&[u64]; 3]| {
            let voters = |sizes| Voters { group: GroupId::Meta.number(), since: (1, 1), configs: configs(sizes) };
            has_voters(&replicas.map(voters), GroupId::Meta, 3)
        };
        assert!(!is_formed([&[1], &[1], &[1]]));
        assert!(!is_formed([&[3], &[1, 3], &[1, 3]]));
        assert!(is_formed([&[3], &[3], &[1, 3]]));
    }

    #[test]
    fn a_changing_group_has_the_spare_voters_of_its_weaker_configuration() {
        for (sizes, live, spare) in [
            (&[5][..], 5, Some(2)),
            (&[5], 3, Some(0)),
            (&[5], 2, None),
            (&[2], 2, Some(0)),
            (&[3, 5], 5, Some(1)),
            (&[1, 3], 3, Some(0)),
        ] {
            let quorum = Reachable(Some((1..=live).map(NodeId).collect())).quorum(GroupId::Meta, &configs(sizes));
            assert_eq!(quorum.unwrap().spare_voters(), spare, "{live} of {sizes:?}");
        }
    }
}

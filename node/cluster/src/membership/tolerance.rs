//! Which failures the cluster survives, judged by its groups' actual voters instead of the placement that it aims for.

use std::time::Duration;

use protocol::NodeId;
use raft_store::GroupId;
use whisp_base::task::boxed;

use super::{
    TableError,
    reachability::{Quorum, Reachable},
    reconciler::meta_voter_count,
    shard_placement::REPLICAS,
    survey::{PROBE_TIMEOUT, Voters},
};
use crate::raft::Groups;

const FORMATION_INTERVAL: Duration = Duration::from_millis(100);

/// How many more nodes can fail, whichever they are, while every group keeps its quorum.
#[boxed]
pub async fn tolerated_failures(groups: &Groups) -> Result<usize, TableError> {
    let quorums = groups.surveyed_quorums(&groups.reachable()).await?;
    Ok(quorums.iter().map(Quorum::spare_voters).min().flatten().unwrap_or(0))
}

/// Whether this node reaches a quorum of `meta`. It asks no other node.
pub fn has_meta_quorum(groups: &Groups) -> bool {
    groups.local_quorum(GroupId::Meta, &groups.reachable()).is_some_and(|quorum| !quorum.is_lost())
}

/// The groups in which `node` votes, and which have no quorum without it. It asks every node.
#[boxed]
pub async fn groups_that_need(groups: &Groups, node: NodeId) -> Result<Vec<Quorum>, TableError> {
    let (live, voters) = groups.survey(&Reachable(None), PROBE_TIMEOUT).await?;
    let quorums = groups.quorums_of(&voters, &live.without(node));
    let mut quorums = quorums.map_err(|error| TableError::Unreadable(error.to_string()))?;
    quorums.retain(|quorum| quorum.is_lost() && quorum.has_voter(node));
    Ok(quorums)
}

/// Waits until every group has the voters that a cluster of `expected` nodes gives it. Returns false if the groups stop first.
#[boxed]
pub async fn await_formation(groups: &Groups, expected: usize) -> bool {
    let formed = async {
        while !is_formed(groups, expected).await {
            tokio::time::sleep(FORMATION_INTERVAL).await;
        }
    };
    groups.stopped().run_until_cancelled(formed).await.is_some()
}

async fn is_formed(groups: &Groups, expected: usize) -> bool {
    let Ok((_, known)) = groups.survey(&Reachable(None), PROBE_TIMEOUT).await else { return false };
    has_voters(&known, GroupId::Meta, meta_voter_count(expected))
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

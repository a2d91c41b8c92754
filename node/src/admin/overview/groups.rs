//! Merges the nodes' views of a Raft group. Only its leader knows how far the other replicas lag.

use serde::Serialize;
use whisp_cluster::raft::GroupReport;

#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Group {
    /// `meta` or `shard N`.
    group: String,
    leader: Option<u64>,
    term: u64,
    last_log: u64,
    /// Empty if no replica has reported.
    replicas: Vec<Replica>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct Replica {
    node: u64,
    is_voter: bool,
    /// `None` if the node has not reported.
    applied: Option<u64>,
    /// The number of the leader's entries that the replica lacks. `None` if the leader has not reported,
    /// or has not heard from the replica in this term.
    lag: Option<u64>,
}

impl Group {
    /// `nodes` has the ID of each node that reported, with its groups.
    pub fn merge(group: String, nodes: &[(u64, &[GroupReport])]) -> Self {
        let views: Vec<(u64, &GroupReport)> =
            nodes.iter().filter_map(|&(node, all)| Some((node, all.iter().find(|it| it.group == group)?))).collect();
        // A replica that was cut off may be in a later term without a leader, or still lead in an earlier one.
        let newest =
            views.iter().max_by_key(|(node, view)| (view.leader.is_some(), view.term, view.leader == Some(*node)));
        let Some(&(reporter, view)) = newest else { return Self { group, ..Self::default() } };
        let replica = |node: u64| Replica {
            node,
            is_voter: view.voters.contains(&node),
            applied: views.iter().find(|(other, _)| *other == node).map(|(_, own)| own.applied),
            lag: match view.leader == Some(reporter) {
                true if node == reporter => Some(0),
                // Until a replica responds, its leader assumes that it lacks the whole log.
                true => view.lags.iter().find(|(other, lag)| *other == node && *lag < view.last_log).map(|it| it.1),
                false => None,
            },
        };
        let replicas = view.voters.iter().chain(&view.learners).copied().map(replica).collect();
        Self { group, leader: view.leader, term: view.term, last_log: view.last_log, replicas }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(leader: Option<u64>, term: u64, applied: u64, lags: &[(u64, u64)]) -> [GroupReport; 1] {
        let (group, voters, learners, lags) = ("meta".to_owned(), vec![1, 2, 3], vec![4], lags.to_vec());
        [GroupReport { group, leader, term, last_log: applied, applied, voters, learners, lags }]
    }

    #[test]
    fn the_leader_of_the_latest_term_decides() {
        let (deposed, leader) = (view(Some(1), 1, 5, &[(2, 0)]), view(Some(2), 2, 9, &[(1, 4), (3, 0), (4, 9)]));
        let (follower, candidate) = (view(Some(2), 2, 8, &[]), view(None, 7, 0, &[]));
        let merged = Group::merge("meta".to_owned(), &[(1, &deposed), (2, &leader), (3, &follower)]);
        let replicas: Vec<_> = merged.replicas.iter().map(|it| (it.is_voter, it.applied, it.lag)).collect();
        assert_eq!((merged.leader, merged.term, merged.last_log), (Some(2), 2, 9));
        assert_eq!(replicas[..2], [(true, Some(5), Some(4)), (true, Some(9), Some(0))]);
        assert_eq!(replicas[2..], [(true, Some(8), Some(0)), (false, None, None)]);

        let without_leader = Group::merge("meta".to_owned(), &[(3, &follower), (1, &candidate)]);
        assert_eq!(without_leader.leader, Some(2));
        assert!(without_leader.replicas.iter().all(|replica| replica.lag.is_none()));
        assert!(Group::merge("shard 0".to_owned(), &[(2, &leader)]).replicas.is_empty());
    }
}

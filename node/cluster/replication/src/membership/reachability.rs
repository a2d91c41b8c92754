//! Which members run, and whether the healthy ones are a quorum. For diagnostics only: openraft keeps naming a leader
//! until it hears of another.

use std::{cmp::Reverse, collections::BTreeSet, sync::Arc};

use protocol::{NodeId, cluster::ShardMap, peer::Lane};
use raft_store::{GroupId, StoreError};
use whisp_transport::liveness::Members;

use super::survey::Voters;
use crate::{
    health::{ClusterHealth, LinkState, ReplicaState},
    raft::{GroupReport, Groups, report::group_report},
};

/// Which of a group's voters count towards its quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quorum {
    pub group: GroupId,
    pub reachable: Vec<NodeId>,
    pub unreachable: Vec<NodeId>,
}

impl Quorum {
    pub fn has_voter(&self, node: NodeId) -> bool {
        self.reachable.contains(&node) || self.unreachable.contains(&node)
    }

    pub fn is_lost(&self) -> bool {
        self.reachable.len() <= self.unreachable.len() && !self.unreachable.is_empty()
    }

    /// How many more of its voters can fail. `None` without a quorum.
    pub fn spare_voters(&self) -> Option<usize> {
        let majority = (self.reachable.len() + self.unreachable.len()) / 2 + 1;
        self.reachable.len().checked_sub(majority)
    }
}

/// The nodes that this node can reach; `None` stands for all.
pub struct Reachable(pub(super) Option<BTreeSet<NodeId>>);

impl Reachable {
    pub fn contains(&self, node: NodeId) -> bool {
        self.0.as_ref().is_none_or(|nodes| nodes.contains(&node))
    }

    pub(super) fn without(&self, is_lost: impl Fn(NodeId) -> bool) -> Self {
        Self(self.0.as_ref().map(|nodes| nodes.iter().copied().filter(|node| !is_lost(*node)).collect()))
    }

    pub(super) fn quorum(&self, group: GroupId, configs: &[Vec<NodeId>]) -> Option<Quorum> {
        weakest_quorum(group, configs, |voter| self.contains(voter))
    }
}

/// A membership change needs both its old and its new quorum.
fn weakest_quorum(group: GroupId, configs: &[Vec<NodeId>], counts: impl Fn(NodeId) -> bool) -> Option<Quorum> {
    let quorums = configs.iter().map(|voters| {
        let (reachable, unreachable) = voters.iter().copied().partition(|voter| counts(*voter));
        Quorum { group, reachable, unreachable }
    });
    quorums.rev().min_by_key(Quorum::spare_voters)
}

/// The voters of each group, and their health.
pub struct VoterLayout {
    /// A group has several sets of voters during a change.
    pub(super) groups: Vec<(GroupId, Vec<Vec<NodeId>>)>,
    pub health: Arc<ClusterHealth>,
}

impl VoterLayout {
    /// The quorums that serve this node now. A leader needs links to this node and to its followers.
    pub fn quorums(&self, running: &Reachable) -> Vec<Quorum> {
        let works = |one: NodeId, other: NodeId| self.health.link(one, other) < LinkState::Broken;
        self.best_quorums(running, ReplicaState::Behind, |voter, chosen| {
            works(voter, chosen.first().copied().unwrap_or(self.health.here))
        })
    }

    /// The quorums that an operator can rely on: without a voter that lags or has a fault, or a link that may be
    /// flapping. All of their voters have links to each other, because any of them may have the longest log, and must then
    /// win the election.
    pub(super) fn stable_quorums(&self, running: &Reachable) -> Vec<Quorum> {
        self.best_quorums(running, ReplicaState::Lagging, |voter, chosen| {
            self.health.is_reliable(voter)
                && chosen.iter().all(|other| self.health.link(voter, *other) < LinkState::Unstable)
        })
    }

    /// The quorums of the voters whose progress is better than `limit`, whatever their links are like.
    pub(super) fn quorums_by_progress(&self, running: &Reachable, limit: ReplicaState) -> Vec<Quorum> {
        self.best_quorums(running, limit, |_, _| true)
    }

    /// Drops the groups in which `node` has no vote.
    pub(super) fn retain_groups_of(&mut self, node: NodeId) {
        self.groups.retain(|(_, configs)| configs.iter().any(|voters| voters.contains(&node)));
    }

    /// Tries each voter that is better than `limit` as a leader, and adds the others that `fit` the chosen ones.
    fn best_quorums(
        &self,
        running: &Reachable,
        limit: ReplicaState,
        fits: impl Fn(NodeId, &[NodeId]) -> bool,
    ) -> Vec<Quorum> {
        let best_quorum = |(group, configs): &(GroupId, Vec<Vec<NodeId>>)| {
            let mut healthy: BTreeSet<NodeId> = configs.iter().flatten().copied().collect();
            healthy.retain(|voter| running.contains(*voter) && self.health.replica(*group, *voter) < limit);
            let under = |leader: &NodeId| {
                let mut chosen = vec![*leader];
                for voter in &healthy {
                    chosen.extend(fits(*voter, &chosen).then_some(*voter));
                }
                chosen
            };
            let candidates = healthy.iter().filter(|leader| fits(**leader, &[])).map(under).chain([Vec::new()]);
            let quorums =
                candidates.filter_map(|chosen| weakest_quorum(*group, configs, |voter| chosen.contains(&voter)));
            quorums.max_by_key(|quorum| (quorum.spare_voters(), quorum.reachable.len()))
        };
        self.groups.iter().filter_map(best_quorum).collect()
    }

    pub(super) fn voters(&self) -> BTreeSet<NodeId> {
        self.groups.iter().flat_map(|(_, configs)| configs.iter().flatten().copied()).collect()
    }
}

impl Groups {
    /// The nodes that gossip lists as live or that have an open connection. Either suffices, because a firewall may
    /// block gossip, and not all nodes connect to each other. Includes every node before [`Groups::use_gossip`].
    pub fn reachable(&self) -> Reachable {
        Reachable(self.gossip().map(|members: &Members| {
            let connected = self.peers().report().into_iter().filter(|peer| peer.connected.contains(&Lane::Control));
            let live = members.live();
            connected.map(|peer| NodeId(peer.node)).chain(live.iter().map(|it| it.node)).chain([self.node()]).collect()
        }))
    }

    /// The voters of `meta` and of every shard, including those without a replica on this node. Asks no other node.
    ///
    /// # Errors
    /// If the shard map cannot be read.
    pub fn local_layout(&self) -> Result<VoterLayout, StoreError> {
        self.layout_of(&self.local_voters(), self.health())
    }

    /// Takes each group's newest voters from `known`, or else from the shard map.
    pub(super) fn layout_of(&self, known: &[Voters], health: Arc<ClusterHealth>) -> Result<VoterLayout, StoreError> {
        let map = self.setting::<ShardMap>(ShardMap::SETTING)?;
        let newest = |group: GroupId| {
            let voters = known.iter().filter(|voters| voters.group == group.number());
            // A replica with fewer sets knows that the change is committed.
            let voters = voters.max_by_key(|voters| (voters.since, Reverse(voters.configs.len())));
            Some((group, voters?.configs.clone()))
        };
        let shards = self.shards().filter_map(|shard| {
            let group = GroupId::Shard(shard);
            newest(group).or_else(|| Some((group, vec![map.as_ref()?.value.replicas(shard).to_vec()])))
        });
        Ok(VoterLayout { groups: newest(GroupId::Meta).into_iter().chain(shards).collect(), health })
    }

    /// State of each group that is here, for status and metrics. A leader that is unreachable or lacks a quorum is not
    /// named.
    pub fn report(&self) -> Vec<GroupReport> {
        let reachable = self.reachable();
        let reports = self.hosted_groups().into_iter().map(|(group, raft)| {
            let mut report = group_report(group, &raft);
            let has_quorum = self.local_quorum(group, &reachable).is_none_or(|quorum| !quorum.is_lost());
            report.leader = report.leader.filter(|leader| has_quorum && reachable.contains(NodeId(*leader)));
            report
        });
        reports.collect()
    }

    /// `None` without a local replica that knows its voters.
    fn local_quorum(&self, group: GroupId, reachable: &Reachable) -> Option<Quorum> {
        reachable.quorum(group, &Voters::of(group, &self.hosted(group)?)?.configs)
    }
}

//! Which members this node can reach, and whether they are a quorum. For diagnostics only: openraft keeps naming a
//! leader until it hears of another.

use std::collections::BTreeSet;

use protocol::{NodeId, cluster::ShardMap, peer::Lane};
use raft_store::{GroupId, StoreError};
use whisp_transport::liveness::Members;

use super::survey::Voters;
use crate::raft::{GroupReport, Groups, report::group_report};

/// Which of a group's voters this node can reach.
#[doc(hidden)]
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
#[doc(hidden)]
pub struct Reachable(pub(super) Option<BTreeSet<NodeId>>);

impl Reachable {
    pub fn contains(&self, node: NodeId) -> bool {
        self.0.as_ref().is_none_or(|nodes| nodes.contains(&node))
    }

    pub(super) fn without(&self, is_lost: impl Fn(NodeId) -> bool) -> Self {
        Self(self.0.as_ref().map(|nodes| nodes.iter().copied().filter(|node| !is_lost(*node)).collect()))
    }

    /// The weaker quorum of `configs`, because a membership change needs both its old and its new one.
    pub(super) fn quorum(&self, group: GroupId, configs: &[Vec<NodeId>]) -> Option<Quorum> {
        let quorums = configs.iter().map(|voters| {
            let (reachable, unreachable) = voters.iter().copied().partition(|voter| self.contains(*voter));
            Quorum { group, reachable, unreachable }
        });
        quorums.rev().min_by_key(Quorum::spare_voters)
    }
}

/// The voters of each group. A group has two sets during a change.
#[doc(hidden)]
pub struct VoterLayout(pub(super) Vec<(GroupId, Vec<Vec<NodeId>>)>);

impl VoterLayout {
    pub fn quorums(&self, reachable: &Reachable) -> Vec<Quorum> {
        self.0.iter().filter_map(|(group, configs)| reachable.quorum(*group, configs)).collect()
    }
}

impl Groups {
    /// The nodes that gossip lists as live or that have an open connection. Either suffices, because a firewall may
    /// block gossip, and not all nodes connect to each other. Includes every node before [`Groups::use_gossip`].
    #[doc(hidden)]
    pub fn reachable(&self) -> Reachable {
        Reachable(self.gossip().map(|members: &Members| {
            let connected = self.peers().report().into_iter().filter(|peer| peer.connected.contains(&Lane::Control));
            let live = members.live();
            connected.map(|peer| NodeId(peer.node)).chain(live.iter().map(|it| it.node)).chain([self.node()]).collect()
        }))
    }

    /// The quorum of `meta` and of every shard, including those without a replica on this node. Asks no other node.
    ///
    /// # Errors
    /// If the shard map cannot be read.
    #[doc(hidden)]
    pub fn quorums(&self, reachable: &Reachable) -> Result<Vec<Quorum>, StoreError> {
        Ok(self.layout_of(&self.local_voters())?.quorums(reachable))
    }

    /// Takes each group's newest voters from `known`, or else from the shard map.
    pub(super) fn layout_of(&self, known: &[Voters]) -> Result<VoterLayout, StoreError> {
        let map = self.setting::<ShardMap>(ShardMap::SETTING)?;
        let newest = |group: GroupId| {
            let voters = known.iter().filter(|voters| voters.group == group.number()).max_by_key(|voters| voters.since);
            Some((group, voters?.configs.clone()))
        };
        let shards = self.shards().filter_map(|shard| {
            let group = GroupId::Shard(shard);
            newest(group).or_else(|| Some((group, vec![map.as_ref()?.value.replicas(shard).to_vec()])))
        });
        Ok(VoterLayout(newest(GroupId::Meta).into_iter().chain(shards).collect()))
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
    pub(crate) fn local_quorum(&self, group: GroupId, reachable: &Reachable) -> Option<Quorum> {
        reachable.quorum(group, &Voters::of(group, &self.hosted(group)?)?.configs)
    }
}

//! The one definition of a healthy member. No I/O, no clock.
//!
//! Each node publishes a [`HealthReport`] on its links, its disk and the followers of the groups that it leads.
//! [`ClusterHealth`] draws every conclusion from those reports, and `health_monitor` keeps it current. Health decides
//! where work and leadership go and what operators are told, but no safety property depends on it.

mod report;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use protocol::NodeId;
use raft_store::GroupId;

pub(crate) use self::report::HealthReport;
pub use self::report::{DiskState, LinkState, ReplicaState};
use crate::roster::{NodeProfile, Roster};

/// The health of all members, as far as one node knows. What no report mentions is healthy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterHealth {
    pub(crate) here: NodeId,
    /// Those of this node and of the peers that it reaches.
    pub(crate) reports: BTreeMap<NodeId, HealthReport>,
    /// The peers that neither answer nor gossip. Their links do not count as broken.
    pub(crate) down: BTreeSet<NodeId>,
    /// The peers that answer without a report, because they are starting.
    pub(crate) unreporting: BTreeSet<NodeId>,
    /// See [`irreplaceable`].
    pub(crate) irreplaceable: BTreeSet<NodeId>,
    /// The members that store data, and so may vote.
    pub(crate) storage_nodes: BTreeSet<NodeId>,
    pub(crate) faults: BTreeSet<(NodeId, MemberFault)>,
    /// The single links that lose packets, each with its lower ID first. They count as unstable.
    pub(crate) lossy_links: BTreeSet<(NodeId, NodeId)>,
}

/// Why an election cannot rely on a member, although it answers and keeps up with its leaders.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberFault {
    LosesPackets,
    SlowDisk,
    SlowLinks,
}

/// What speaks against a node as a leader, most important first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LeaderPenalty {
    cannot_write: bool,
    is_isolated: bool,
    has_slow_uplink: bool,
    faulty_links: usize,
    unreached_irreplaceable: usize,
}

impl ClusterHealth {
    pub fn new(here: NodeId) -> Self {
        Self {
            here,
            reports: BTreeMap::new(),
            down: BTreeSet::new(),
            unreporting: BTreeSet::new(),
            irreplaceable: BTreeSet::new(),
            storage_nodes: BTreeSet::new(),
            faults: BTreeSet::new(),
            lossy_links: BTreeSet::new(),
        }
    }

    /// The state of the worse direction between two running nodes.
    pub fn link(&self, one: NodeId, other: NodeId) -> LinkState {
        if self.down.contains(&one) || self.down.contains(&other) {
            return LinkState::Working;
        }
        let reported = |from: NodeId, to: NodeId| self.reports.get(&from)?.links.get(&to).copied();
        let lossy = self.is_lossy_link(one, other).then_some(LinkState::Unstable);
        reported(one, other).max(reported(other, one)).max(lossy).unwrap_or(LinkState::Working)
    }

    /// The links whose state is `least` or worse, each with its lower ID first.
    pub fn faulty_links(&self, least: LinkState) -> BTreeSet<(NodeId, NodeId)> {
        let reported = self.reports.iter().flat_map(|(from, report)| report.links.keys().map(|to| ends(*from, *to)));
        let candidates = reported.chain(self.lossy_links.iter().copied());
        candidates.filter(|(one, other)| self.link(*one, *other) >= least).collect()
    }

    /// Whether the link between two nodes loses packets, although their other links work.
    pub fn is_lossy_link(&self, one: NodeId, other: NodeId) -> bool {
        self.lossy_links.contains(&ends(one, other))
    }

    /// The pairs of nodes that can call each other, although gossip does not get from one to the other.
    pub fn links_without_gossip(&self) -> BTreeSet<(NodeId, NodeId)> {
        let reports = self.reports.iter();
        reports.flat_map(|(from, report)| report.without_gossip.iter().map(|to| ends(*from, *to))).collect()
    }

    /// Whether this node may send work to `node`.
    pub fn is_linked(&self, node: NodeId) -> bool {
        !self.down.contains(&node) && self.link(self.here, node) < LinkState::Unstable
    }

    /// Whether calls between this node and `node` fail now.
    pub(crate) fn is_unreachable(&self, node: NodeId) -> bool {
        self.down.contains(&node) || self.link(self.here, node) == LinkState::Broken
    }

    /// Whether this node cannot write to the groups that `node` leads, nor `node` to those of this one.
    pub(crate) fn is_cut_off(&self, node: NodeId) -> bool {
        self.is_unreachable(node) && !self.detours().contains_key(&node)
    }

    pub fn faults_of(&self, node: NodeId) -> impl Iterator<Item = MemberFault> {
        self.faults.iter().filter(move |(member, _)| *member == node).map(|(_, fault)| *fault)
    }

    /// Whether an election can count on the vote of `node`.
    pub(crate) fn is_reliable(&self, node: NodeId) -> bool {
        self.faults_of(node).next().is_none()
    }

    /// Whether `node` has a fault that most running storage nodes lack. If they share it, moving work or leadership gains
    /// nothing. A disk counts as slow at the first sign, because nodes notice shared storage at different times.
    pub fn is_outlier(&self, node: NodeId) -> bool {
        let running = self.storage_nodes.difference(&self.down);
        let sound = running.clone().filter(|it| self.is_reliable(**it) && self.disk(**it) == DiskState::Working);
        !self.is_reliable(node) && 2 * sound.count() > running.count()
    }

    /// Whether `candidate` can be expected to win an election among `voters`.
    pub(crate) fn can_elect(&self, candidate: NodeId, voters: &[NodeId]) -> bool {
        let reliable = voters.iter().filter(|voter| self.is_reliable(**voter));
        self.is_reliable(candidate) && 2 * reliable.count() > voters.len()
    }

    /// Whether this node and every other that could lead have recently been too slow as leaders.
    fn are_all_uplinks_slow(&self) -> bool {
        self.storage_nodes.difference(&self.down).all(|node| self.uplink(*node) > LinkState::Working)
    }

    /// Whether every running peer has reported, and none as a leader finds this node lagging.
    pub fn has_caught_up(&self) -> bool {
        let has_all_reports = self.reports.contains_key(&self.here) && self.unreporting.is_empty();
        has_all_reports && self.progress(self.here) == ReplicaState::Current
    }

    /// For each peer behind a faulty link, a node that has links to both ends.
    pub(crate) fn detours(&self) -> HashMap<NodeId, NodeId> {
        let far_end = |(one, other)| if one == self.here { Some(other) } else { (other == self.here).then_some(one) };
        let detour = |peer: NodeId| {
            let worse_hop = |via: &NodeId| self.link(self.here, *via).max(self.link(*via, peer));
            let candidates = self.reports.keys().copied().filter(|via| !self.unreporting.contains(via));
            let linked = candidates.filter(|via| worse_hop(via) < LinkState::Unstable);
            let best = linked.min_by_key(|via| (!self.is_reliable(*via), worse_hop(via)))?;
            Some((peer, best))
        };
        let peers = self.faulty_links(LinkState::Unstable).into_iter().filter_map(far_end);
        peers.filter(|peer| !self.unreporting.contains(peer)).filter_map(detour).collect()
    }

    /// How well `node` gets its entries to a quorum when it leads.
    pub fn uplink(&self, node: NodeId) -> LinkState {
        self.reports.get(&node).map_or(LinkState::Working, |report| report.uplink)
    }

    pub fn disk(&self, node: NodeId) -> DiskState {
        self.reports.get(&node).map_or(DiskState::Working, |report| report.disk)
    }

    /// The progress of `node` in `group`. A disk that takes no writes stalls even an idle group.
    pub(crate) fn replica(&self, group: GroupId, node: NodeId) -> ReplicaState {
        self.worst_replica(node, |number| number == group.number())
    }

    /// The progress of `node` in its slowest group.
    pub fn progress(&self, node: NodeId) -> ReplicaState {
        self.worst_replica(node, |_| true)
    }

    fn worst_replica(&self, node: NodeId, is_included: impl Fn(u32) -> bool) -> ReplicaState {
        if !self.disk(node).takes_writes() {
            return ReplicaState::Stalled;
        }
        let followers = self.reports.values().flat_map(|report| &report.followers);
        let states = followers.filter(|(group, follower, _)| *follower == node && is_included(*group));
        states.map(|(.., state)| *state).max().unwrap_or(ReplicaState::Current)
    }

    /// Whether this node keeps up with its groups, is no outlier, and has a working link to each of the `leaders`.
    pub(crate) fn is_healthy(&self, mut leaders: impl Iterator<Item = NodeId>) -> bool {
        self.progress(self.here) < ReplicaState::Behind
            && (self.uplink(self.here) < LinkState::Broken || self.are_all_uplinks_slow())
            && !self.is_outlier(self.here)
            && leaders.all(|leader| self.link(self.here, leader) < LinkState::Unstable)
    }

    /// Whether this node's groups should move to `node`. Doubts count against `node` only, because two nodes notice
    /// the same fault at different times.
    pub(crate) fn is_better_leader(&self, node: NodeId) -> bool {
        let own = self.penalty(self.here, LinkState::Broken);
        // A node without a report may return a shard to its preferred leader, unless that one takes no work.
        let would_keep = own.cannot_write || !self.unreporting.contains(&node);
        let is_able = self.disk(node) == DiskState::Working && !self.down.contains(&node);
        would_keep && is_able && self.penalty(node, LinkState::Suspect) < own
    }

    /// Whether a group that this node passed to `node` might have to move again. A node that has been too slow as a leader
    /// is worse than one that is too slow now, or leadership would circle among equals.
    pub(crate) fn is_worse_leader(&self, node: NodeId) -> bool {
        let own = LeaderPenalty { has_slow_uplink: false, ..self.penalty(self.here, LinkState::Unstable) };
        !self.is_linked(node) || self.penalty(node, LinkState::Unstable) > own
    }

    /// If most nodes get no lease, the fault is with the leader of `meta`, and one of them has to replace it.
    fn is_isolated_by_own_fault(&self, node: NodeId) -> bool {
        let isolated = self.reports.values().filter(|report| report.is_isolated).count();
        self.reports.get(&node).is_some_and(|report| report.is_isolated) && 2 * isolated <= self.reports.len()
    }

    /// The links of a peer that loses packets fail in turn, wherever the leader is, so they count against that peer only.
    pub(crate) fn penalty(&self, node: NodeId, least: LinkState) -> LeaderPenalty {
        let is_blamed =
            |peer: NodeId| self.faults.contains(&(peer, MemberFault::LosesPackets)) && self.is_outlier(peer);
        let far_end = |(one, other)| if one == node { Some(other) } else { (other == node).then_some(one) };
        let unreached: Vec<NodeId> =
            self.faulty_links(least).into_iter().filter_map(far_end).filter(|peer| !is_blamed(*peer)).collect();
        LeaderPenalty {
            cannot_write: !self.disk(node).takes_writes(),
            is_isolated: self.is_isolated_by_own_fault(node),
            has_slow_uplink: self.uplink(node) >= least,
            faulty_links: unreached.len(),
            unreached_irreplaceable: unreached.iter().filter(|peer| self.irreplaceable.contains(peer)).count(),
        }
    }
}

/// The nodes whose tags, architecture and memory no other node has, so that some work may run nowhere else.
pub(crate) fn irreplaceable(roster: &Roster) -> BTreeSet<NodeId> {
    let hosts = roster.profiles.iter().filter(|(_, profile)| profile.labels.role.runs_code());
    let covers = |other: &NodeProfile, own: &NodeProfile| {
        other.memory_mb >= own.memory_mb
            && other.labels.architecture == own.labels.architecture
            && other.labels.tags.is_superset(&own.labels.tags)
    };
    let unique =
        hosts.clone().filter(|(node, own)| !hosts.clone().any(|(id, other)| id != *node && covers(other, own)));
    unique.map(|(node, _)| *node).collect()
}

fn ends(one: NodeId, other: NodeId) -> (NodeId, NodeId) {
    (one.min(other), one.max(other))
}

//! What a node observes, and tells its peers. The variants of each state go from good to bad.

use std::collections::{BTreeMap, BTreeSet};

use protocol::NodeId;
use serde::{Deserialize, Serialize};

/// Lists only what is wrong, so the report of a healthy cluster is empty and never changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HealthReport {
    /// The outgoing direction of its links.
    pub links: BTreeMap<NodeId, LinkState>,
    /// The peers that answer calls, but that gossip does not list.
    pub without_gossip: BTreeSet<NodeId>,
    /// The followers of the groups that the node leads, each after the number of its group.
    pub followers: Vec<(u32, NodeId, ReplicaState)>,
    /// `Broken` while the node, as a leader, leaves all of its followers behind, and `Unstable` for a while afterwards.
    pub uplink: LinkState,
    pub disk: DiskState,
    /// The node has had no read lease for a while, so its copy of `meta` may be outdated.
    pub is_isolated: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LinkState {
    #[default]
    Working,
    /// A probe has failed recently.
    Suspect,
    /// The link was broken recently, and may be flapping.
    Unstable,
    /// Several probes have failed, including the last one.
    Broken,
}

/// A leader's view of one follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReplicaState {
    Current,
    /// It has not caught up, which is normal for a moment after a restart or an election.
    Lagging,
    /// It keeps lagging, but makes progress.
    Behind,
    /// It answers, but makes no progress.
    Stalled,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskState {
    #[default]
    Working,
    /// An fsync has taken a second recently.
    Slow,
    Full,
    /// An fsync does not return.
    Hanging,
}

impl DiskState {
    pub(crate) fn takes_writes(self) -> bool {
        matches!(self, Self::Working | Self::Slow)
    }
}

//! What `meta` knows of the cluster itself: its nodes, and which of them hold which shard.

use serde::{Deserialize, Serialize};

use crate::ids::{NodeId, ShardId};

/// What is fixed when a cluster is founded. The value of the setting [`Self::SETTING`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSettings {
    /// UUID text; two clusters never merge.
    pub cluster_id: String,
    /// Number of activations groups, 1 to 64.
    pub shards: u16,
}

impl ClusterSettings {
    pub const SETTING: &str = "cluster";
}

/// Every node that ever joined, by its number. The value of the setting [`Self::SETTING`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeTable(pub Vec<NodeEntry>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeEntry {
    pub node: NodeId,
    pub name: String,
    /// `host:port` at which its peers reach it; empty: it is alone and has none.
    pub address: String,
    /// Made by the node before it joined, so that one that asks twice gets one number.
    pub ticket: String,
    /// It was removed for good. The entry stays, so that its number is not given again and it can be told.
    pub removed: bool,
}

impl NodeTable {
    pub const SETTING: &str = "nodes";

    pub fn get(&self, node: NodeId) -> Option<&NodeEntry> {
        self.0.iter().find(|entry| entry.node == node)
    }

    /// Those that were not removed.
    pub fn members(&self) -> impl Iterator<Item = &NodeEntry> {
        self.0.iter().filter(|entry| !entry.removed)
    }

    /// The number of the next node that joins.
    pub fn next(&self) -> NodeId {
        NodeId(self.0.iter().map(|entry| entry.node.0).max().unwrap_or(0) + 1)
    }
}

/// The nodes that are to hold each shard, the one that leads it best first. The value of the setting [`Self::SETTING`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardMap(pub Vec<Vec<NodeId>>);

impl ShardMap {
    pub const SETTING: &str = "shards";

    /// Is `node` to hold any shard?
    pub fn names(&self, node: NodeId) -> bool {
        self.0.iter().any(|replicas| replicas.contains(&node))
    }

    pub fn replicas(&self, shard: ShardId) -> &[NodeId] {
        self.0.get(usize::from(shard.0)).map_or(&[], Vec::as_slice)
    }
}

//! The bodies of `/nodes`.

use std::collections::BTreeSet;

use protocol::ActivationId;
use serde::{Deserialize, Serialize};

/// One node, in `whisp node list`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    pub id: u64,
    pub name: String,
    /// Advertised cluster address as `host:port`; empty if the node has none.
    pub address: String,
    pub state: NodeState,
    /// API address as `host:port`. Like `version`, empty while gossip does not report the node as live.
    pub api_addr: String,
    pub version: String,
    pub running: u32,
    pub queued: u32,
    /// Container memory that is free or reclaimable.
    pub memory_free_mb: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    /// The node that served this request.
    Here,
    Live,
    /// It takes no new work.
    Draining,
    /// Gossip does not report the node as live.
    Silent,
}

/// An element of the response to `GET /nodes`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ListedNode {
    #[serde(flatten)]
    pub info: NodeInfo,
    #[serde(flatten)]
    pub labels: NodeLabels,
    /// Whether it has been down for so long that it holds no vote and no shard.
    #[serde(default)]
    pub evicted: bool,
}

/// What decides which data and work a node gets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeLabels {
    pub role: NodeRole,
    pub zone: Option<String>,
    pub tags: BTreeSet<String>,
    pub architecture: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeRole {
    #[default]
    All,
    Compute,
    Data,
}

impl NodeRole {
    /// Whether the node may vote and hold shards.
    pub fn stores_data(self) -> bool {
        self != Self::Compute
    }

    pub fn runs_code(self) -> bool {
        self != Self::Data
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::All => "all",
            Self::Compute => "compute",
            Self::Data => "data",
        }
    }
}

/// Selects a node by name or ID.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WhichNode {
    pub node: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DrainNode {
    /// Node name or ID; `None` selects the local node.
    pub node: Option<String>,
    pub on: bool,
}

/// The request of `POST /nodes/remove`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RemoveNode {
    /// Node name or ID.
    pub node: String,
    /// Also ends settings that stored data needs. Omitted if false, because earlier releases refuse the member.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

/// The response to `POST /nodes/remove`.
#[derive(Debug, Serialize, Deserialize)]
pub struct RemovalAccepted {
    /// Names of the nodes that are down and keep replicas from moving.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits_for: Vec<String>,
    /// The shared settings whose values have ended with the node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ended_settings: Vec<String>,
}

/// A task as an operator sees it. The command is left out, because it belongs to the namespace.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RunningTask {
    pub id: ActivationId,
    /// `namespace/[package/]name`.
    pub app: String,
    pub process: String,
    /// When its time limit and its grace period will have passed, in milliseconds since the epoch.
    pub ends_by_ms: u64,
}

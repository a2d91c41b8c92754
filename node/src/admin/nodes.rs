//! The nodes of the cluster, as one of them knows them, and what can be done to them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use protocol::{NodeId, peer::invoke::Drain};
use raft_store::StoreError;
use serde::{Deserialize, Serialize};
use whisp_cluster::{
    membership::{TableError, reconciler},
    raft::{
        Groups,
        consistency::{CompareError, Compared},
    },
};
use whisp_transport::liveness::Members;

use crate::invoke::Invoker;

/// Patience with a node that is told to drain.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Times beyond it may not fit a clock.
const LONGEST_COMPARISON: Duration = Duration::from_secs(24 * 3600);

/// One node, in `whisp node list`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeInfo {
    pub id: u64,
    pub name: String,
    /// `host:port` at which the others reach it; empty: nowhere.
    pub address: String,
    pub state: NodeState,
    /// `host:port` of its API and its version; empty while nothing is heard of it.
    pub api_addr: String,
    pub version: String,
    pub running: u32,
    pub queued: u32,
    /// What its containers may take, and what of it is free or would be freed.
    pub memory_free_mb: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    /// It was asked.
    Here,
    Live,
    /// It takes no new work.
    Draining,
    /// Nothing is heard of it.
    Silent,
}

/// Which node; its name or its number.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WhichNode {
    pub node: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DrainNode {
    /// `None`: the one that is asked.
    pub node: Option<String>,
    pub on: bool,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CompareReplicas {
    /// Patience with nodes that hold much.
    pub timeout_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    pub token: String,
}

/// Why nothing was done to a node.
#[derive(Debug, thiserror::Error)]
pub enum NodesError {
    #[error("there is no node {0}; `whisp node list` names them")]
    Unknown(String),
    #[error("several nodes are called {0}: give the number, {1}")]
    Ambiguous(String, String),
    #[error("node {0} cannot be told: {1}")]
    Unreachable(NodeId, String),
    #[error(transparent)]
    Table(#[from] TableError),
    #[error(transparent)]
    Compare(#[from] CompareError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl NodesError {
    /// Must the asker do something about it?
    pub fn is_askers(&self) -> bool {
        match self {
            Self::Unknown(_) | Self::Ambiguous(..) => true,
            Self::Unreachable(..) | Self::Compare(_) | Self::Store(_) => false,
            Self::Table(error) => !matches!(error, TableError::Propose(_) | TableError::Unreadable(_)),
        }
    }
}

/// The nodes as this one knows them.
#[derive(Clone)]
pub struct Nodes {
    pub groups: Groups,
    pub members: Members,
    pub invoker: Invoker,
    pub api_addr: String,
    /// This node takes no new work.
    pub draining: Arc<AtomicBool>,
    pub token: String,
}

impl Nodes {
    /// All members, by number.
    ///
    /// # Errors
    /// If the table cannot be read.
    pub fn list(&self) -> Result<Vec<NodeInfo>, NodesError> {
        let (table, live) = (self.groups.node_table()?.value, self.members.live());
        let info = table.members().map(|entry| {
            let member = live.iter().find(|member| member.node == entry.node);
            let here = entry.node == self.groups.node();
            let load = match member {
                // Of itself a node hears nothing.
                _ if here => self.invoker.load(),
                member => member.map(|member| member.load.clone()).unwrap_or_default(),
            };
            let draining = if here { self.draining.load(Ordering::SeqCst) } else { load.draining };
            NodeInfo {
                id: entry.node.0,
                name: entry.name.clone(),
                address: entry.address.clone(),
                state: match (draining, here, member) {
                    (true, ..) => NodeState::Draining,
                    (false, true, _) => NodeState::Here,
                    (false, false, Some(_)) => NodeState::Live,
                    (false, false, None) => NodeState::Silent,
                },
                api_addr: if here {
                    self.api_addr.clone()
                } else {
                    member.map_or_else(String::new, |m| m.api_addr.clone())
                },
                version: match member {
                    _ if here => env!("CARGO_PKG_VERSION").to_owned(),
                    Some(member) => member.version.clone(),
                    None => String::new(),
                },
                running: load.running,
                queued: load.queued,
                memory_free_mb: load.memory_free_mb + load.memory_reclaimable_mb,
            }
        });
        Ok(info.collect())
    }

    /// Lets a node take no new work and lead nothing, or does so no more. It stays so when it is started again.
    ///
    /// # Errors
    /// [`NodesError`].
    pub async fn drain(&self, which: &DrainNode) -> Result<(), NodesError> {
        let node = match &which.node {
            Some(name) => self.find(name)?,
            None => self.groups.node(),
        };
        if node == self.groups.node() {
            return Ok(reconciler::drain(&self.groups, &self.draining, which.on).await?);
        }
        let told = self.groups.peers().call(node, &Drain { on: which.on }, DRAIN_TIMEOUT).await;
        told.map_err(|error| NodesError::Unreachable(node, error.to_string()))
    }

    /// Removes a node for good.
    ///
    /// # Errors
    /// [`NodesError`].
    pub async fn remove(&self, which: &WhichNode) -> Result<(), NodesError> {
        Ok(self.groups.remove_node(self.find(&which.node)?).await?)
    }

    /// Says of every group whether all its replicas are equal.
    ///
    /// # Errors
    /// [`NodesError::Compare`] if nothing was compared.
    pub async fn compare_replicas(&self, how: &CompareReplicas) -> Result<Vec<Compared>, NodesError> {
        let within = Duration::from_millis(how.timeout_ms).min(LONGEST_COMPARISON);
        Ok(self.groups.compare_replicas(within).await?)
    }

    fn find(&self, name: &str) -> Result<NodeId, NodesError> {
        let table = self.groups.node_table()?.value;
        let number = name.parse().ok();
        let found = table.members().filter(|entry| entry.name == name || Some(entry.node.0) == number);
        let found: Vec<NodeId> = found.map(|entry| entry.node).collect();
        match found[..] {
            [] => Err(NodesError::Unknown(name.to_owned())),
            [node] => Ok(node),
            _ => {
                let numbers: Vec<String> = found.iter().map(ToString::to_string).collect();
                Err(NodesError::Ambiguous(name.to_owned(), numbers.join(" or ")))
            }
        }
    }
}

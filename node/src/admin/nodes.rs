//! Node administration: list, drain, remove, and compare replicas.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use protocol::{NodeId, peer::invoke::Drain};
use raft_store::StoreError;
use whisp_admin_api::{
    CompareReplicas, DrainNode, ListedNode, NodeInfo, NodeState, RemovalAccepted, RemoveNode, RunningTask, WhichNode,
    enumerate,
};
use whisp_apps::task_list::TaskList;
use whisp_cluster::{
    health::DiskState,
    membership::{TableError, reconciler, removal::Removal},
    raft::{Groups, consistency::Compared},
    roster::Roster,
};
use whisp_invoke::Invoker;
use whisp_transport::liveness::Members;

use super::{error::AdminError, problems::node_name};
use crate::config::shared::ending::SettingsReview;

/// Timeout of the drain request to a peer.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a node operation failed.
#[derive(Debug, thiserror::Error)]
pub enum NodesError {
    #[error("there is no node {0}; see `whisp node list`")]
    Unknown(String),
    #[error("several nodes are named {0}; specify the ID: {1}")]
    Ambiguous(String, String),
    #[error("failed to reach node {0}: {1}")]
    Unreachable(NodeId, String),
    #[error(transparent)]
    Table(#[from] TableError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl NodesError {
    /// Whether this is a client error.
    pub fn is_askers(&self) -> bool {
        match self {
            Self::Unknown(_) | Self::Ambiguous(..) => true,
            Self::Unreachable(..) | Self::Store(_) => false,
            Self::Table(error) => !matches!(error, TableError::Propose(_) | TableError::Unreadable(_)),
        }
    }
}

/// Why a node was not removed.
pub(super) enum RemovalError {
    /// The removal needs nodes that are down, or stored data needs its settings.
    Refused(String),
    Failed(NodesError),
}

impl From<TableError> for RemovalError {
    fn from(error: TableError) -> Self {
        Self::Failed(error.into())
    }
}

impl From<RemovalError> for AdminError {
    fn from(error: RemovalError) -> Self {
        match error {
            RemovalError::Refused(text) => Self::refused(text),
            RemovalError::Failed(error) => error.into(),
        }
    }
}

/// This node's view of the cluster's nodes.
#[derive(Clone)]
pub struct Nodes {
    pub groups: Groups,
    pub members: Members,
    pub invoker: Invoker,
    pub task_list: TaskList,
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
                // The liveness view does not include the local node.
                _ if here => self.invoker.load(),
                member => member.map(|member| member.load.clone()).unwrap_or_default(),
            };
            // A node that cannot create containers also advertises itself as draining.
            let conditions = self.members.conditions(entry.node);
            let is_peer_drained = load.draining && (conditions.is_drained || !conditions.cannot_create_containers);
            let draining = if here { self.draining.load(Ordering::SeqCst) } else { is_peer_drained };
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

    pub(super) fn list_with_labels(&self) -> Result<Vec<ListedNode>, NodesError> {
        let (nodes, roster) = (self.list()?, self.groups.roster());
        let labelled = nodes.into_iter().map(|info| {
            let node = NodeId(info.id);
            ListedNode { info, labels: roster.labels(node).clone(), evicted: roster.evicted.contains(&node) }
        });
        Ok(labelled.collect())
    }

    /// Drains or undrains a node. A drained node takes no new work and leads no group, even after a restart.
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

    /// The tasks that run on a node.
    pub(super) async fn tasks(&self, which: &WhichNode) -> Result<Vec<RunningTask>, NodesError> {
        let node = self.find(&which.node)?;
        self.task_list.tasks_on(node).await.map_err(|error| NodesError::Unreachable(node, error.to_string()))
    }

    pub(super) async fn request_removal(&self, which: &RemoveNode) -> Result<RemovalAccepted, RemovalError> {
        let node = self.find(&which.node).map_err(RemovalError::Failed)?;
        let settings = SettingsReview::new(node);
        let review = |before: &Roster, after: &Roster| match settings.check(before, after) {
            Err(_) if which.force => Ok(()),
            checked => checked,
        };
        let removal = self.groups.request_removal(node, &review).await?;
        let table = self.groups.node_table()?.value;
        let name = |node: &NodeId| node_name(&table, *node);
        let (down, reason, alternative) = match removal {
            Removal::Accepted { waits_for } => {
                let waits_for = waits_for.iter().map(name).collect();
                return Ok(RemovalAccepted { waits_for, ended_settings: settings.report() });
            }
            Removal::Vetoed(reason) => {
                let fix = "configure another node likewise and restart it, or accept the loss with --force";
                let text = format!("refusing to remove {}, because {reason}; {fix}", name(&node));
                return Err(RemovalError::Refused(text));
            }
            Removal::NeededForQuorum { down } => {
                (down, "the other nodes would have no quorum".to_owned(), "add a node, or remove a lost node instead")
            }
            Removal::NoQuorum { group, down } => (
                down,
                format!("{group} has no quorum to change its members"),
                "or see `whisp status` after a permanent loss",
            ),
        };
        let health = self.groups.health();
        // Only a running node reports on its disk.
        let is_running = |other: &NodeId| health.disk(*other) != DiskState::Working;
        let remedies = enumerate(
            down.iter().map(|other| super::stop_check::remedy(*other, &name(other), is_running(other), &health)),
        );
        let text = format!("refusing to remove {}, because {reason}; {remedies} first, {alternative}", name(&node));
        Err(RemovalError::Refused(text))
    }

    /// Compares the replicas of every group.
    ///
    /// # Errors
    /// [`NodesError::Table`] if nothing was compared.
    pub async fn compare_replicas(&self, how: &CompareReplicas) -> Result<Vec<Compared>, NodesError> {
        Ok(self.groups.compare_replicas(how.timeout()).await?)
    }

    pub(super) fn find(&self, name: &str) -> Result<NodeId, NodesError> {
        find(&self.groups, name)
    }
}

/// The member with this name or ID.
pub(crate) fn find(groups: &Groups, name: &str) -> Result<NodeId, NodesError> {
    let table = groups.node_table()?.value;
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

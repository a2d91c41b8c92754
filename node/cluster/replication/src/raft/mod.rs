//! The Raft groups of this node. All proposals and leader reads go through [`Groups`].
//!
//! | module | job |
//! | --- | --- |
//! | `requests` | the read and write methods of [`Groups`] |
//! | [`proposer`] | batching shard ops into log entries |
//! | `routing`, `leader` | finding a group's leader, and forwarding requests to it with retries |
//! | `leadership` | running background loops while this node leads a group |
//! | `auditor` | the hook that adds audit entries to writes |
//! | `level` | the feature level, which bounds what may be proposed |
//! | `query` | shard reads on the leader |
//! | `kv` | reads of key-value stores for usage reports and `whisp dev` |
//! | `node_table` | reading the node registry |
//! | `reads` | the read leases that this node holds and grants |
//! | `opening`, `group` | opening all groups, and initializing one |
//! | `timers`, `latency` | the running timers, and the timeouts that grow with measured latency |
//! | `elections` | when a replica may campaign |
//! | `heartbeats` | acknowledging heartbeats ahead of a slow disk |
//! | `quiescence`, `heartbeat_batch` | stopping the ticks of idle shards, and coalescing their heartbeats |
//! | `network`, `server` | sending and answering Raft RPCs and snapshots |
//! | `acknowledgements` | what each follower must still have |
//! | `shared_health` | the latest health of the members |
//! | `failure` | noticing a replica that has stopped |
//! | `notifications` | notifying caches and watchers of applied changes |
//! | [`backup_snapshots`] | point-in-time snapshots for backups |
//! | [`consistency`] | comparing replicas by checksum |
//! | `report`, `counts` | state and counters for status and metrics |

pub(crate) mod acknowledgements;
pub(crate) mod auditor;
pub mod backup_snapshots;
pub mod consistency;
mod counts;
mod elections;
pub mod end_signals;
mod error;
mod failure;
pub(crate) mod group;
mod heartbeat_batch;
mod heartbeats;
mod kv;
pub(crate) mod latency;
pub(crate) mod leader;
pub mod leadership;
pub(crate) mod level;
mod maps;
pub(crate) mod network;
pub(crate) mod node_table;
pub(crate) mod notifications;
pub(crate) mod opening;
pub mod proposer;
mod query;
mod quiescence;
pub(crate) mod reads;
pub(crate) mod report;
mod requests;
mod routing;
mod server;
mod shared_health;
pub(crate) mod timers;

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use protocol::{EntityName, NodeId, SessionId, ShardId, cluster::ClusterSettings, command::MAX_ENTRY};
use raft_store::{GroupId, Raft, Store};
use tokio_util::sync::CancellationToken;
pub use whisp_admin_api::GroupReport;
use whisp_base::{task::boxed, thread_safe::ThreadSafe};
use whisp_transport::{liveness::Members, peers::Peers};

use self::{
    acknowledgements::Acknowledgements, auditor::Auditor, backup_snapshots::BackupSnapshots, counts::Counts,
    leader::is_alone, notifications::Notifications, proposer::Proposer, quiescence::Quiescence, reads::Reads,
    server::Hosted, timers::NodeTimers,
};
pub use self::{
    error::{ProposeError, StartError},
    opening::Setup,
    timers::GroupTimers,
};
use crate::shared_index::SharedIndex;

/// Maximum encoded size of a command or op, in bytes. Leaves space for the entry's envelope.
pub const MAX_COMMAND: usize = MAX_ENTRY - 1024;
/// A write that is not answered by then is refused with 503; its outcome is unknown. Longer on slow disks and links.
pub const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether the local replica of `meta` is known to be current for an invocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    UpToDate,
    /// No leader confirmed it in time.
    Stale,
}

/// All groups of this node. Cheap to clone.
#[derive(Clone)]
pub struct Groups(Arc<ThreadSafe<Inner>>);

struct Inner {
    node: NodeId,
    store: Store,
    peers: Peers,
    address: Arc<str>,
    timers: Arc<NodeTimers>,
    settings: ClusterSettings,
    hosted: Hosted,
    quiescence: Arc<Quiescence>,
    acknowledgements: Acknowledgements,
    notifications: Arc<Notifications>,
    reads: Arc<Reads>,
    /// Coalesces read index requests to the leader of `meta`.
    read_index: SharedIndex,
    backup_snapshots: BackupSnapshots,
    proposers: OnceLock<Vec<Proposer>>,
    gossip: OnceLock<Members>,
    health: shared_health::SharedHealth,
    roster: node_table::CachedRoster,
    /// Last known leaders of remote groups, by group number; 0: unknown.
    leaders: Vec<AtomicU64>,
    /// By group number. See [`Groups::lock_voters`].
    voter_locks: Vec<tokio::sync::Mutex<()>>,
    /// The incarnation of this process; 0 before it has one.
    incarnation: AtomicU64,
    sequence: AtomicU64,
    /// The highest feature level read so far.
    feature_level: AtomicU32,
    /// When this node lost contact with the leader, in milliseconds of the boot clock; 0: in contact.
    cut_off: AtomicU64,
    counts: Counts,
    auditor: Box<dyn Auditor>,
    stopping: CancellationToken,
}

/// The shard of all activations of `namespace`. Stable for the life of the cluster: taken from SHA-256.
pub fn shard_of(namespace: &EntityName, shards: u16) -> ShardId {
    ShardId::of(namespace, shards)
}

impl Groups {
    /// Returns false if it was set before.
    pub(crate) fn set_gossip(&self, members: &Members) -> bool {
        self.0.gossip.set(members.clone()).is_ok()
    }

    pub(crate) fn gossip(&self) -> Option<&Members> {
        self.0.gossip.get()
    }

    pub fn node(&self) -> NodeId {
        self.0.node
    }

    pub fn store(&self) -> &Store {
        &self.0.store
    }

    pub(crate) fn auditor(&self) -> &dyn Auditor {
        &*self.0.auditor
    }

    pub fn peers(&self) -> &Peers {
        &self.0.peers
    }

    /// Advertised address; empty if this node does not listen for peers.
    pub fn address(&self) -> &str {
        &self.0.address
    }

    pub fn settings(&self) -> &ClusterSettings {
        &self.0.settings
    }

    pub(crate) fn notifications(&self) -> &Notifications {
        &self.0.notifications
    }

    pub(crate) fn timers(&self) -> &Arc<NodeTimers> {
        &self.0.timers
    }

    pub(crate) fn quiescence(&self) -> &Quiescence {
        &self.0.quiescence
    }

    pub(crate) fn reads(&self) -> &Arc<Reads> {
        &self.0.reads
    }

    pub(crate) fn backup_snapshots(&self) -> &BackupSnapshots {
        &self.0.backup_snapshots
    }

    pub(crate) fn counts(&self) -> &Counts {
        &self.0.counts
    }

    /// The shard of all activations of `namespace`.
    pub fn shard_of(&self, namespace: &EntityName) -> ShardId {
        shard_of(namespace, self.0.settings.shards)
    }

    pub fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.0.settings.shards).map(ShardId)
    }

    /// The session of this process. It changes when the node reconnects after its session expired.
    pub fn session(&self) -> Option<SessionId> {
        let incarnation = self.0.incarnation.load(Ordering::Acquire);
        (incarnation > 0).then_some(SessionId { node: self.0.node, incarnation })
    }

    /// From now on proposals carry this session, so that a repeated one is not done twice.
    pub(crate) fn opened(&self, session: SessionId) {
        self.0.incarnation.store(session.incarnation, Ordering::Release);
    }

    /// Clears the session of this process. If it was not closed, it expires soon.
    pub fn end_session(&self) {
        self.0.incarnation.store(0, Ordering::Release);
    }

    /// The group, if this node holds it.
    pub(crate) fn hosted(&self, group: GroupId) -> Option<Raft> {
        self.0.hosted.read().get(&group).cloned()
    }

    pub(crate) fn hosted_groups(&self) -> Vec<(GroupId, Raft)> {
        let mut groups: Vec<_> = self.0.hosted.read().iter().map(|(group, raft)| (*group, raft.clone())).collect();
        groups.sort_by_key(|(group, _)| *group);
        groups
    }

    /// Whether no local group has another member. A node that has left `meta` may stay in a shard much longer.
    pub(crate) fn are_alone(&self) -> bool {
        self.0.hosted.read().values().all(is_alone)
    }

    /// Stops hosting `group`.
    pub(crate) fn close(&self, group: GroupId) {
        self.0.hosted.write().remove(&group);
    }

    pub(crate) fn host(&self) -> group::Host {
        let Inner { node, store, peers, address, timers, hosted, quiescence, notifications, .. } = &**self.0;
        group::Host {
            node: *node,
            store: store.clone(),
            peers: peers.clone(),
            address: Arc::clone(address),
            timers: Arc::clone(timers),
            hosted: Arc::clone(hosted),
            quiescence: Arc::clone(quiescence),
            acknowledgements: self.0.acknowledgements.clone(),
            notifications: Arc::clone(notifications),
            founding: false,
        }
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.0.stopping.is_cancelled()
    }

    /// A token that is cancelled at shutdown, to stop background tasks.
    pub fn stopped(&self) -> CancellationToken {
        self.0.stopping.clone()
    }

    /// Ends all groups. What was acknowledged is on disk already.
    #[boxed]
    pub async fn shutdown(&self) {
        self.0.stopping.cancel();
        self.0.peers.stop().await;
        for (_, raft) in self.hosted_groups() {
            if let Err(error) = raft.shutdown().await {
                tracing::warn!(%error, "failed to shut down Raft group cleanly");
            }
        }
        self.0.hosted.write().clear();
        self.0.notifications.remove_observers();
    }
}

/// A setting of the cluster.
#[derive(Debug, Clone)]
pub struct Setting<T> {
    pub revision: protocol::Revision,
    pub value: T,
}

#[cfg(test)]
mod tests;

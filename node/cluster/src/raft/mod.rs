//! The Raft groups of this node. All proposals and leader reads go through [`Groups`].
//!
//! | module | job |
//! | --- | --- |
//! | `requests` | the read and write methods of [`Groups`] |
//! | [`proposer`] | batching shard ops into log entries |
//! | `leader` | forwarding requests to a group's leader, with retries |
//! | `level` | the feature level, which bounds what may be proposed |
//! | `query` | shard reads on the leader |
//! | `kv` | reads of key-value stores for usage reports and `whisp dev` |
//! | `shared_index` | coalescing concurrent read index requests |
//! | `group` | opening and initializing one group |
//! | `elections` | when a replica may campaign |
//! | `heartbeats` | acknowledging heartbeats ahead of a slow disk |
//! | `quiescence`, `heartbeat_batch` | stopping the ticks of idle shards, and coalescing their heartbeats |
//! | `network`, `server` | sending and answering Raft RPCs and snapshots |
//! | `acknowledgements` | what each follower must still have |
//! | `failure` | noticing a replica that has stopped |
//! | `notifications` | notifying caches and watchers of applied changes |
//! | [`backup_snapshots`] | point-in-time snapshots for backups |
//! | [`consistency`] | comparing replicas by checksum |

pub(crate) mod acknowledgements;
pub mod backup_snapshots;
pub mod consistency;
mod elections;
mod failure;
pub(crate) mod group;
mod heartbeat_batch;
mod heartbeats;
mod kv;
pub(crate) mod leader;
mod level;
pub(crate) mod network;
pub(crate) mod notifications;
pub mod proposer;
mod query;
mod quiescence;
mod requests;
mod server;
pub(crate) mod shared_index;

use std::{
    collections::HashMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use openraft::async_runtime::WatchReceiver;
use parking_lot::RwLock;
use protocol::{
    EntityName, ErrorCode, NodeId, SessionId, ShardId,
    cluster::{ClusterSettings, NodeTable, ShardMap},
    command::MAX_ENTRY,
    level::FeatureLevel,
    messages,
    peer::{
        copy::OpenCopy,
        leader::{ProposeMeta, ProposeOps, QueryShard, ReadIndex},
    },
};
use raft_store::{GroupId, Observer, Raft, Store, Timers};
use rand::seq::IteratorRandom;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use whisp_base::task::{self, boxed};
use whisp_transport::{liveness::Members, peers::Peers};

use self::{
    acknowledgements::Acknowledgements,
    backup_snapshots::BackupSnapshots,
    heartbeat_batch::HeartbeatBatches,
    leader::{Leader, is_alone},
    notifications::Notifications,
    proposer::Proposer,
    quiescence::Quiescence,
    server::Hosted,
    shared_index::SharedIndex,
};
use crate::{
    membership::{identity_check, lossy_leader},
    metrics::Counts,
    read_lease::renewal::Reads,
    timing::NodeTimers,
};

const LOG_TARGET: &str = "node::cluster::raft";

/// Maximum encoded size of a command or op, in bytes. Leaves space for the entry's envelope.
pub const MAX_COMMAND: usize = MAX_ENTRY - 1024;
/// A write that is not answered by then is refused with 503; its outcome is unknown. Longer on slow disks and links.
pub const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Raft timers of the groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupTimers {
    pub meta: Timers,
    pub shards: Timers,
}

impl GroupTimers {
    pub(crate) fn of(&self, group: GroupId) -> Timers {
        match group {
            GroupId::Meta => self.meta,
            GroupId::Shard(_) => self.shards,
        }
    }
}

/// Why a proposal has no reply.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    #[error("{what} ({0})", what = messages::NO_LEADER)]
    NotLeader(String),
    #[error("not committed in time; the outcome is unknown")]
    Timeout,
    /// Backpressure: writes arrive faster than they commit, and the op was not proposed.
    #[error("proposal queue is full; nothing was proposed")]
    Busy,
    #[error("{bytes} bytes do not fit into one log entry")]
    TooLarge { bytes: usize },
    #[error("Raft group failed: {0}")]
    Fatal(String),
    #[error("the node is stopping")]
    Stopped,
}

impl ProposeError {
    /// Whether the error is transient, so that a retry may succeed. The proposal may already have been committed.
    pub fn may_pass(&self) -> bool {
        matches!(self, Self::Timeout | Self::Busy | Self::NotLeader(_))
    }

    /// The message for the client of a management request.
    pub fn text(&self) -> &'static str {
        match self {
            Self::NotLeader(_) => messages::NO_LEADER,
            Self::Timeout => messages::NOT_CONFIRMED,
            Self::Busy => messages::WRITES_QUEUE,
            Self::TooLarge { .. } => messages::default_text(ErrorCode::TooLarge),
            Self::Stopped => messages::NODE_STOPS,
            Self::Fatal(_) => messages::default_text(ErrorCode::Unavailable),
        }
    }
}

/// Why the groups did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Open(#[from] raft_store::OpenError),
    #[error(transparent)]
    Store(#[from] raft_store::StoreError),
    #[error("failed to start group {group}: {reason}")]
    Group { group: GroupId, reason: String },
    #[error("failed to initialize cluster settings: {0}")]
    Settings(String),
}

/// Arguments of [`Groups::start`].
pub struct Setup {
    pub node: NodeId,
    pub store: Store,
    pub peers: Peers,
    /// Advertised `host:port`; empty if this node does not listen for peers.
    pub address: String,
    pub timers: GroupTimers,
    pub observer: Arc<dyn Observer>,
    /// The settings of the new cluster, if this node starts or resumes its bootstrap.
    pub founding: Option<ClusterSettings>,
}

/// Whether the local replica of `meta` is known to be current for an invocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    UpToDate,
    /// No leader confirmed it in time.
    Stale,
}

/// All groups of this node. Cheap to clone.
#[derive(Clone)]
pub struct Groups(Arc<Inner>);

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
    /// Last known leaders of remote groups, by group number; 0: unknown.
    leaders: Vec<AtomicU64>,
    /// The incarnation of this process; 0 before it has one.
    incarnation: AtomicU64,
    sequence: AtomicU64,
    /// The highest feature level read so far.
    feature_level: AtomicU32,
    /// When this node lost contact with the leader, in milliseconds of the boot clock; 0: in contact.
    cut_off: AtomicU64,
    counts: Counts,
    untrimmed: crate::audit::Untrimmed,
    stopping: CancellationToken,
}

/// The shard of all activations of `namespace`. Stable for the life of the cluster: taken from SHA-256.
pub fn shard_of(namespace: &EntityName, shards: u16) -> ShardId {
    ShardId::of(namespace, shards)
}

impl Groups {
    /// Opens the groups that this node hosts. A founder creates them, or resumes an interrupted bootstrap. Other nodes
    /// return once they have the cluster settings, from disk or from the leader.
    ///
    /// Runs on the Raft runtime.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn start(setup: Setup) -> Result<Self, StartError> {
        let timers = Arc::new(NodeTimers::fixed(setup.timers));
        Self::start_with(setup, timers).await
    }

    /// Like [`Self::start`], with the timers from [`crate::timing::choose`] in place of [`Setup::timers`].
    ///
    /// # Errors
    /// [`StartError`].
    #[boxed]
    pub async fn start_with(setup: Setup, timers: Arc<NodeTimers>) -> Result<Self, StartError> {
        let Setup { node, store, peers, address, observer, founding, .. } = setup;
        let address: Arc<str> = address.into();
        // The local registry may be stale until replication resumes.
        let table = group::setting::<NodeTable>(&store, NodeTable::SETTING)?;
        let alone = table.as_ref().map_or(founding.is_some(), |table| table.value.0.len() <= 1);
        if let Some(table) = table {
            for entry in table.value.members().filter(|entry| entry.node != node && !entry.address.is_empty()) {
                peers.learn(entry.node, &entry.address);
            }
        }
        let notifications = Arc::new(Notifications::new(observer));
        let hosted: Hosted = Arc::new(RwLock::new(HashMap::new()));
        let quiescence = Arc::new(Quiescence::new(HeartbeatBatches::new(peers.clone())));
        let mut host = group::Host {
            node,
            store,
            peers,
            address,
            timers,
            hosted,
            quiescence,
            acknowledgements: Acknowledgements::default(),
            notifications,
            founding: founding.is_some(),
        };
        let reads = Arc::new(Reads::new(node, host.store.meta(), Arc::clone(&host.timers), alone));
        server::serve(&host, &reads);
        identity_check::serve_evidence(&host.peers, &host.acknowledgements);
        let meta = host.open(GroupId::Meta).await?;
        let settings = match founding {
            Some(wanted) => group::found(&meta, &host, &wanted).await?,
            None => {
                if group::setting::<ClusterSettings>(&host.store, ClusterSettings::SETTING)?.is_none() {
                    let address = &host.address;
                    tracing::info!(
                        target: LOG_TARGET,
                        "waiting for the leader to replicate the cluster state to {address} (--advertise-addr)"
                    );
                }
                host.notifications.heard(&host.store, ClusterSettings::SETTING).await?
            }
        };
        for shard in (0..settings.shards).map(|shard| GroupId::Shard(ShardId(shard))) {
            // Include departing replicas: they vote until their replacements can.
            if host.founding || host.store.holds(shard)? {
                host.open(shard).await?;
            }
        }
        host.founding = false;
        let group::Host {
            node,
            store,
            peers,
            address,
            timers,
            hosted,
            quiescence,
            acknowledgements,
            notifications,
            ..
        } = host;
        let groups = Self(Arc::new(Inner {
            leaders: (0..=settings.shards).map(|_| AtomicU64::new(0)).collect(),
            node,
            store,
            peers,
            address,
            timers,
            settings,
            hosted,
            quiescence,
            acknowledgements,
            notifications,
            reads,
            read_index: SharedIndex::default(),
            backup_snapshots: BackupSnapshots::default(),
            proposers: OnceLock::new(),
            gossip: OnceLock::new(),
            incarnation: AtomicU64::new(0),
            sequence: AtomicU64::new(0),
            feature_level: AtomicU32::new(FeatureLevel::ACTIONS.0),
            cut_off: AtomicU64::new(0),
            counts: Counts::default(),
            untrimmed: Default::default(),
            stopping: CancellationToken::new(),
        }));
        let proposers = groups.shards().map(|shard| Proposer::start(&groups, shard)).collect();
        // Set nowhere else.
        let _ = groups.0.proposers.set(proposers);
        groups.answer::<ProposeMeta>();
        groups.answer::<ReadIndex>();
        groups.answer::<ProposeOps>();
        groups.answer::<QueryShard>();
        groups.answer::<kv::GetKvSizes>();
        groups.answer::<kv::ReadKvBatch>();
        groups.answer::<OpenCopy>();
        groups.backup_snapshots().serve(&groups);
        groups.serve_checksums();
        groups.serve_surveys();
        Ok(groups)
    }

    /// The groups of a node that is a cluster of its own, with `shards` activations groups if it is new.
    ///
    /// # Errors
    /// [`StartError`].
    #[boxed]
    pub async fn alone(
        store: Store,
        shards: u16,
        timers: GroupTimers,
        observer: Arc<dyn Observer>,
    ) -> Result<Self, StartError> {
        let founding = Some(ClusterSettings { cluster_id: uuid::Uuid::new_v4().to_string(), shards });
        let (node, peers, address) = (NodeId(1), Peers::none(), String::new());
        Self::start(Setup { node, store, peers, address, timers, observer, founding }).await
    }

    /// Lets gossip inform reports, session expiry and leadership. Call it once, on the Raft runtime.
    #[doc(hidden)]
    pub fn use_gossip(&self, members: &Members) {
        if self.0.gossip.set(members.clone()).is_ok() {
            task::spawn(lossy_leader::run(self.clone(), members.clone()));
        }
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

    pub(crate) fn untrimmed(&self) -> &crate::audit::Untrimmed {
        &self.0.untrimmed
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

    /// Whether this node leads `shard`. Periodic shard maintenance runs on the leader.
    pub fn leads(&self, shard: ShardId) -> bool {
        matches!(self.leader(GroupId::Shard(shard)), Leader::Here(_))
    }

    /// Whether this node believes that it leads `meta`.
    #[doc(hidden)]
    pub fn leads_meta(&self) -> bool {
        matches!(self.leader(GroupId::Meta), Leader::Here(_))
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
        let Inner { node, store, peers, address, timers, hosted, quiescence, notifications, .. } = &*self.0;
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

    /// Who leads `group`, as far as this node knows.
    pub(crate) fn leader(&self, group: GroupId) -> Leader {
        if let Some(raft) = self.hosted(group) {
            let leader = raft.metrics().borrow_watched().current_leader;
            if leader == Some(self.0.node.0) {
                return Leader::Here(raft);
            }
            // A replica outside the membership does not learn of elections.
            let has_joined = leader.is_some() || raft.voter_ids().any(|voter| voter == self.0.node.0);
            if has_joined && self.should_hold(group) {
                return leader.map_or(Leader::Unknown, |leader| Leader::There(NodeId(leader)));
            }
        }
        match self.0.leaders[group.number() as usize].load(Ordering::Relaxed) {
            0 => self.some_replica(group).map_or(Leader::Unknown, Leader::There),
            leader => Leader::There(NodeId(leader)),
        }
    }

    fn should_hold(&self, group: GroupId) -> bool {
        let GroupId::Shard(shard) = group else { return true };
        // If the disk cannot be read, this node is of no use anyway.
        group::is_held_by(&self.0.store, shard, self.0.node).unwrap_or(true)
    }

    /// Any other node that should hold `group`: it knows who leads.
    fn some_replica(&self, group: GroupId) -> Option<NodeId> {
        let GroupId::Shard(shard) = group else { return None };
        let map = self.setting::<ShardMap>(ShardMap::SETTING).ok()??;
        let (others, lost) =
            (map.value.replicas(shard).iter().copied().filter(|node| *node != self.0.node), self.lost());
        // Not always the same one, in case it is gone.
        let living = others.clone().filter(|node| !lost.contains(node)).choose(&mut rand::rng());
        living.or_else(|| others.choose(&mut rand::rng()))
    }

    /// The last session of each node that has none any more.
    pub(crate) fn ended_sessions(&self) -> Vec<SessionId> {
        // If the disk cannot be read, this node is of no use anyway.
        let sessions = self.0.store.meta().sessions().unwrap_or_default();
        sessions.iter().filter(|newest| !newest.open).map(|newest| newest.session).collect()
    }

    /// Nodes whose last session has ended. Requests to them are likely to time out.
    pub(crate) fn lost(&self) -> Vec<NodeId> {
        self.ended_sessions().iter().map(|session| session.node).collect()
    }

    /// Clears leader hints that point to lost nodes.
    pub(crate) fn forget_lost_leaders(&self) {
        let lost = self.lost();
        for leader in &self.0.leaders {
            if lost.contains(&NodeId(leader.load(Ordering::Relaxed))) {
                leader.store(0, Ordering::Relaxed);
            }
        }
    }

    /// Updates the leader hint of `group`.
    pub(crate) fn led_by(&self, group: GroupId, leader: Option<NodeId>) {
        let leader = leader.filter(|leader| *leader != self.0.node).map_or(0, |leader| leader.0);
        self.0.leaders[group.number() as usize].store(leader, Ordering::Relaxed);
    }

    /// State of each group that is here, for status and metrics. A leader that is unreachable or lacks a quorum is not
    /// named.
    pub fn report(&self) -> Vec<GroupReport> {
        let reachable = self.reachable();
        let reports = self.hosted_groups().into_iter().map(|(group, raft)| {
            let mut report = GroupReport::of(group, &raft);
            let has_quorum = self.local_quorum(group, &reachable).is_none_or(|quorum| !quorum.is_lost());
            report.leader = report.leader.filter(|leader| has_quorum && reachable.contains(NodeId(*leader)));
            report
        });
        reports.collect()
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
                tracing::warn!(target: LOG_TARGET, %error, "failed to shut down Raft group cleanly");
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

/// What `whisp status` shows of a group.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GroupReport {
    /// `meta` or `shard N`.
    pub group: String,
    pub leader: Option<u64>,
    pub term: u64,
    pub last_log: u64,
    pub applied: u64,
    pub voters: Vec<u64>,
    pub learners: Vec<u64>,
    /// On the leader: the entries that each other member lacks.
    pub lags: Vec<(u64, u64)>,
}

impl GroupReport {
    fn of(group: GroupId, raft: &Raft) -> Self {
        let metrics = raft.metrics().borrow_watched().clone();
        let last_log = metrics.last_log_index.unwrap_or(0);
        let membership = metrics.membership_config.membership();
        let lags = metrics.replication.iter().flatten();
        let lags = lags
            .filter(|(node, _)| **node != metrics.id)
            .map(|(node, matched)| (*node, last_log.saturating_sub(matched.as_ref().map_or(0, |id| id.index))));
        Self {
            group: group.to_string(),
            leader: metrics.current_leader,
            term: metrics.current_term,
            last_log,
            applied: metrics.last_applied.map_or(0, |id| id.index),
            voters: membership.voter_ids().collect(),
            learners: membership.learner_ids().collect(),
            lags: lags.collect(),
        }
    }
}

#[cfg(test)]
mod tests;

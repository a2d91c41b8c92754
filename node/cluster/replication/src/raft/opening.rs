//! Opens all groups of this node, in two steps.

use std::{
    collections::HashMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU32, AtomicU64},
    },
};

use parking_lot::RwLock;
use protocol::{
    NodeId, ShardId,
    cluster::{ClusterSettings, NodeTable},
    level::FeatureLevel,
    peer::{
        copy::OpenCopy,
        leader::{ProposeMeta, ProposeOps, QueryShard, ReadIndex},
    },
};
use raft_store::{GroupId, Observer, Store};
use tokio_util::sync::CancellationToken;
use whisp_base::thread_safe::ThreadSafe;
use whisp_transport::peers::Peers;

use super::{
    Groups, Inner, StartError,
    acknowledgements::Acknowledgements,
    auditor::Auditor,
    backup_snapshots::BackupSnapshots,
    counts::Counts,
    group,
    heartbeat_batch::HeartbeatBatches,
    kv,
    notifications::Notifications,
    proposer::Proposer,
    quiescence::Quiescence,
    reads::Reads,
    server::{self, Hosted},
    shared_health::SharedHealth,
    timers::NodeTimers,
};
use crate::shared_index::SharedIndex;

/// Arguments of [`Groups::start`].
pub struct Setup {
    pub node: NodeId,
    pub store: Store,
    pub peers: Peers,
    /// Advertised `host:port`; empty if this node does not listen for peers.
    pub address: String,
    /// From [`crate::timing::choose`].
    pub timers: Arc<NodeTimers>,
    pub observer: Arc<dyn Observer>,
    /// The settings of the new cluster, if this node starts or resumes its bootstrap.
    pub founding: Option<ClusterSettings>,
}

/// A node that answers Raft's calls, but has no group yet.
pub(crate) struct Opening {
    pub host: group::Host,
    reads: Arc<Reads>,
    founding: Option<ClusterSettings>,
}

impl Opening {
    /// Starts to answer Raft's calls.
    pub fn begin(setup: Setup) -> Result<Self, StartError> {
        let Setup { node, store, peers, address, timers, observer, founding } = setup;
        let address: Arc<str> = address.into();
        // The local registry may be stale until replication resumes.
        let table = group::setting::<NodeTable>(&store, NodeTable::SETTING)?;
        let alone =
            table.as_ref().map_or(founding.is_some(), |table| table.value.0.iter().all(|entry| entry.node == node));
        if let Some(table) = table {
            for entry in table.value.members().filter(|entry| entry.node != node && !entry.address.is_empty()) {
                peers.learn(entry.node, &entry.address);
            }
        }
        let notifications = Arc::new(Notifications::new(observer));
        let hosted: Hosted = Arc::new(RwLock::new(HashMap::new()));
        let quiescence = Arc::new(Quiescence::new(HeartbeatBatches::new(peers.clone())));
        let host = group::Host {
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
        Ok(Self { host, reads, founding })
    }

    /// Opens `meta`, writes or waits for the cluster's settings, opens the shards, and starts to answer requests.
    pub async fn finish(self, auditor: Box<dyn Auditor>) -> Result<Groups, StartError> {
        let Self { mut host, reads, founding } = self;
        let meta = host.open(GroupId::Meta).await?;
        let settings = match founding {
            Some(wanted) => group::found(&meta, &host, &wanted).await?,
            None => {
                if group::setting::<ClusterSettings>(&host.store, ClusterSettings::SETTING)?.is_none() {
                    let address = &host.address;
                    tracing::info!(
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
        let groups = Groups(Arc::new(ThreadSafe::new(Inner {
            voter_locks: (0..=settings.shards).map(|_| tokio::sync::Mutex::new(())).collect(),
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
            health: SharedHealth::new(node),
            roster: RwLock::default(),
            incarnation: AtomicU64::new(0),
            sequence: AtomicU64::new(0),
            feature_level: AtomicU32::new(FeatureLevel::FIRST.0),
            cut_off: AtomicU64::new(0),
            counts: Counts::default(),
            auditor,
            stopping: CancellationToken::new(),
        })));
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
        Ok(groups)
    }
}

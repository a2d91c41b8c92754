//! Starts the Raft groups and gossip of an admitted node, and opens a session.

use std::{
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use protocol::{
    NodeId, ShardId,
    peer::{gossip::NodeLoad, invoke::Drain},
};
use raft_store::{MetaChange, Observer, ShardChange, Store};
use tokio::{
    runtime::{Handle, Runtime},
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use whisp_base::{background::loops, task};
use whisp_cluster::{
    blobs,
    blobs::SharedBlobs,
    membership::{
        bootstrap, compute::departed, identity_check::IdentityCheck, reconciler, removal::standing, shard_placement,
        tolerance,
    },
    peer_clocks::ClockMonitor,
    raft::{Groups, Setup},
    sessions::{lifecycle, recovery, recovery::Inbox},
};
use whisp_entities::{
    Entities, EntityCaches,
    auth::{DataKey, Directory, Generations},
};
use whisp_records::activations::store::Records;
use whisp_transport::liveness::{Members, Myself};

use super::{
    NodeError,
    admission::{Admitted, enter},
    backlog_limit,
    leave_files::LeaveFiles,
    threads::on,
};
use crate::{
    admin::problems::startup::StartupReporter,
    api::Serving,
    config::NodeConfig,
    legacy::{Migration, RollbackCopy},
    shared_settings::SharedSettings,
};

/// How long the founder of an empty cluster listens for the members of an earlier one before it reports ready.
const FOUNDER_DELAY: Duration = Duration::from_millis(1500);

/// A member of a cluster that does not serve yet.
pub(super) struct Joined {
    /// The cluster token at startup.
    pub token: String,
    /// Encrypts secrets at rest.
    pub key: DataKey,
    /// Advertised cluster address; empty if the node has none.
    pub address: String,
    pub store: Store,
    pub groups: Groups,
    pub members: Members,
    /// Like `entity_caches`, updated as `meta` entries are applied.
    pub directory: Arc<Directory>,
    pub entity_caches: Arc<EntityCaches>,
    pub records: Records,
    /// Accepted activations that this node must schedule.
    pub inbox: Inbox,
    /// Set while the node takes no new work and leads no group.
    pub draining: Arc<AtomicBool>,
    /// Set by the caller once the blob store has started.
    pub own_code: Arc<OnceLock<SharedBlobs>>,
    /// Set by the caller once it has opened them.
    pub entities: Arc<OnceLock<Entities>>,
    /// Number of activations that were running when the previous process ended.
    pub lost: u64,
    pub identity_check: IdentityCheck,
    pub settings: SharedSettings,
    pub clocks: ClockMonitor,
    /// Stops a compute node from asking for readmission.
    pub rejoining: CancellationToken,
    joined_at: Instant,
    is_bootstrapping: bool,
    /// The node runs only to hand over its replicas, and never becomes ready.
    is_removed: bool,
}

impl Joined {
    /// The founding nodes of a new cluster become ready only once it no longer depends on the first of them. A restored
    /// node serves at once, even if it still has its `bootstrap_expect`.
    pub fn become_ready(&self, config: &NodeConfig, serving: &Serving, runtime: &Handle) {
        let expected = config.cluster.bootstrap_expect;
        if self.is_removed {
            return;
        }
        if !self.is_bootstrapping {
            return serving.ready();
        }
        let (groups, serving) = (self.groups.clone(), serving.clone());
        task::spawn_on(runtime, async move {
            if tolerance::await_formation(&groups, expected).await {
                serving.ready();
            }
        });
    }

    /// Waits out [`FOUNDER_DELAY`] if it applies to this node.
    pub async fn listen_for_earlier_cluster(&self, config: &NodeConfig) {
        if !self.address.is_empty() && config.cluster.join.is_empty() && self.groups.is_unused() {
            tokio::time::sleep_until(self.joined_at + FOUNDER_DELAY).await;
        }
    }
}

/// Updates the caches with each applied change before the write is acknowledged.
struct Caches {
    entities: Arc<EntityCaches>,
    directory: Arc<Directory>,
}

impl Observer for Caches {
    fn meta_applied(&self, changes: &[MetaChange]) {
        self.directory.meta_applied(changes);
        self.entities.meta_applied(changes);
    }

    /// Work that is taken back is found again when it is assigned.
    fn shard_applied(&self, _shard: ShardId, _changes: &[ShardChange]) {}
}

/// Joins or bootstraps a cluster, or rejoins the one in the data directory. Returns once this node has a session.
/// The reporter is to be dropped once the admin socket exists.
pub(super) async fn join(
    config: &Arc<NodeConfig>,
    api_addr: SocketAddr,
    raft: &Runtime,
    work: &Runtime,
) -> Result<(Joined, StartupReporter), NodeError> {
    let settings = SharedSettings::new(Arc::clone(config));
    let Admitted {
        store,
        peers,
        address,
        token,
        entered,
        timers,
        identity_check,
        reporter,
        is_bootstrapping,
        readmission,
    } = enter(config, settings.profile(), raft, work).await?;
    let (node, key) = (entered.member.node, entered.key.clone());

    let clocks = ClockMonitor::start(node, &peers, &store, raft.handle()).await;
    // Create the caches before the groups start, so that they miss no change.
    let directory = Arc::new(Directory::load(store.meta())?);
    let entity_caches = Arc::new(EntityCaches::default());
    let setup = Setup {
        node,
        store: store.clone(),
        peers: peers.clone(),
        address: address.clone(),
        timers,
        observer: Arc::new(Caches { entities: Arc::clone(&entity_caches), directory: Arc::clone(&directory) }),
        founding: entered.founding(config.raft.shards),
    };
    let groups = tokio::select! {
        groups = on(raft, Groups::start(setup)) => groups?,
        rejection = identity_check.rejection() => return Err(NodeError::Rejected(rejection)),
        never = readmission.repeat(&peers, &store) => match never {},
    };
    let rejoining = groups.stopped().child_token();
    let state = (readmission, groups.clone(), rejoining.clone());
    loops::REJOIN.spawn(raft.handle(), state, |(readmission, groups, stop)| async move {
        stop.run_until_cancelled(readmission.run(groups)).await;
    });
    groups.serve_upgrades(raft.handle());
    standing::serve(&groups, raft.handle());
    let (shards, configured) = (groups.settings().shards, config.raft.shards);
    if shards != configured {
        tracing::warn!(
            "ignoring `raft.shards` = {configured} in this node's configuration: the cluster was founded with \
             {shards}"
        );
    }
    let members = members(config, &groups, &address, api_addr, raft).await?;
    let state = (clocks.clone(), groups.clone(), members.clone());
    loops::CLOCK_MONITOR.spawn(raft.handle(), state, |(clocks, groups, members)| clocks.run(groups, members));
    let (is_drained, impaired) = (store.is_drained()?, store.space().was_short());
    members.publish(NodeLoad { draining: is_drained, impaired, ..NodeLoad::default() });
    let draining = Arc::new(AtomicBool::new(is_drained));
    let works = {
        let (members, draining, store) = (members.clone(), Arc::clone(&draining), store.clone());
        move |other: NodeId| match other == node {
            true => !draining.load(Ordering::SeqCst) && !store.space().was_short() && !members.is_impaired(),
            false => members.takes_work(other),
        }
    };

    let records = Records::new(groups.clone()).with_generations(Generations::new(Arc::clone(&directory)));
    let inbox = Inbox::default();
    let own_code = Arc::default();
    reporter.observe(&groups);
    let entities: Arc<OnceLock<Entities>> = Arc::default();
    let migration = Migration::new(config, &groups, reporter.waits());
    let removals = migration.serve_removals().map_err(NodeError::io("cannot create the socket of the migration"))?;
    let begun = {
        let backlog_limit =
            backlog_limit::of(settings.follow(|config| config.activations.backlog), Arc::clone(&entities));
        let clocks = clocks.clone();
        let (identity_check, settings) = (identity_check.clone(), settings.clone());
        let (groups, config, records) = (groups.clone(), Arc::clone(config), records.clone());
        let (key, inbox, draining) = (key.clone(), inbox.clone(), Arc::clone(&draining));
        let (own_code, others) = (Arc::clone(&own_code), members.clone());
        async move {
            let runtime = &Handle::current();
            groups.use_gossip(&others);
            // Renew the lease from the start: a session without renewals expires.
            loops::READ_LEASE.spawn(runtime, groups.clone(), whisp_cluster::read_lease::keep_lease);
            loops::TIMER_MONITOR.spawn(runtime, groups.clone(), Groups::monitor_timers);
            let open = async {
                identity_check.passed(&groups).await;
                migration.run().await?;
                open_session(&groups, &records, &config.node_name, &settings).await
            };
            let lost = while_member(&groups, &config, &others, &identity_check, open).await?;
            // Before anything that acts on the time. The leader that opened the session can also tell its clock.
            clocks.compared().await;
            bootstrap::entered(groups.store(), &entered.member)?;
            groups.let_in(&key);
            // After `entered`, because both rewrite the identity.
            groups.serve_token_rotation();
            let drained = groups.clone();
            groups.peers().serve(runtime, move |_, call: Drain| {
                let (groups, draining) = (drained.clone(), Arc::clone(&draining));
                async move {
                    if let Err(error) = reconciler::drain(&groups, &draining, call.on).await {
                        tracing::error!(%error, "failed to persist the drain state; it will not survive a restart");
                    }
                }
            });
            task::spawn(recovery::run_with(groups.clone(), inbox, works.clone(), backlog_limit));
            loops::SHARD_REPLICAS.spawn(runtime, groups.clone(), shard_placement::host);
            task::spawn(departed::clean_up(groups.clone()));
            let prepare = {
                let groups = groups.clone();
                move |node| blobs::prepare(groups.clone(), Arc::clone(&own_code), node)
            };
            let evict_after = settings.follow(|config| config.cluster.evict_after);
            loops::CLUSTER_SETTINGS.spawn(runtime, groups.clone(), move |groups| settings.clone().run(groups));
            loops::MEMBERSHIP.spawn(runtime, groups, move |groups| {
                reconciler::run_with(groups, evict_after.clone(), works.clone(), prepare.clone())
            });
            Ok::<_, NodeError>(lost)
        }
    };
    let lost = on(raft, begun).await;
    if let Some(removals) = removals {
        removals.stop().await;
    }
    let lost = lost?;
    task::spawn_on(raft.handle(), RollbackCopy::of(&config.data_dir).discard_when_finalized(groups.clone()));
    // The new session keeps a removal that an earlier process has proposed from committing.
    let is_removed = groups.node_table()?.value.get(node).is_some_and(|entry| entry.removed);
    if !is_removed {
        LeaveFiles(&config.data_dir).clear().map_err(NodeError::io("cannot record that this node is a member"))?;
    }
    let joined = Joined {
        token,
        key,
        address,
        store,
        groups,
        members,
        directory,
        entity_caches,
        records,
        inbox,
        draining,
        own_code,
        entities,
        lost,
        identity_check,
        settings,
        clocks,
        rejoining,
        joined_at: Instant::now(),
        is_bootstrapping,
        is_removed,
    };
    Ok((joined, reporter))
}

/// Opens a session and returns the number of activations lost with the previous process.
async fn open_session(
    groups: &Groups,
    records: &Records,
    node_name: &str,
    settings: &SharedSettings,
) -> Result<u64, NodeError> {
    tokio::select! {
        sent = records.send_accepted() => sent?,
        // The rest follows when its shard has a leader.
        () = lifecycle::shards_are_late(groups) => {}
    }
    // The new session supersedes all in-flight work of this node's earlier processes.
    let mut session = lifecycle::open(groups, node_name).await?;
    loop {
        let ready = async {
            let lost = lifecycle::fence_earlier(groups, session, node_name).await?;
            groups.register(node_name).await?;
            settings.register(groups).await?;
            Ok(lost)
        };
        tokio::select! {
            biased;
            lost = ready => return lost,
            // The session expired during fencing or registration.
            () = lifecycle::expired(groups) => session = lifecycle::next(groups, node_name).await?,
        }
    }
}

/// Runs `open`, which waits for a quorum, unless this node turns out to be no working member.
async fn while_member(
    groups: &Groups,
    config: &NodeConfig,
    members: &Members,
    identity_check: &IdentityCheck,
    open: impl Future<Output = Result<u64, NodeError>>,
) -> Result<u64, NodeError> {
    tokio::select! {
        opened = open => opened,
        // A removed node would otherwise wait for a leader forever.
        () = groups.forgotten() => Err(NodeError::Removed(groups.node())),
        rejection = identity_check.monitor(groups) => Err(NodeError::Rejected(rejection)),
        cause = groups.failed() => Err(NodeError::Failed(cause)),
        never = groups.report_refused_token() => match never {},
        never = groups.announce(&config.cluster.join, members) => match never {},
    }
}

/// Starts gossip and returns the liveness view.
async fn members(
    config: &NodeConfig,
    groups: &Groups,
    address: &str,
    api_addr: SocketAddr,
    runtime: &Runtime,
) -> Result<Members, NodeError> {
    let Some(listen) = config.cluster.addr else { return Ok(Members::alone()) };
    // With port 0, use the port of the TCP listener.
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).filter(|_| listen.port() == 0);
    let me = Myself {
        cluster_id: groups.settings().cluster_id.clone(),
        node: groups.node(),
        name: config.node_name.clone(),
        api_addr: api_addr.to_string(),
        cluster_addr: address.to_owned(),
        listen: SocketAddr::new(listen.ip(), port.unwrap_or(listen.port())),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    // A node that has just joined may not have the node registry yet.
    let table = groups.node_table().map(|table| table.value).unwrap_or_default();
    let known = table.members().filter(|entry| entry.node != groups.node()).map(|entry| entry.address.clone());
    let mut seeds: Vec<String> = known.chain(config.cluster.join.clone()).collect();
    seeds.retain(|seed| !seed.is_empty() && seed != address);
    let (keyring, handle) = (groups.peers().keyring(), runtime.handle().clone());
    let started = on(runtime, async move { Members::start_with(me, seeds, keyring, &handle).await }).await;
    started.map_err(NodeError::io("cannot listen for gossip on the cluster address"))
}

//! Opens the store and the peer transport, and establishes this node's identity in its cluster.

use std::{path::Path, sync::Arc};

use protocol::peer::join::Join;
use raft_store::{
    Identity, Store,
    mistakes::{Mistake, makes},
};
use tokio::runtime::Runtime;
use whisp_base::task;
use whisp_cluster::{
    membership::{
        bootstrap::{self, Candidate, Entered},
        compute::{self, Readmission},
        identity_check::IdentityCheck,
    },
    migration::MigrationError,
    older_release,
    roster::NodeProfile,
    timing::{self, NodeTimers},
};
use whisp_transport::{
    keyring::Keyring,
    peers::{Peers, Runtimes},
};

use super::{NodeError, listen, threads::on};
use crate::{admin::problems::startup::StartupReporter, config::NodeConfig, legacy::RollbackCopy};

/// The node's state once its identity in the cluster is established.
pub(super) struct Admitted {
    pub store: Store,
    pub peers: Peers,
    pub address: String,
    pub token: String,
    pub entered: Entered,
    pub timers: Arc<NodeTimers>,
    pub identity_check: IdentityCheck,
    pub reporter: StartupReporter,
    pub readmission: Readmission,
    pub is_bootstrapping: bool,
}

pub(super) async fn enter(
    config: &Arc<NodeConfig>,
    profile: NodeProfile,
    raft: &Runtime,
    work: &Runtime,
) -> Result<Admitted, NodeError> {
    let configured = config.timers.configured(&config.raft);
    let store_dir = config.data_dir.join("store");
    let has_data = store_dir.exists();
    let copy = RollbackCopy::of(&config.data_dir);
    let store = copy.keep_before(&store_dir, || open_store(config, &store_dir))?;
    let reporter =
        StartupReporter::start(config, work.handle()).map_err(NodeError::io("cannot create the startup socket"))?;
    if let Some(token) = config.cluster.token.as_deref().filter(|_| !config.labels.role.stores_data()) {
        compute::adopt_token(&store, token)?;
    }
    let identity = bootstrap::identity(&store, config.cluster.token.as_deref())?;
    let keyring = Keyring::new(&identity.token, store.tokens()?.secondary.as_deref());
    let (peers, address) = peers(config, &identity, keyring, raft, work)?;
    older_release::announce(&peers, &store, raft.handle());
    if let Some(me) = identity.member.as_ref().map(|member| member.node) {
        let (peers, store) = (peers.clone(), store.clone());
        if let Some(refusal) = on(raft, async move { older_release::find(&peers, &store, me).await }).await? {
            copy.discard_unless_reviewed();
            return Err(MigrationError::from(refusal).into());
        }
    }
    let token = identity.token.clone();
    let join = Join { ticket: identity.ticket.clone(), name: config.node_name.clone(), address: address.clone() };
    let (entered, is_bootstrapping) = {
        let profile = profile.clone();
        let (config, store, peers, address) = (Arc::clone(config), store.clone(), peers.clone(), address.clone());
        on(raft, async move {
            let (name, data_dir) = (&config.node_name, &config.data_dir);
            let candidate = Candidate { config: &config.cluster, name, address, data_dir, has_data };
            bootstrap::enter_or_bootstrap(candidate, profile, configured, &store, identity, &peers).await
        })
        .await?
    };
    peers.introduce(bootstrap::introduction(Some(&entered.member), &config.node_name));
    // From now on, no peer may bootstrap another cluster with this node. Must happen before it serves.
    on(raft, {
        let peers = peers.clone();
        async move { bootstrap::welcome(&peers) }
    })
    .await;
    let (timers, entered) = on(raft, {
        let (peers, store) = (peers.clone(), store.clone());
        async move { (timing::choose(configured, &peers, &store, &entered).await, entered) }
    })
    .await;
    let timers = timers?;
    // After `timing::choose`, which loads the members' addresses, and before any call that changes their view of this node.
    let identity_check = IdentityCheck::new(entered.member.node, &peers, &store, &store_dir, raft.handle());
    identity_check.before_start(&address, &config.cluster.join).await?;
    // A new node has just contacted every join address, so only a restarted one needs this check.
    if entered.known.is_empty() && !entered.member.founding {
        let join = config.cluster.join.clone();
        task::spawn_on(raft.handle(), bootstrap::name_strangers(peers.clone(), store.clone(), address.clone(), join));
    }
    let readmission = Readmission::new(entered.member.node, join, profile, config.cluster.join.clone());
    Ok(Admitted {
        readmission,
        store,
        peers,
        address,
        token,
        entered,
        timers,
        identity_check,
        reporter,
        is_bootstrapping,
    })
}

pub(super) fn open_store(config: &NodeConfig, directory: &Path) -> Result<Store, NodeError> {
    let resources = config.resources;
    let options = raft_store::Options {
        block_cache: usize::try_from(resources.block_cache.bytes()).unwrap_or(usize::MAX),
        min_free: config.min_free_disk.bytes(),
        faults: raft_store::Faults { no_sync: makes(Mistake::NoSync), ..raft_store::Faults::default() },
        ..raft_store::Options::default()
    };
    Ok(Store::open_with_jobs(directory, options, resources.background_jobs)?)
}

/// Starts the peer transport. Also returns the advertised address, which is empty without `cluster.addr`.
fn peers(
    config: &NodeConfig,
    identity: &Identity,
    keyring: Keyring,
    raft: &Runtime,
    work: &Runtime,
) -> Result<(Peers, String), NodeError> {
    let Some(address) = config.cluster.addr else { return Ok((Peers::none(), String::new())) };
    let listener = listen(address)?;
    let bound = listener.local_addr().map_err(NodeError::io("cannot get the cluster address"))?;
    // With port 0, advertise the port that the kernel chose.
    let advertised = if address.port() == 0 { bound.to_string() } else { config.cluster.advertise_addr.clone() };
    listener.set_nonblocking(true).map_err(NodeError::io("cannot set up the cluster listener"))?;
    let _on = raft.enter();
    let listener =
        tokio::net::TcpListener::from_std(listener).map_err(NodeError::io("cannot set up the cluster listener"))?;
    let me = bootstrap::introduction(identity.member.as_ref(), &config.node_name);
    let runtimes = Runtimes { control: raft.handle().clone(), others: work.handle().clone() };
    Ok((Peers::start_with(listener, keyring, me, runtimes), advertised))
}

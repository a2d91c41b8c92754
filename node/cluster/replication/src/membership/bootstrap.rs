//! Cluster bootstrap: a node resumes its membership, creates a cluster, or joins one through a member.
//!
//! New nodes bootstrap together once the expected number is reachable. The node with the lowest address asks the others
//! to follow it, and creates the cluster only if all agree. A node follows one founder at a time, so only one cluster
//! results.

use std::{
    collections::BTreeSet,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use protocol::{
    NodeId,
    cluster::{ClusterSettings, NodeTable},
    level::FeatureLevel,
    peer::{
        join::{Follow, Greet, Greeted, Join},
        level::{Admission, GetCapabilities, VersionedJoin},
    },
};
use raft_store::{Identity, Member, Store};
use whisp_base::task::{self, boxed};
use whisp_transport::peers::{Introduction, PeerError, Peers};

use super::{admission::ProfiledJoin, identity_check, tokens};
pub use crate::entered::Entered;
use crate::{
    config::Cluster,
    data_key::{DataKey, DataKeyError},
    older_release::OlderRelease,
    raft::{group, level::raise_data_version},
    roster::NodeProfile,
    timing::{Configured, startup},
};

/// Timeout of one peer request.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// Longer, because the member commits the join before it responds. A repeated request finds that commit.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Longer, because each rejection is logged and a rotation of the token can take minutes.
const REJECTED_DELAY: Duration = Duration::from_secs(1);
/// Delay before the first "waiting" log message, and the interval between later ones.
const LOG_DELAYS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(60));

/// Why a node could not create or join a cluster.
#[derive(Debug, thiserror::Error)]
pub enum EnterError {
    #[error(transparent)]
    Store(#[from] raft_store::StoreError),
    #[error(transparent)]
    DataKey(#[from] DataKeyError),
    /// Every other seed node refused this node, or its binary is too old for the cluster.
    #[error("{0}")]
    Refused(String),
    #[error(
        "token does not match this node's cluster; use the token that `whisp token` prints on any cluster member; \
         only `whisp token rotate` changes it, and a node that was removed before a rotation must join with an \
         empty data directory"
    )]
    OtherToken,
}

/// Loads the node's identity, or creates one for a new node or a store that predates identities. Blocks.
///
/// # Errors
/// [`EnterError`], among others if `token` is neither that of its cluster nor known from a rotation.
pub fn identity(store: &Store, token: Option<&str>) -> Result<Identity, EnterError> {
    if let Some(mut identity) = store.identity()? {
        if let Some(token) = token.filter(|token| *token != identity.token) {
            if tokens::accepts_configured(&store.tokens()?, token) {
                return Ok(identity);
            }
            // The token may change until bootstrap completes: no node has joined with the old one.
            if identity.member.as_ref().is_some_and(|member| !member.founding) {
                return Err(EnterError::OtherToken);
            }
            token.clone_into(&mut identity.token);
            store.set_identity(&identity)?;
        }
        return Ok(identity);
    }
    let before = group::setting::<ClusterSettings>(store, ClusterSettings::SETTING)?;
    // A store that predates identities has its groups; bootstrapping again adds the missing settings.
    let identity = new_identity(token, before.map(|settings| founder(settings.value.cluster_id)));
    store.set_identity(&identity)?;
    Ok(identity)
}

/// The identity of a new node. Generates a token if `token` is `None`.
pub fn new_identity(token: Option<&str>, member: Option<Member>) -> Identity {
    let token = token.map_or_else(tokens::generate, str::to_owned);
    Identity { ticket: uuid::Uuid::new_v4().simple().to_string(), token, member }
}

/// The first member of a cluster whose bootstrap has not completed.
pub fn founder(cluster_id: String) -> Member {
    Member { cluster_id, node: NodeId(1), founding: true }
}

/// A node that is about to create or join a cluster.
pub struct Candidate<'a> {
    pub config: &'a Cluster,
    pub name: &'a str,
    /// Advertised address.
    pub address: String,
    /// Directory of the data key.
    pub data_dir: &'a Path,
    /// Whether data exists that was written with a data key.
    pub has_data: bool,
}

/// Finds this node's cluster, however long that takes. The flag says whether this node has just agreed with other new
/// nodes to bootstrap the cluster.
///
/// # Errors
/// [`EnterError`] for permanent failures only.
#[boxed]
pub async fn enter_or_bootstrap<'a>(
    candidate: Candidate<'a>,
    profile: NodeProfile,
    timers: Configured,
    store: &'a Store,
    identity: Identity,
    peers: &Peers,
) -> Result<(Entered, bool), EnterError> {
    let Candidate { config, name, address, data_dir, has_data } = candidate;
    let join = Join { ticket: identity.ticket.clone(), name: name.to_owned(), address };
    let request = VersionedJoin { join, highest: FeatureLevel::NEWEST };
    let call = ProfiledJoin { request, profile, node: identity.member.as_ref().map(|member| member.node) };
    if let Some(member) = identity.member {
        if !member.founding && group::setting::<NodeTable>(store, NodeTable::SETTING)?.is_none() {
            join_again(peers, store, &config.join, &call).await?;
        }
        return Ok((Entered { member, key: DataKey::open(data_dir, has_data)?, known: vec![] }, false));
    }
    let (entered, is_bootstrapping) = if config.join.is_empty() {
        (found(data_dir)?, false)
    } else {
        let newcomer = Newcomer::new(config, timers, call, peers);
        let entered = newcomer.enter(store, data_dir).await?;
        (entered, config.bootstrap_expect > 1 && newcomer.follows.lock().is_some())
    };
    store.set_identity(&Identity { member: Some(entered.member.clone()), ..identity })?;
    Ok((entered, is_bootstrapping))
}

/// Resends the join request of a node that may have departed, or that advertised a wrong address and was never reached.
pub(super) async fn join_again(
    peers: &Peers,
    store: &Store,
    addresses: &[String],
    call: &ProfiledJoin,
) -> Result<(), EnterError> {
    for address in addresses.iter().filter(|address| **address != call.request.join.address) {
        let answer = request_admission(peers, address, call).await?;
        match answer.unwrap_or_else(|error| Admission::Failed(error.to_string())) {
            Admission::Admitted { joined, level } => {
                let unknown = joined.members.iter().filter(|(node, _)| peers.address(*node).is_none());
                unknown.for_each(|(node, address)| peers.learn(*node, address));
                return Ok(raise_data_version(store, level).await?);
            }
            Admission::TooOld { required } => return Err(too_old(required)),
            Admission::Failed(cause) => {
                tracing::warn!(address, cause, "failed to send this node's address to a member")
            }
        }
    }
    Ok(())
}

/// Asks the member at `address` to admit this node, if it serves a level that this node does. The outer error is permanent.
async fn request_admission(
    peers: &Peers,
    address: &str,
    call: &ProfiledJoin,
) -> Result<Result<Admission, PeerError>, EnterError> {
    match peers.call_address(address, &GetCapabilities, ASK_TIMEOUT).await {
        Ok(member) if member.highest < FeatureLevel::NEWEST && member.data_version < FeatureLevel::OLDEST_SERVED => {
            return Err(EnterError::Refused(OlderRelease(address.to_owned()).to_string()));
        }
        Ok(_) => {}
        Err(error) => return Ok(Err(error)),
    }
    match peers.call_address(address, call, JOIN_TIMEOUT).await {
        Ok(answer) => answer.map(Ok).map_err(EnterError::Refused),
        Err(error) => Ok(Err(error)),
    }
}

fn too_old(required: FeatureLevel) -> EnterError {
    EnterError::Refused(super::admission::too_old(required, FeatureLevel::NEWEST))
}

/// Records that the bootstrap started by `member` has completed. Blocks briefly.
///
/// # Errors
/// On a disk error.
pub fn entered(store: &Store, member: &Member) -> Result<(), raft_store::StoreError> {
    if let Some(identity) = store.identity()?.filter(|_| member.founding) {
        let member = Some(Member { founding: false, ..member.clone() });
        store.set_identity(&Identity { member, ..identity })?;
    }
    Ok(())
}

fn found(data_dir: &Path) -> Result<Entered, EnterError> {
    let member = founder(uuid::Uuid::new_v4().to_string());
    Ok(Entered { member, key: DataKey::open(data_dir, false)?, known: vec![] })
}

/// Answers bootstrap calls as a cluster member, and learns the addresses of members that call.
pub fn welcome(peers: &Peers) {
    let (runtime, directory) = (tokio::runtime::Handle::current(), peers.clone());
    peers.serve(&runtime, move |caller, greet: Greet| {
        if let Some(node) = caller.node {
            task::spawn(identity_check::follow_move(directory.clone(), node, greet.address));
        }
        async { Greeted::Member }
    });
    peers.serve(&runtime, |_, _: Follow| async { false });
}

/// Warns about `join` addresses that belong to another cluster. Clusters never merge.
#[boxed]
pub async fn name_strangers(peers: Peers, store: Store, address: String, join: Vec<String>) {
    let table = group::setting::<NodeTable>(&store, NodeTable::SETTING).ok().flatten();
    // A live handle would keep the store open.
    drop(store);
    let mut unknown = join;
    unknown.retain(|other| *other != address);
    for entry in table.iter().flat_map(|table| table.value.members()) {
        unknown.retain(|other| *other != entry.address);
    }
    let greet = Greet { address };
    for other in unknown {
        if let Err(PeerError::Refused(cause)) = peers.call_address(&other, &greet, ASK_TIMEOUT).await {
            tracing::warn!(address = other, cause, "join address refused this node; staying in the current cluster");
        }
    }
}

/// A node without a cluster.
struct Newcomer<'a> {
    config: &'a Cluster,
    timers: Configured,
    call: ProfiledJoin,
    address: String,
    peers: &'a Peers,
    /// The founder that this node has promised to follow.
    follows: Arc<Mutex<Option<String>>>,
}

impl<'a> Newcomer<'a> {
    fn new(config: &'a Cluster, timers: Configured, call: ProfiledJoin, peers: &'a Peers) -> Self {
        let address = call.request.join.address.clone();
        let newcomer = Self { config, timers, call, address, peers, follows: Arc::default() };
        if newcomer.may_found() {
            newcomer.serve_founders();
        }
        newcomer
    }

    /// A compute node does not count towards `bootstrap_expect`.
    fn may_found(&self) -> bool {
        self.call.profile.labels.role.stores_data()
    }

    fn serve_founders(&self) {
        let Self { address, peers, follows, .. } = self;
        let runtime = tokio::runtime::Handle::current();
        let me = address.clone();
        peers.serve(&runtime, move |_, _: Greet| {
            let address = me.clone();
            async move { Greeted::Waiting { address } }
        });
        let promise = Arc::clone(follows);
        peers.serve(&runtime, move |_, follow: Follow| {
            let mut follows = promise.lock();
            let yes = *follows.get_or_insert_with(|| follow.founder.clone()) == follow.founder;
            if yes && follow.gives_up {
                *follows = None;
            }
            async move { yes }
        });
    }

    async fn enter(&self, store: &Store, data_dir: &Path) -> Result<Entered, EnterError> {
        let mut next_log = Instant::now() + LOG_DELAYS.0;
        loop {
            let mut waiting = BTreeSet::from([self.address.clone()]);
            let (mut refused, mut may_help, mut cluster_exists) = (None, false, false);
            for address in &self.config.join {
                let greet = Greet { address: self.address.clone() };
                match self.peers.call_address(address, &greet, ASK_TIMEOUT).await {
                    Ok(Greeted::Member) => {
                        if let Some(entered) = self.join(address, store, data_dir).await? {
                            return Ok(entered);
                        }
                        // A cluster exists and will admit this node on a retry.
                        (may_help, cluster_exists) = (true, true);
                    }
                    Ok(Greeted::Waiting { address }) => may_help |= waiting.insert(address),
                    Err(PeerError::Refused(cause)) => refused = Some(cause),
                    Err(_) => may_help = true,
                }
            }
            if let Some(cause) = refused.take_if(|_| !may_help) {
                return Err(EnterError::Refused(cause));
            }
            let expected = self.config.bootstrap_expect;
            let is_first = waiting.first() == Some(&self.address);
            if !cluster_exists && self.may_found() && expected > 0 && waiting.len() >= expected && is_first {
                let founders = waiting.iter().take(expected).cloned().collect();
                if self.is_followed_by(&founders).await {
                    return found(data_dir);
                }
            }
            if Instant::now() > next_log {
                next_log = Instant::now() + LOG_DELAYS.1;
                let follows = self.follows.lock().clone();
                tracing::info!(
                    nodes = ?self.config.join,
                    new = ?waiting,
                    expected,
                    follows,
                    refused,
                    "waiting for a cluster member, or for enough new nodes to bootstrap a cluster"
                );
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Asks all of `others` to follow this node, unless it follows another. Releases their promises on failure.
    async fn is_followed_by(&self, others: &BTreeSet<String>) -> bool {
        let me = &self.address;
        if self.follows.lock().get_or_insert_with(|| me.clone()) != me {
            return false;
        }
        let mut asked = Vec::new();
        for address in others.iter().filter(|address| *address != me) {
            asked.push(address);
            let follow = Follow { founder: me.clone(), gives_up: false };
            if self.peers.call_address(address, &follow, ASK_TIMEOUT).await != Ok(true) {
                for address in asked {
                    let follow = Follow { founder: me.clone(), gives_up: true };
                    // A node that misses the release is asked by the same founder again.
                    let _ = self.peers.call_address(address, &follow, ASK_TIMEOUT).await;
                }
                *self.follows.lock() = None;
                return false;
            }
        }
        true
    }

    async fn join(&self, address: &str, store: &Store, data_dir: &Path) -> Result<Option<Entered>, EnterError> {
        if !startup::adopt(self.timers, self.peers, store, address).await? {
            return Ok(None);
        }
        match request_admission(self.peers, address, &self.call).await? {
            Ok(Admission::Admitted { joined, level }) => {
                // Before the membership is stored, so that no older binary can ever start as this member.
                raise_data_version(store, level).await?;
                let key = DataKey::adopt(data_dir, &joined.data_key)?;
                let member = Member { cluster_id: joined.cluster_id, node: joined.node, founding: false };
                Ok(Some(Entered { member, key, known: joined.members }))
            }
            Ok(Admission::TooOld { required }) => Err(too_old(required)),
            Ok(Admission::Failed(cause)) => {
                tracing::warn!(address, cause, "member rejected the join request; retrying");
                tokio::time::sleep(REJECTED_DELAY).await;
                Ok(None)
            }
            Err(error) => {
                tracing::debug!(address, %error, "join request failed; retrying");
                Ok(None)
            }
        }
    }
}

/// This node's identity in the peer handshake.
pub fn introduction(member: Option<&Member>, name: &str) -> Introduction {
    Introduction {
        cluster: member.map(|member| member.cluster_id.clone()),
        node: member.map(|member| member.node),
        name: name.to_owned(),
    }
}

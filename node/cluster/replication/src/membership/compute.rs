//! How a compute node leaves its cluster and returns. It keeps its ID and its replica of `meta`, in which it has no vote.

pub mod departed;

use std::{convert::Infallible, time::Duration};

use protocol::{
    NodeId,
    level::FeatureLevel,
    peer::{join::Join, level::VersionedJoin},
};
use raft_store::{GroupId, Store, StoreError, Tokens};
use whisp_base::task::boxed;
use whisp_transport::peers::Peers;

use super::{TableError, admission::ProfiledJoin, bootstrap, shard_placement, tokens};
use crate::{
    raft::{Groups, node_table::read_registry},
    roster::NodeProfile,
};

/// Interval between the requests of a node without a read lease.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Asks for readmission, which changes nothing while the node is a member.
#[derive(Clone)]
pub struct Readmission {
    node: NodeId,
    call: ProfiledJoin,
    seeds: Vec<String>,
}

impl Readmission {
    pub fn new(node: NodeId, join: Join, profile: NodeProfile, seeds: Vec<String>) -> Self {
        let request = VersionedJoin { join, highest: FeatureLevel::NEWEST };
        Self { node, call: ProfiledJoin { request, profile, node: Some(node) }, seeds }
    }

    /// For the time in which a new node waits for its first entries.
    #[boxed]
    pub async fn repeat(&self, peers: &Peers, store: &Store) -> Infallible {
        loop {
            tokio::time::sleep(RETRY_DELAY).await;
            if self.may_have_departed(store) {
                self.request(peers, store).await;
            }
        }
    }

    /// Asks whenever the node has no read lease, because one that was dropped gets no entries that could tell it.
    /// Idles once the node is known to store data.
    #[boxed]
    pub async fn run(self, groups: Groups) {
        while self.may_have_departed(groups.store()) {
            if !groups.reads().valid() || !groups.roster().profiles.contains_key(&self.node) {
                self.request(groups.peers(), groups.store()).await;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        std::future::pending().await
    }

    /// The node may have been a compute node before this restart.
    fn may_have_departed(&self, store: &Store) -> bool {
        let was_compute = read_registry(store).is_ok_and(|registry| {
            registry.table.get(self.node).is_none() || !registry.roster.role(self.node).stores_data()
        });
        was_compute || !self.call.profile.labels.role.stores_data()
    }

    async fn request(&self, peers: &Peers, store: &Store) {
        let mut addresses = self.seeds.clone();
        if let Ok(registry) = read_registry(store) {
            addresses.extend(registry.storage_nodes().filter_map(|node| peers.address(node)));
        }
        if let Err(error) = bootstrap::join_again(peers, store, &addresses, &self.call).await {
            tracing::error!(%error, "failed to rejoin the cluster");
        }
    }
}

/// Whether no group depends on a replica that this compute node has from an earlier role.
#[boxed]
pub async fn is_released(groups: &Groups) -> bool {
    let node = groups.node();
    let votes = groups.hosted(GroupId::Meta).is_some_and(|meta| meta.voter_ids().any(|voter| voter == node.0));
    let has_shards = groups.hosted_groups().len() > 1;
    !votes && (!has_shards || !shard_placement::released(groups, vec![node]).await.is_empty())
}

/// Takes this compute node out of the registry. Its session is closed, and it [`is_released`]. Returns the
/// settings because of which it stays a member.
#[boxed]
pub async fn depart(groups: &Groups) -> Result<Vec<String>, TableError> {
    let node = groups.node();
    groups.end_session();
    let departed = groups.change_registry(|registry| {
        registry.depart(node);
        Ok(registry.roster.needed_settings(node))
    });
    departed.await
}

/// Makes `configured` the token of a compute node, which misses any rotation while it is away. Blocks.
pub fn adopt_token(store: &Store, configured: &str) -> Result<(), StoreError> {
    if store.identity()?.is_none() {
        return Ok(());
    }
    let stored = store.tokens()?;
    if stored.primary == configured || tokens::accepts_configured(&stored, configured) {
        return Ok(());
    }
    store.set_tokens(&Tokens { primary: configured.to_owned(), secondary: None, retired: Vec::new() })
}

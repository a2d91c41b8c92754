//! The node registry: members and their addresses. Stored in `meta` and watched by every node.

use std::{
    collections::HashSet,
    convert::Infallible,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use protocol::{
    NodeId,
    cluster::{NodeEntry, NodeTable},
    command::{Condition, MetaCommand, MetaKey, MetaReply, MetaTxn},
    peer::join::Greet,
};
use whisp_base::task::boxed;
use whisp_transport::liveness::Members;

use super::{TableError, shard_placement};
use crate::{
    raft::{Groups, PROPOSE_TIMEOUT, ProposeError, group::put_setting},
    roster::{LARGEST_MEMORY_SETTING, NodeRegistry, Roster},
};

/// How long a registry update is retried after transient errors.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Timeout for a peer to confirm that this node is still a member.
const GREET_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval between address announcements, and between removal checks of a node without a lease.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn mark_removed(registry: &mut NodeRegistry, node: NodeId) -> Result<(), TableError> {
    if registry.storage_nodes().all(|other| other == node) {
        return Err(TableError::Last);
    }
    let entry = registry.table.0.iter_mut().find(|entry| entry.node == node).ok_or(TableError::Unknown(node))?;
    entry.removed = true;
    Ok(())
}

impl Groups {
    /// Updates the registry by compare-and-swap. `change` must be idempotent: it may run again after it was committed.
    /// Writes nothing if the registry is unchanged.
    pub(super) async fn change_registry<T>(
        &self,
        change: impl Fn(&mut NodeRegistry) -> Result<T, TableError>,
    ) -> Result<T, TableError> {
        let deadline = Instant::now() + UPDATE_TIMEOUT;
        loop {
            let before = self.registry()?;
            let mut next = before.clone();
            let outcome = change(&mut next)?;
            next.normalize();
            if next == before {
                return Ok(outcome);
            }
            let heard = match self.write_registry(&next).await {
                Ok(true) => return Ok(outcome),
                // Lost a race with another update: catch up before retrying.
                Ok(false) => self.up_to_date(PROPOSE_TIMEOUT).await,
                Err(error) => Err(error),
            };
            match heard {
                Ok(()) => {}
                // A node whose session has ended is refused at once, until it has another.
                Err(error) if error.may_pass() && Instant::now() < deadline => tokio::time::sleep(RETRY_DELAY).await,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Stores `registry` unless its revision has been replaced. Returns whether it did.
    pub(super) async fn write_registry(&self, registry: &NodeRegistry) -> Result<bool, ProposeError> {
        let conditions = vec![Condition::At(MetaKey::Setting(NodeTable::SETTING.to_owned()), registry.revision)];
        let mut ops =
            vec![put_setting(NodeTable::SETTING, &registry.table), put_setting(Roster::SETTING, &registry.roster)];
        // Only this transaction changes the setting, so its condition covers the read.
        let stored_mb = self.largest_memory_mb().map_err(|error| ProposeError::Fatal(error.to_string()))?;
        let largest_mb = registry.roster.profiles.values().map(|profile| profile.memory_mb).max().unwrap_or(0);
        if stored_mb.is_some_and(|stored_mb| stored_mb < largest_mb) {
            ops.push(put_setting(LARGEST_MEMORY_SETTING, &largest_mb));
        }
        let reply = self.propose_meta(MetaCommand::Write(MetaTxn { conditions, ops })).await?;
        Ok(matches!(reply, MetaReply::Written { .. }))
    }

    /// The most memory that any member has had for containers. `None` if an earlier release founded the cluster.
    pub fn largest_memory_mb(&self) -> Result<Option<u64>, TableError> {
        let stored = self.setting(LARGEST_MEMORY_SETTING).map_err(|error| TableError::Unreadable(error.to_string()))?;
        Ok(stored.map(|stored| stored.value))
    }

    /// Registers this node's name and address. Waits as long as there is no leader.
    ///
    /// # Errors
    /// [`TableError`].
    #[boxed]
    pub async fn register(&self, name: &str) -> Result<(), TableError> {
        let (me, address) = (self.node(), self.address());
        while let Err(error) = self.up_to_date(PROPOSE_TIMEOUT).await {
            if !error.may_pass() {
                return Err(error.into());
            }
            // A node with a full disk cannot catch up; let it start and serve what it can.
            let is_registered =
                |table: &NodeTable| table.get(me).is_some_and(|it| it.name == name && it.address == address);
            if self.store().space().is_full() && is_registered(&self.node_table()?.value) {
                return Ok(());
            }
        }
        self.change_registry(|NodeRegistry { table, .. }| {
            // Not an error for a removed node: it notices the removal soon and shuts down gracefully.
            let entry = table.0.iter_mut().find(|entry| entry.node == me).ok_or(TableError::Unknown(me))?;
            name.clone_into(&mut entry.name);
            address.clone_into(&mut entry.address);
            Ok(())
        })
        .await
    }

    /// Permanently removes a node. If it is running, it keeps serving until its replicas have moved.
    ///
    /// # Errors
    /// [`TableError`].
    #[boxed]
    pub async fn remove_node(&self, node: NodeId) -> Result<(), TableError> {
        self.change_registry(|registry| mark_removed(registry, node)).await
    }

    /// Keeps announcing this node's address, which may have changed across a restart. Peers may have moved too, so
    /// their addresses are also taken from `join` and from gossip (`members`).
    #[boxed]
    pub async fn announce(&self, join: &[String], members: &Members) -> Infallible {
        let greet = Greet { address: self.address().to_owned() };
        loop {
            // Sleep first: usually no address has changed, and the node rejoins before this elapses.
            tokio::time::sleep(POLL_INTERVAL).await;
            members.live().iter().for_each(|member| self.peers().learn(member.node, &member.cluster_addr));
            let table = self.node_table().map(|table| table.value).unwrap_or_default();
            let others: Vec<&NodeEntry> = table.members().filter(|entry| entry.node != self.node()).collect();
            let is_known = |address: &&String| others.iter().any(|entry| entry.address == **address);
            let unknown = join.iter().filter(|address| **address != greet.address && !is_known(address));
            // The request carries the address; the response is not needed.
            let told = others.iter().map(|entry| self.peers().call(entry.node, &greet, GREET_TIMEOUT));
            join_all(told).await;
            join_all(unknown.map(|address| self.peers().call_address(address, &greet, GREET_TIMEOUT))).await;
        }
    }

    /// Learns the addresses of all peers whenever the table changes, until this node is removed.
    #[boxed]
    pub async fn follow_table(&self) {
        let mut notifications = self.notifications().of_cluster();
        let (mut learned, mut forgotten) = (None, HashSet::new());
        let mut previous = NodeTable::default();
        loop {
            notifications.mark_unchanged();
            if let Ok(table) = self.node_table() {
                // An unchanged registry must not overwrite an address that a peer has announced since.
                let is_new = learned.replace(table.revision) != Some(table.revision);
                let is_peer = |entry: &&NodeEntry| entry.node != self.node() && !forgotten.contains(&entry.node);
                let peers: Vec<&NodeEntry> = table.value.0.iter().filter(is_peer).collect();
                for entry in peers.iter().filter(|entry| is_new && !entry.address.is_empty()) {
                    self.peers().learn(entry.node, &entry.address);
                }
                self.release_departed(&previous, &table.value);
                previous.clone_from(&table.value);
                if table.value.get(self.node()).is_some_and(|entry| entry.removed) {
                    return;
                }
                let removed = peers.iter().filter(|entry| entry.removed).map(|entry| entry.node);
                let unneeded = removed.filter(|node| !self.is_member(*node)).collect();
                for node in shard_placement::released(self, unneeded).await {
                    self.peers().forget(node);
                    forgotten.insert(node);
                }
            }
            tokio::select! {
                _ = notifications.changed() => {}
                // A node that was removed while offline receives no more entries, so it has to ask.
                () = tokio::time::sleep(POLL_INTERVAL) => {
                    if !self.reads().valid() && self.is_forgotten().await {
                        return;
                    }
                }
            }
        }
    }

    fn release_departed(&self, previous: &NodeTable, table: &NodeTable) {
        self.host().acknowledgements.retain(|node| table.get(node).is_some());
        for entry in previous.0.iter().filter(|entry| table.get(entry.node).is_none()) {
            self.peers().release(entry.node);
            if let Some(members) = self.gossip() {
                members.forget_address(&entry.address);
            }
        }
    }

    /// Whether `node` is a member of a local group, which may need it for a quorum.
    pub(crate) fn is_member(&self, node: NodeId) -> bool {
        self.hosted_groups().iter().any(|(_, raft)| {
            let metrics = raft.metrics();
            let now = metrics.borrow_watched();
            now.membership_config.membership().nodes().any(|(member, _)| *member == node.0)
        })
    }

    /// Waits until this node was removed and no other needs it any more.
    #[boxed]
    pub async fn forgotten(&self) {
        while !self.is_forgotten().await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Do all others that answer say that this node was removed?
    async fn is_forgotten(&self) -> bool {
        let Ok(table) = self.node_table() else { return false };
        let greet = Greet { address: self.address().to_owned() };
        let removed = TableError::Removed(self.node());
        let mut told = false;
        for entry in table.value.members().filter(|entry| entry.node != self.node()) {
            match self.peers().call(entry.node, &greet, GREET_TIMEOUT).await {
                Ok(_) => return false,
                Err(error) => told |= error.is_refusal_for(&removed),
            }
        }
        told
    }
}

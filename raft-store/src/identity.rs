//! The node and cluster that a data directory belongs to, and whether the node is drained. This state is local to the
//! node and is not replicated.

use protocol::{NodeId, codec, peer::token::Fingerprint};
use rocksdb::{WriteBatch, WriteOptions};
use serde::{Deserialize, Serialize};

use crate::{
    error::StoreError,
    key_spaces::{KeySpace, VoteSpace, log_prefix},
    store::{GONE, Store},
    types::GroupId,
};

/// Key in the `default` family.
const KEY: &[u8] = b"identity";
/// Key in the `default` family: the secondary and retired [`Tokens`]. Absent until the first rotation.
const TOKENS_KEY: &[u8] = b"tokens";
/// Key in the `default` family: whether the node is drained.
const DRAINED_KEY: &[u8] = b"drained";

/// Key in the `default` family: the index at which a group was removed from this node. It is kept if the group returns.
fn left_key(group: GroupId) -> Vec<u8> {
    [b"left".as_slice(), &group.number().to_be_bytes()].concat()
}

/// The identity of a node, which persists across restarts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// Identifies the node's join request across retries.
    pub ticket: String,
    /// The cluster's secret.
    pub token: String,
    /// `None` until the node has joined a cluster.
    pub member: Option<Member>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub cluster_id: String,
    pub node: NodeId,
    /// The node is founding the cluster and has not finished.
    pub founding: bool,
}

/// The cluster tokens that a node knows.
#[derive(Clone, PartialEq, Eq)]
pub struct Tokens {
    /// [`Identity::token`], with which the node sends.
    pub primary: String,
    /// Also accepted, during a rotation.
    pub secondary: Option<String>,
    /// Earlier primaries, newest first.
    pub retired: Vec<Fingerprint>,
}

impl Store {
    /// Whether this node has a replica of `group`. Every node that has voted or followed in a group has stored a vote.
    ///
    /// # Errors
    /// [`StoreError`] if it cannot be read.
    pub fn holds(&self, group: GroupId) -> Result<bool, StoreError> {
        Ok(self.inner.db.get_pinned_cf(self.inner.log(), log_prefix(group, VoteSpace::NUMBER))?.is_some())
    }

    /// Deletes the replica of a group that was removed from this node and has stopped. `left` is the index of the
    /// committed membership without this node. Blocks.
    ///
    /// # Errors
    /// [`StoreError`] on a disk error.
    pub fn forget(&self, group: GroupId, left: u64) -> Result<(), StoreError> {
        let shared = self.inner.group(group);
        // Openraft does not wait for its state machine to stop. A late apply either precedes this line or is rejected.
        *shared.generation.write() = GONE;
        let next = GroupId::number(group) + 1;
        let (from, to) = (group.number().to_be_bytes(), next.to_be_bytes());
        let mut batch = WriteBatch::default();
        batch.delete_range_cf(self.inner.log(), from, to);
        batch.delete_range_cf(self.inner.state(), from, to);
        batch.put(left_key(group), codec::encode(&left));
        self.inner.flusher.write(&self.inner.db, batch)?;
        self.inner.flusher.sync_blocking()?;
        self.inner.forget_group(group);
        Ok(())
    }

    /// The index at which `group` was last removed from this node. The removal deleted votes and entries that a quorum
    /// may have relied on, so the node must neither vote nor lead until its log has reached that index again.
    ///
    /// # Errors
    /// [`StoreError`] if it cannot be read.
    pub fn left(&self, group: GroupId) -> Result<Option<u64>, StoreError> {
        let Some(bytes) = self.inner.db.get(left_key(group))? else { return Ok(None) };
        codec::decode(&bytes)
            .map(Some)
            .map_err(|error| StoreError::unreadable(format!("the removal index of {group}"), &error))
    }

    /// The node's identity. `None` if the directory is new, or comes from a version that supported only a single node.
    ///
    /// # Errors
    /// [`StoreError`] if it cannot be read.
    pub fn identity(&self) -> Result<Option<Identity>, StoreError> {
        let Some(bytes) = self.inner.db.get(KEY)? else { return Ok(None) };
        codec::decode(&bytes).map(Some).map_err(|error| StoreError::unreadable("the node's identity", &error))
    }

    /// Stores the identity durably. Blocks.
    ///
    /// # Errors
    /// [`StoreError`] on a disk error.
    pub fn set_identity(&self, identity: &Identity) -> Result<(), StoreError> {
        self.write_identity(identity, WriteBatch::default())
    }

    /// The tokens of a node that has an identity.
    pub fn tokens(&self) -> Result<Tokens, StoreError> {
        let others = self.inner.db.get(TOKENS_KEY)?.map(|bytes| codec::decode(&bytes)).transpose();
        let others = others.map_err(|error| StoreError::unreadable("the node's tokens", &error))?;
        let (secondary, retired) = others.unwrap_or_default();
        Ok(Tokens { primary: self.existing_identity()?.token, secondary, retired })
    }

    /// Replaces the tokens atomically and durably. Blocks.
    pub fn set_tokens(&self, tokens: &Tokens) -> Result<(), StoreError> {
        let mut batch = WriteBatch::default();
        batch.put(TOKENS_KEY, codec::encode(&(&tokens.secondary, &tokens.retired)));
        self.write_identity(&Identity { token: tokens.primary.clone(), ..self.existing_identity()? }, batch)
    }

    fn existing_identity(&self) -> Result<Identity, StoreError> {
        self.identity()?.ok_or_else(|| StoreError::Failed("the node has no identity".to_owned()))
    }

    fn write_identity(&self, identity: &Identity, mut batch: WriteBatch) -> Result<(), StoreError> {
        batch.put(KEY, codec::encode(identity));
        let mut options = WriteOptions::default();
        // A node that lost its identity would join again as a different node.
        options.set_sync(true);
        Ok(self.inner.db.write_opt(batch, &options)?)
    }

    /// Whether this node must not take new work.
    ///
    /// # Errors
    /// [`StoreError`] if it cannot be read.
    pub fn is_drained(&self) -> Result<bool, StoreError> {
        let Some(bytes) = self.inner.db.get(DRAINED_KEY)? else { return Ok(false) };
        codec::decode(&bytes).map_err(|error| StoreError::unreadable("the node's drain state", &error))
    }

    /// Stores the drain state durably.
    ///
    /// # Errors
    /// [`StoreError`] on a disk error.
    pub async fn set_drained(&self, drained: bool) -> Result<(), StoreError> {
        let mut batch = WriteBatch::default();
        batch.put(DRAINED_KEY, codec::encode(&drained));
        self.inner.flusher.write(&self.inner.db, batch)?;
        self.inner.flusher.sync().await
    }
}

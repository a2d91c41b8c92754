//! Which node of which cluster the data of a directory belong to, and whether it is drained. Every node has its own, so Raft
//! knows nothing of it.

use protocol::{NodeId, codec};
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
/// The same: whether the node is drained.
const DRAINED_KEY: &[u8] = b"drained";

/// Key in the `default` family: the index at which a group left this node, and stands when the group comes back.
fn left_key(group: GroupId) -> Vec<u8> {
    [b"left".as_slice(), &group.number().to_be_bytes()].concat()
}

/// What a node is, from its first start to its last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// With it the node asks to join, as often as it takes.
    pub ticket: String,
    /// The cluster's secret.
    pub token: String,
    /// `None`: it is in no cluster yet.
    pub member: Option<Member>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub cluster_id: String,
    pub node: NodeId,
    /// It founds the cluster and has not come to the end of that.
    pub founding: bool,
}

impl Store {
    /// Is there anything here of `group`? Who has ever voted or followed in it has written down a vote.
    ///
    /// # Errors
    /// [`StoreError`] if it cannot be read.
    pub fn holds(&self, group: GroupId) -> Result<bool, StoreError> {
        Ok(self.inner.db.get_pinned_cf(self.inner.log(), log_prefix(group, VoteSpace::NUMBER))?.is_some())
    }

    /// Deletes what is here of a group that has left this node and does not run any more. `left`: the index of the committed
    /// membership without this node. Blocks.
    ///
    /// # Errors
    /// [`StoreError`] if the disk refuses.
    pub fn forget(&self, group: GroupId, left: u64) -> Result<(), StoreError> {
        let shared = self.inner.group(group);
        // Openraft does not wait for its state machine: what that still applies comes before this, or not at all.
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

    /// The index at which `group` last left this node. With it went votes and entries that a quorum may have counted on: before it
    /// knows the log up to there again, it must neither vote nor lead.
    ///
    /// # Errors
    /// [`StoreError`] if it cannot be read.
    pub fn left(&self, group: GroupId) -> Result<Option<u64>, StoreError> {
        let Some(bytes) = self.inner.db.get(left_key(group))? else { return Ok(None) };
        codec::decode(&bytes)
            .map(Some)
            .map_err(|error| StoreError::unreadable(format!("the removal index of {group}"), &error))
    }

    /// `None`: the directory is new, or of a version that knew clusters of one node only.
    ///
    /// # Errors
    /// [`StoreError`] if it cannot be read.
    pub fn identity(&self) -> Result<Option<Identity>, StoreError> {
        let Some(bytes) = self.inner.db.get(KEY)? else { return Ok(None) };
        codec::decode(&bytes).map(Some).map_err(|error| StoreError::unreadable("the node's identity", &error))
    }

    /// Writes it down, durably. Blocks.
    ///
    /// # Errors
    /// [`StoreError`] if the disk refuses.
    pub fn set_identity(&self, identity: &Identity) -> Result<(), StoreError> {
        let mut batch = WriteBatch::default();
        batch.put(KEY, codec::encode(identity));
        let mut options = WriteOptions::default();
        // A node that forgot who it is would join as another.
        options.set_sync(true);
        Ok(self.inner.db.write_opt(batch, &options)?)
    }

    /// Is this node to take no new work?
    ///
    /// # Errors
    /// [`StoreError`] if it cannot be read.
    pub fn is_drained(&self) -> Result<bool, StoreError> {
        let Some(bytes) = self.inner.db.get(DRAINED_KEY)? else { return Ok(false) };
        codec::decode(&bytes).map_err(|error| StoreError::unreadable("the node's drain state", &error))
    }

    /// Writes it down, durably.
    ///
    /// # Errors
    /// [`StoreError`] if the disk refuses.
    pub async fn set_drained(&self, drained: bool) -> Result<(), StoreError> {
        let mut batch = WriteBatch::default();
        batch.put(DRAINED_KEY, codec::encode(&drained));
        self.inner.flusher.write(&self.inner.db, batch)?;
        self.inner.flusher.sync().await
    }
}

//! Reads of key-value stores other than single queries: batches, and sizes for usage reports.

use futures_util::future::try_join_all;
use protocol::{
    EntityName, ShardId,
    kv::{Answer, Read, Size},
    peer::{Call, PeerCall, leader::NotDone},
};
use raft_store::{GroupId, Raft};
use serde::{Deserialize, Serialize};
use whisp_base::{clock, task::boxed};

use super::{
    Groups, PROPOSE_TIMEOUT, ProposeError,
    leader::{LeaderCall, linearizable},
    query::read_blocking,
};

#[derive(Serialize, Deserialize)]
pub(super) struct GetKvSizes(ShardId);

impl PeerCall for GetKvSizes {
    const CALL: Call = Call::GET_KV_SIZES;
    type Answer = Result<Vec<(EntityName, Size)>, NotDone>;
}

impl LeaderCall for GetKvSizes {
    type Done = Vec<(EntityName, Size)>;

    const WRITES: bool = false;

    fn group(&self) -> GroupId {
        GroupId::Shard(self.0)
    }

    async fn lead(&self, groups: &Groups, raft: Raft) -> Result<Self::Done, NotDone> {
        linearizable(groups.reads(), self.group(), &raft).await?;
        let reader = groups.store().shard(self.0);
        read_blocking(move || reader.kv_sizes()).await
    }
}

/// Reads that share one peer call and one confirmation of the leadership.
#[derive(Serialize, Deserialize)]
pub(super) struct ReadKvBatch {
    shard: ShardId,
    namespace: EntityName,
    reads: Vec<Read>,
}

impl PeerCall for ReadKvBatch {
    const CALL: Call = Call::READ_KV_BATCH;
    type Answer = Result<Vec<Answer>, NotDone>;
}

impl LeaderCall for ReadKvBatch {
    type Done = Vec<Answer>;

    const WRITES: bool = false;

    fn group(&self) -> GroupId {
        GroupId::Shard(self.shard)
    }

    async fn lead(&self, groups: &Groups, raft: Raft) -> Result<Self::Done, NotDone> {
        linearizable(groups.reads(), self.group(), &raft).await?;
        let (reader, now_ms) = (&groups.store().shard(self.shard), clock::unix_ms());
        let answers = self.reads.iter().map(|read| async move {
            if let Some(answer) = reader.cached_kv(&self.namespace, read, now_ms) {
                return Ok(answer);
            }
            let (reader, namespace, read) = (groups.store().shard(self.shard), self.namespace.clone(), read.clone());
            read_blocking(move || reader.kv(&namespace, read, now_ms)).await
        });
        try_join_all(answers).await
    }
}

impl Groups {
    /// The answers to `reads` in their order, from the leader of the namespace's shard.
    ///
    /// # Errors
    /// [`ProposeError`] if no leader answers in time, or it cannot read its disk.
    #[boxed]
    pub async fn read_kv(&self, namespace: EntityName, reads: Vec<Read>) -> Result<Vec<Answer>, ProposeError> {
        self.ask(&ReadKvBatch { shard: self.shard_of(&namespace), namespace, reads }, PROPOSE_TIMEOUT).await
    }

    /// The sizes of the key-value stores in `shard`, read at its leader.
    ///
    /// # Errors
    /// [`ProposeError`] if no leader answers in time, or it cannot read its disk.
    #[boxed]
    pub async fn kv_sizes(&self, shard: ShardId) -> Result<Vec<(EntityName, Size)>, ProposeError> {
        self.ask(&GetKvSizes(shard), PROPOSE_TIMEOUT).await
    }
}

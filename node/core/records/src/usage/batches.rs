//! Commits what a node has summed to a shard, exactly once.

use std::time::Duration;

use protocol::{
    SessionId, ShardId,
    command::{ShardOp, ShardReply},
    usage::BatchId,
};
use tokio::sync::Mutex;
use whisp_cluster::raft::Groups;

const RETRY_DELAY: Duration = Duration::from_millis(200);

/// A process has one for each shard, which rejects batches that arrive out of order.
pub(super) struct BatchSender {
    groups: Groups,
    shard: ShardId,
    /// Locked until the shard has that batch.
    last: Mutex<BatchId>,
}

impl BatchSender {
    pub fn new(groups: &Groups, shard: ShardId) -> Self {
        Self { groups: groups.clone(), shard, last: Mutex::new(BatchId { process: rand::random(), sequence: 0 }) }
    }

    /// Waits until the shard has the batch that `op` builds.
    pub async fn commit(&self, op: impl Fn(SessionId, BatchId) -> ShardOp) {
        let mut last = self.last.lock().await;
        last.sequence += 1;
        let mut was_away = false;
        loop {
            let session = self.groups.session();
            was_away |= session.is_none();
            if let Some(session) = session {
                if was_away {
                    self.groups.learn_of_purges().await;
                }
                match self.groups.insist_shard(self.shard, op(session, *last)).await {
                    Ok(ShardReply::Accepted | ShardReply::Duplicate) => return,
                    // The next session repeats the batch, without the namespaces that were purged while the node was away.
                    Ok(ShardReply::SessionFenced) => was_away = true,
                    outcome => {
                        return tracing::error!(shard = %self.shard, ?outcome, "failed to commit usage");
                    }
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

//! This node's part in the purge of a namespace.

use std::{io, sync::Arc};

use protocol::{EntityName, command::ShardOp, purge::PurgeOp};
use whisp_cluster::raft::ProposeError;

use super::Invoker;

#[doc(hidden)]
impl Invoker {
    /// Waits until the shard of `namespace` has the records and usage that this node has buffered. Cancel safe.
    ///
    /// # Errors
    /// If the shard cannot be written, or the outbox cannot be read.
    pub async fn flush_activity(&self, namespace: &EntityName) -> Result<(), ProposeError> {
        let context = &self.0.context;
        if matches!(context.keys.owner(namespace), Ok(None)) {
            // They are about to stop, and add usage and logs until then.
            self.0.workers.ended(|worker| worker.namespace() == namespace).await;
        }
        let shard = context.groups.shard_of(namespace);
        // This changes nothing, and follows the records that are queued in the proposer.
        let barrier = PurgeOp::Records { namespace: namespace.clone(), records: Vec::new() };
        context.groups.propose_shard(shard, ShardOp::Purge(Arc::new(barrier))).await?;
        context.meter.flush_shard(shard, &context.background).await;
        context.records.buffers_sent(shard).await
    }

    /// How many apps of `namespace` have a log on this node.
    pub fn count_app_logs(&self, namespace: &EntityName) -> usize {
        self.app_logs().map_or(0, |logs| logs.count(namespace.as_str()))
    }

    /// Deletes those logs. Blocks.
    ///
    /// # Errors
    /// If a file cannot be deleted.
    pub fn purge_app_logs(&self, namespace: &EntityName) -> io::Result<()> {
        self.app_logs().map_or(Ok(()), |logs| logs.purge(namespace.as_str()))
    }
}

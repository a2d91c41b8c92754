//! Deletes records before they expire. The shard keeps each ID, so work that is sent again is still a duplicate.

use std::{sync::Arc, time::Instant};

use protocol::{
    EntityName,
    command::{ShardOp, ShardReply},
    peer::leader::Which,
    purge::PurgeOp,
};
use whisp_cluster::raft::{Groups, ProposeError};

use super::query::Activations;

const BATCH_RECORDS: usize = 500;

#[derive(Debug, Clone, Copy)]
pub struct Progress {
    pub deleted: u64,
    /// The latest start of the records that remain to be deleted.
    pub next_upto_ms: Option<u64>,
}

/// Deletes the records that `which` selects, the newest first, until none is left or the `deadline` has passed.
///
/// # Errors
/// If the shard cannot be read or written now. Some records may be deleted nevertheless.
pub async fn delete_records(
    groups: &Groups,
    namespace: &EntityName,
    mut which: Which,
    deadline: Instant,
) -> Result<Progress, ProposeError> {
    let (activations, mut deleted) = (Activations::new(groups.clone()), 0);
    loop {
        let batch = activations.summaries(namespace, which.clone(), 0, BATCH_RECORDS).await?;
        let Some(oldest) = batch.last() else { return Ok(Progress { deleted, next_upto_ms: None }) };
        // The next read then skips the tombstones of this batch.
        which.upto_ms = Some(oldest.start_ms);
        let records = batch.iter().map(|record| (record.start_ms, record.activation_id)).collect();
        let op = ShardOp::Purge(Arc::new(PurgeOp::Records { namespace: namespace.clone(), records }));
        match groups.propose_shard(groups.shard_of(namespace), op).await? {
            ShardReply::Purged { .. } => deleted += batch.len() as u64,
            reply => return Err(ProposeError::Fatal(format!("unexpected reply to a deletion of records: {reply:?}"))),
        }
        if Instant::now() >= deadline {
            return Ok(Progress { deleted, next_upto_ms: which.upto_ms });
        }
    }
}

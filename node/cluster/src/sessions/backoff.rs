//! The timer of a shard's retries. The leader ends each backoff when it is due, which leaves ordinary unowned work for
//! [`recovery`](super::recovery) to assign.

use std::{sync::Arc, time::Duration};

use protocol::{
    ShardId,
    command::{ShardOp, ShardReply},
    retry::{RetryOp, RetryReply},
};
use raft_store::StoreError;
use tokio::sync::watch;
use whisp_base::{clock, task};

use crate::raft::{Groups, ProposeError};

const LOG_TARGET: &str = "node::cluster::backoff";

/// The shortest interval between passes. Each wake makes recovery scan the shard's unfinished work.
const MIN_INTERVAL: Duration = Duration::from_millis(10);
/// The delay after a failed pass.
const RETRY_DELAY: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
enum WakeError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// Wakes the due attempts of `shard` whenever this node leads it. `wakeups` signals leader changes, and often enough
/// otherwise to notice a jump of the wall clock. Never returns.
pub(super) async fn run(groups: &Groups, shard: ShardId, mut wakeups: watch::Receiver<()>) {
    // A scheduled retry has no owner.
    let mut scheduled = groups.notifications().of_unowned();
    loop {
        wakeups.mark_unchanged();
        scheduled.mark_unchanged();
        let next_pass = wake_due(groups, shard).await.unwrap_or_else(|error| {
            tracing::warn!(target: LOG_TARGET, %shard, %error, "failed to wake due retries; trying again");
            Some(RETRY_DELAY)
        });
        tokio::select! {
            // Both senders outlive this task.
            _ = wakeups.changed() => {}
            _ = scheduled.changed() => tokio::time::sleep(MIN_INTERVAL).await,
            () = tokio::time::sleep(next_pass.unwrap_or_default().max(MIN_INTERVAL)), if next_pass.is_some() => {}
        }
    }
}

/// Wakes the attempts that are due. Returns the time until the next pass, or `None` if there is nothing to wait for.
async fn wake_due(groups: &Groups, shard: ShardId) -> Result<Option<Duration>, WakeError> {
    if !groups.leads(shard) {
        return Ok(None);
    }
    let reader = groups.store().shard(shard);
    let read = task::blocking(move || reader.next_retry_ms()).await;
    let Some(due_ms) = read.map_err(|_| ProposeError::Stopped)?? else { return Ok(None) };
    let now_ms = clock::unix_ms();
    if due_ms <= now_ms {
        let reply = groups.insist_shard(shard, ShardOp::Retry(Arc::new(RetryOp::Wake { now_ms }))).await?;
        if let ShardReply::Retry(RetryReply::Woken { count }) = reply {
            groups.counts().retries_woken(count);
        }
    }
    Ok(Some(Duration::from_millis(due_ms.saturating_sub(now_ms))))
}

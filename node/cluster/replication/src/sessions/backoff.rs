//! The timer of a shard's retries. The leader ends each backoff when it is due, which leaves ordinary unowned work for
//! [`recovery`](super::recovery) to assign. The same op continues the maps and the ordering keys that wait for a time,
//! and the same loop wakes the delayed calls.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use protocol::{
    EntityName, ShardId,
    command::{ShardOp, ShardReply},
    delay::{DelayOp, share::DueState},
    retry::{RetryOp, RetryReply},
};
use raft_store::StoreError;
use tokio::time::{sleep, timeout};
use whisp_base::{
    background::{self, FULL_PASS_INTERVAL, PassError, loops},
    clock,
};

use crate::raft::Groups;

/// The shortest interval between passes, which lets one commit wake several retries.
const MIN_INTERVAL: Duration = Duration::from_millis(10);
/// The longest interval while a retry is scheduled, so that a jump of the wall clock is noticed.
const MAX_INTERVAL: Duration = Duration::from_secs(5);
/// The interval while a due call waits for room in its share. The end of other work does not notify this loop.
const FULL_BACKLOG_INTERVAL: Duration = Duration::from_millis(25);
/// One op wakes the calls of at most this many namespaces.
const MAX_NAMESPACES: usize = 256;

/// Looks up the limit on a namespace's unfinished activations, of which its due calls get a
/// [share](protocol::delay::share).
pub type BacklogLimit = Arc<dyn Fn(EntityName) -> BoxFuture<'static, u32> + Send + Sync>;

/// Wakes the attempts and the delayed calls of `shard` when they are due. Runs on its leader, and never returns.
pub(super) async fn run(groups: &Groups, shard: ShardId, backlog_limit: &BacklogLimit) {
    let signals = groups.notifications().of_shard(shard);
    loop {
        let until_due = loops::RETRY_TIMER.retry(|| wake_due(groups, shard, backlog_limit)).await;
        let pause = until_due.map_or(FULL_PASS_INTERVAL, |pause| pause.clamp(MIN_INTERVAL, MAX_INTERVAL));
        if timeout(pause, signals.retries.notified()).await.is_ok() {
            sleep(MIN_INTERVAL).await;
        }
    }
}

/// Wakes the work that is due. Returns the time until the next pass, or `None` if there is nothing to wait for.
async fn wake_due(
    groups: &Groups,
    shard: ShardId,
    backlog_limit: &BacklogLimit,
) -> Result<Option<Duration>, PassError> {
    let (reader, now_ms) = (groups.store().shard(shard), clock::unix_ms());
    let read = move || Ok::<_, StoreError>((reader.next_retry_ms()?, reader.due_calls(now_ms)?));
    let (retry_ms, calls) = background::blocking(read).await?;
    if retry_ms.is_some_and(|due_ms| due_ms <= now_ms) {
        let reply = groups.insist_shard(shard, ShardOp::Retry(Arc::new(RetryOp::Wake { now_ms }))).await?;
        if let ShardReply::Retry(RetryReply::Woken { count }) = reply {
            groups.counts().retries_woken(count);
        }
    }
    let until = |due_ms: u64| Duration::from_millis(due_ms.saturating_sub(now_ms));
    let until_recheck: Option<Duration> = wake_calls(groups, shard, calls.namespaces, backlog_limit).await?;
    Ok([retry_ms.map(until), calls.next_ms.map(until), until_recheck].into_iter().flatten().min())
}

/// Wakes the due calls of those `namespaces` that have room. Returns when to look at them again.
async fn wake_calls(
    groups: &Groups,
    shard: ShardId,
    namespaces: Vec<(EntityName, DueState)>,
    backlog_limit: &BacklogLimit,
) -> Result<Option<Duration>, PassError> {
    if namespaces.is_empty() {
        return Ok(None);
    }
    let mut limits: Vec<(EntityName, u32)> = Vec::new();
    for (namespace, due) in namespaces {
        let limit: u32 = backlog_limit(namespace.clone()).await;
        if due.can_advance(limit) && limits.len() < MAX_NAMESPACES {
            limits.push((namespace, limit));
        }
    }
    if limits.is_empty() {
        return Ok(Some(FULL_BACKLOG_INTERVAL));
    }
    groups.insist_shard(shard, ShardOp::Delay(Arc::new(DelayOp::Wake { limits }))).await?;
    Ok(Some(Duration::ZERO))
}

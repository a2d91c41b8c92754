//! The timer of a shard's retries. The leader ends each backoff when it is due, which leaves ordinary unowned work for
//! [`recovery`](super::recovery) to assign. The same op continues the maps that wait for a time, and the same loop wakes
//! the delayed calls.

use std::{sync::Arc, time::Duration};

use protocol::{
    ShardId,
    command::{ShardOp, ShardReply},
    delay::DelayOp,
    retry::{RetryOp, RetryReply},
};
use raft_store::StoreError;
use tokio::time::{sleep, timeout};
use whisp_base::{
    background::{self, FULL_PASS_INTERVAL, PassError, loops},
    clock,
    live::LiveSetting,
};

use crate::raft::Groups;

/// The shortest interval between passes, which lets one commit wake several retries.
const MIN_INTERVAL: Duration = Duration::from_millis(10);
/// The longest interval while a retry is scheduled, so that a jump of the wall clock is noticed.
const MAX_INTERVAL: Duration = Duration::from_secs(5);
/// The interval while a due call waits for room in its backlog. The end of other work does not notify this loop.
const FULL_BACKLOG_INTERVAL: Duration = Duration::from_millis(25);

/// Wakes the attempts and the delayed calls of `shard` when they are due. Runs on its leader, and never returns.
///
/// A delayed call waits while its namespace has `backlog_limit` unfinished activations.
pub(super) async fn run(groups: &Groups, shard: ShardId, backlog_limit: &LiveSetting<u32>) {
    let signals = groups.notifications().of_shard(shard);
    loop {
        let until_due = loops::RETRY_TIMER.retry(|| wake_due(groups, shard, **backlog_limit)).await;
        let pause = until_due.map_or(FULL_PASS_INTERVAL, |pause| pause.clamp(MIN_INTERVAL, MAX_INTERVAL));
        if timeout(pause, signals.retries.notified()).await.is_ok() {
            sleep(MIN_INTERVAL).await;
        }
    }
}

/// Wakes the work that is due. Returns the time until the next pass, or `None` if there is nothing to wait for.
async fn wake_due(groups: &Groups, shard: ShardId, backlog_limit: u32) -> Result<Option<Duration>, PassError> {
    let reader = groups.store().shard(shard);
    let read = move || Ok::<_, StoreError>((reader.next_retry_ms()?, reader.delayed_due_times(backlog_limit)?));
    let (retry_ms, delayed) = background::blocking(read).await?;
    let now_ms = clock::unix_ms();
    if retry_ms.is_some_and(|due_ms| due_ms <= now_ms) {
        let reply = groups.insist_shard(shard, ShardOp::Retry(Arc::new(RetryOp::Wake { now_ms }))).await?;
        if let ShardReply::Retry(RetryReply::Woken { count }) = reply {
            groups.counts().retries_woken(count);
        }
    }
    if delayed.with_room_ms.is_some_and(|due_ms| due_ms <= now_ms) {
        groups.insist_shard(shard, ShardOp::Delay(Arc::new(DelayOp::Wake { backlog_limit }))).await?;
    }
    let recheck_ms: u64 = now_ms + FULL_BACKLOG_INTERVAL.as_millis() as u64;
    let without_room_ms: Option<u64> = delayed.without_room_ms.map(|due_ms| due_ms.max(recheck_ms));
    let next_ms: Option<u64> = [retry_ms, delayed.with_room_ms, without_room_ms].into_iter().flatten().min();
    Ok(next_ms.map(|due_ms| Duration::from_millis(due_ms.saturating_sub(now_ms))))
}

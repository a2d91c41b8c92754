//! Deletes expired records, whole UTC days at a time and with their dead letters, and expired idempotency keys.

use std::time::Duration;

use protocol::{
    command::{ShardOp, ShardReply},
    retry::RetryReply,
};
use whisp_base::{background, clock, live::LiveSetting, test_hooks};
use whisp_cluster::{peer_clocks, raft::Groups};

/// Interval between expiry rounds. An idle round costs one small log entry per shard.
const INTERVAL: Duration = Duration::from_secs(3600);
/// Replaces [`INTERVAL`] for the soak benchmark, whose days last minutes.
const INTERVAL_HOOK: &str = "RETENTION_INTERVAL_SECONDS";
/// Delay between a round and the flush that frees its space, which keeps the flush out of the node's startup.
const FLUSH_DELAY: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(86_400);
/// Retry delay when no peer reports its time.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// At startup and then hourly, deletes the records of days that ended more than `retention` ago from the shards this
/// node leads. Skips the round if peers disagree with the local clock: a clock years ahead would delete everything.
pub async fn run(groups: Groups, retention: Duration) {
    peer_clocks::serve(groups.peers(), &tokio::runtime::Handle::current());
    run_with(groups, retention.into()).await;
}

/// Like [`run`], with a `retention` that can change, on a node that already tells its peers the time.
pub async fn run_with(groups: Groups, retention: LiveSetting<Duration>) {
    let interval = interval();
    loop {
        let others = peer_clocks::times_elsewhere(&groups).await;
        let now_ms = clock::unix_ms();
        match peer_clocks::is_right(now_ms, &others) {
            Some(true) => {
                expire_records(&groups, now_ms, *retention).await;
                expire_keys(&groups).await;
            }
            Some(false) => {
                tracing::warn!(
                    now_ms,
                    ?others,
                    "skipping record expiry: local clock disagrees with other nodes; check time synchronization"
                );
            }
            None => {
                // The peers may still be starting.
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
        }
        tokio::time::sleep(FLUSH_DELAY).await;
        flush(&groups).await;
        tokio::time::sleep(interval.saturating_sub(FLUSH_DELAY)).await;
    }
}

fn interval() -> Duration {
    let Some(seconds) = test_hooks::value(INTERVAL_HOOK) else { return INTERVAL };
    let interval = seconds.parse().map_or(INTERVAL, Duration::from_secs).max(FLUSH_DELAY);
    tracing::warn!(hook = INTERVAL_HOOK, ?interval, "a test hook is set");
    interval
}

/// Lets the store reclaim what any leader has deleted since the previous flush.
async fn flush(groups: &Groups) {
    let store = groups.store().clone();
    if let Err(error) = background::blocking(move || store.flush_memtables()).await {
        tracing::warn!(%error, "failed to flush the store; retrying in an hour");
    }
}

/// The oldest UTC day (days since the epoch) that holds a record still to be kept at `now_ms`.
fn first_kept_day(now_ms: u64, retention: Duration) -> u32 {
    let kept_since = now_ms.saturating_sub(retention.as_millis() as u64);
    (kept_since / DAY.as_millis() as u64) as u32
}

/// No record expires for one `retention` after a restore, so that those of an old backup can be read.
async fn expire_records(groups: &Groups, now_ms: u64, retention: Duration) {
    match groups.restored_ms() {
        Ok(Some(restored_ms)) if Duration::from_millis(now_ms.saturating_sub(restored_ms)) < retention => {
            tracing::info!("skipping record expiry: the cluster was restored recently");
        }
        Ok(_) => drop_before(groups, first_kept_day(now_ms, retention)).await,
        Err(error) => tracing::warn!(%error, "failed to read a setting; retrying in an hour"),
    }
}

async fn drop_before(groups: &Groups, day: u32) {
    for shard in groups.shards().filter(|shard| groups.leads(*shard)) {
        let outcome = loop {
            match groups.propose_shard(shard, ShardOp::DropBefore { day }).await {
                Ok(ShardReply::Retry(RetryReply::MoreExpired)) => {}
                outcome => break outcome,
            }
        };
        match outcome {
            Ok(ShardReply::DroppedBefore) => {}
            Ok(reply) => {
                tracing::warn!(
                    %shard,
                    ?reply,
                    "failed to delete expired records: unexpected reply"
                );
            }
            Err(error) => {
                tracing::warn!(
                    %shard,
                    %error,
                    "failed to delete expired records; retrying in an hour"
                );
            }
        }
    }
}

/// This only frees space: a key stops counting at its time of expiry, whether or not it has been deleted.
async fn expire_keys(groups: &Groups) {
    for shard in groups.shards().filter(|shard| groups.leads(*shard)) {
        // A shard without keys may be below the feature level of the op.
        let reader = groups.store().shard(shard);
        let mut more = matches!(background::blocking(move || reader.has_idempotency_keys()).await, Ok(true));
        while more {
            let outcome = groups.propose_shard(shard, ShardOp::ExpireKeys).await;
            if let Err(error) = &outcome {
                tracing::warn!(
                    %shard,
                    %error,
                    "failed to delete expired idempotency keys; retrying in an hour"
                );
            }
            more = matches!(outcome, Ok(ShardReply::KeysExpired { more: true }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_goes_only_when_all_of_it_is_too_old() {
        let day = DAY.as_millis() as u64;
        assert_eq!(first_kept_day(10 * day, 7 * DAY), 3);
        assert_eq!(first_kept_day(11 * day - 1, 7 * DAY), 3);
        assert_eq!(first_kept_day(0, 7 * DAY), 0);
    }
}

//! Sums the usage of activations whose records are not stored, and commits it in batches.

use std::{
    collections::BTreeMap,
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::{join, join_all};
use parking_lot::Mutex;
use protocol::{
    Activation, ShardId,
    command::ShardOp,
    entity::Action,
    usage::{AddUsage, DAY_MS, Totals, UsageKey, billed_usage},
};
use tokio::{runtime::Handle, sync::Notify};
use whisp_base::{background::loops, clock};
use whisp_cluster::raft::Groups;
use whisp_entities::{Entities, auth::Generations};

use super::{
    batches::BatchSender,
    calls::CallMeter,
    pending::{PendingSum, was_ended_by_purge},
};

/// How long usage is summed before it is committed, and so how much of it a crash can lose.
const FLUSH_DELAY: Duration = Duration::from_secs(1);
/// How often the time of a long-running process is added.
const BILLING_INTERVAL: Duration = Duration::from_secs(10);
/// How long a stopping node waits for a leader.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// A row is at most about 1 KiB, so a batch fits into a log entry.
const BATCH_ROWS: usize = 512;
/// Beyond this many uncommitted rows in a shard, further actions of a namespace share the row [`OTHER`].
const MAX_PENDING_ROWS: usize = 10_000;
const OTHER: &str = "(other)";

#[derive(Clone)]
pub struct Meter {
    groups: Groups,
    generations: Generations,
    shards: Vec<Arc<ShardMeter>>,
    pub calls: CallMeter,
}

struct ShardMeter {
    groups: Groups,
    generations: Generations,
    pending: Mutex<BTreeMap<UsageKey, PendingSum<Totals>>>,
    added: Notify,
    sender: Arc<tokio::sync::Mutex<BatchSender>>,
}

impl Meter {
    pub fn start(groups: &Groups, entities: &Entities, generations: &Generations, runtime: &Handle) -> Self {
        let senders: Vec<_> = groups.shards().map(|shard| Arc::new(BatchSender::new(groups, shard).into())).collect();
        let start = |sender| {
            let meter = Arc::new(ShardMeter {
                groups: groups.clone(),
                generations: generations.clone(),
                pending: Mutex::default(),
                added: Notify::new(),
                sender: Arc::clone(sender),
            });
            loops::USAGE.spawn(runtime, Arc::clone(&meter), |meter| async move {
                meter.groups.stopped().run_until_cancelled(meter.run()).await;
            });
            meter
        };
        Self {
            groups: groups.clone(),
            generations: generations.clone(),
            shards: senders.iter().map(start).collect(),
            calls: CallMeter::start(groups, entities, generations, &senders, runtime),
        }
    }

    pub fn add(&self, record: &Activation) {
        if let Some((key, totals)) = billed_usage(record)
            && !was_ended_by_purge(&self.generations, record)
        {
            self.add_totals(key, &totals);
        }
    }

    pub fn add_totals(&self, mut key: UsageKey, totals: &Totals) {
        let meter = &self.shards[usize::from(self.groups.shard_of(&key.namespace).0)];
        let mut pending = meter.pending.lock();
        if pending.is_empty() {
            meter.added.notify_one();
        } else if pending.len() >= MAX_PENDING_ROWS && !pending.contains_key(&key) {
            OTHER.clone_into(&mut key.action);
        }
        let sum = pending.entry(key).or_insert_with_key(|key| PendingSum::begin(&self.generations, &key.namespace));
        sum.value.add(totals);
    }

    /// Bills one container of `app` until `run` has ended, and adds the time as it passes.
    pub async fn bill_while<T>(&self, app: &Action, run: impl Future<Output = T>) -> T {
        let mut run = pin!(run);
        loop {
            let began = Instant::now();
            let outcome = tokio::time::timeout(BILLING_INTERVAL, &mut run).await;
            let duration_ms = began.elapsed().as_millis() as u64;
            let billed_mb_ms = duration_ms * u64::from(app.limits.memory_mb);
            let day = (clock::unix_ms() / DAY_MS) as u32;
            let key = UsageKey { day, namespace: app.path.namespace.clone(), action: app.fqn().to_string() };
            self.add_totals(key, &Totals { duration_ms, billed_ms: duration_ms, billed_mb_ms, ..Totals::default() });
            if let Ok(output) = outcome {
                return output;
            }
        }
    }

    /// Commits the pending usage of `shard`, in a task, because a cancelled flush would lose its batch.
    pub async fn flush_shard(&self, shard: ShardId, runtime: &Handle) {
        let meter = Arc::clone(&self.shards[usize::from(shard.0)]);
        let flush = self.groups.stopped().run_until_cancelled_owned(async move { meter.flush().await });
        // The task fails only if the node stops.
        let _ = runtime.spawn(flush).await;
        self.calls.flush(shard).await;
    }

    /// Commits all pending usage before shutdown.
    pub async fn flush(&self) {
        let usage = join_all(self.shards.iter().map(|meter| meter.flush()));
        let calls = join_all(self.groups.shards().map(|shard| self.calls.flush(shard)));
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, join(usage, calls)).await.is_err() {
            tracing::warn!("timed out committing usage and the counts of calls");
        }
    }
}

impl ShardMeter {
    async fn run(self: Arc<Self>) {
        loop {
            // Flush first, because a restarted loop may have consumed the notification.
            self.flush().await;
            self.added.notified().await;
            tokio::time::sleep(FLUSH_DELAY).await;
        }
    }

    async fn flush(&self) {
        let mut sender = self.sender.lock().await;
        let pending: Vec<_> = std::mem::take(&mut *self.pending.lock()).into_iter().collect();
        for rows in pending.chunks(BATCH_ROWS) {
            let kept = |(key, sum): &(UsageKey, PendingSum<Totals>)| {
                Some((key.clone(), *sum.unless_purged(&self.generations, &key.namespace)?))
            };
            let op = |session, batch| {
                ShardOp::AddUsage(Arc::new(AddUsage { session, batch, rows: rows.iter().filter_map(kept).collect() }))
            };
            sender.commit(op).await;
        }
    }
}

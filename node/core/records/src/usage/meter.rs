//! Sums the usage of activations whose records are not stored, and commits it in batches.

use std::{
    collections::BTreeMap,
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::join;
use protocol::{
    Activation, ShardId,
    command::ShardOp,
    entity::Action,
    usage::{AddUsage, DAY_MS, Totals, UsageKey, billed_usage},
};
use tokio::runtime::Handle;
use whisp_base::{background::loops, clock};
use whisp_cluster::{
    batcher::{Batcher, Committer},
    raft::Groups,
};
use whisp_entities::{Entities, auth::Generations};

use super::{
    batches::BatchSender,
    calls::CallMeter,
    pending::{PendingSum, was_ended_by_purge},
};

/// How often the time of a long-running process is added.
const BILLING_INTERVAL: Duration = Duration::from_secs(10);
/// A row is at most about 1 KiB, so a batch fits into a log entry.
const BATCH_ROWS: usize = 512;
/// Beyond this many uncommitted rows in a shard, further actions of a namespace share the row [`OTHER`].
const MAX_PENDING_ROWS: usize = 10_000;
const OTHER: &str = "(other)";

#[derive(Clone)]
pub struct Meter {
    generations: Generations,
    batcher: Arc<Batcher<ShardUsage>>,
    pub calls: CallMeter,
}

struct ShardUsage {
    generations: Generations,
    sender: Arc<BatchSender>,
}

impl Meter {
    pub fn start(groups: &Groups, entities: &Entities, generations: &Generations, runtime: &Handle) -> Self {
        let senders: Vec<_> = groups.shards().map(|shard| Arc::new(BatchSender::new(groups, shard))).collect();
        let of_shard = |shard: ShardId| ShardUsage {
            generations: generations.clone(),
            sender: Arc::clone(&senders[usize::from(shard.0)]),
        };
        Self {
            generations: generations.clone(),
            batcher: Arc::new(Batcher::start(&loops::USAGE, groups, runtime, of_shard)),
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
        self.batcher.add(&key.namespace.clone(), |_, rows| {
            if rows.len() >= MAX_PENDING_ROWS && !rows.contains_key(&key) {
                OTHER.clone_into(&mut key.action);
            }
            let sum = rows.entry(key).or_insert_with_key(|key| PendingSum::begin(&self.generations, &key.namespace));
            sum.value.add(totals);
        });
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

    /// Commits the pending usage and counts of `shard`. Cancel safe.
    pub async fn flush_shard(&self, shard: ShardId) {
        self.batcher.flush(shard).await;
        self.calls.flush(shard).await;
    }

    /// Commits all pending usage before shutdown.
    pub async fn flush(&self) {
        if join(self.batcher.flush_for_stop(), self.calls.batcher.flush_for_stop()).await != (true, true) {
            tracing::warn!("timed out committing usage and the counts of calls");
        }
    }
}

impl Committer for ShardUsage {
    type Sums = BTreeMap<UsageKey, PendingSum<Totals>>;
    const DELAY: Duration = Duration::from_secs(1);

    async fn commit(&self, sums: Self::Sums) {
        let pending = Vec::from_iter(sums);
        for rows in pending.chunks(BATCH_ROWS) {
            let kept = |(key, sum): &(UsageKey, PendingSum<Totals>)| {
                Some((key.clone(), *sum.unless_purged(&self.generations, &key.namespace)?))
            };
            let op = |session, batch| {
                ShardOp::AddUsage(Arc::new(AddUsage { session, batch, rows: rows.iter().filter_map(kept).collect() }))
            };
            self.sender.commit(op).await;
        }
    }
}

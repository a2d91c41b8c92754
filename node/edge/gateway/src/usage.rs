//! Counts gateway calls in memory and adds them to their namespaces' shards.

mod pending;

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use prometheus_client::{
    metrics::{
        counter::Counter,
        family::Family,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};
use protocol::{
    EntityName, ShardId,
    api_usage::{ApiCalls, CallBatchId, CallTotals, LoggedResponse, MINUTE_MS, MINUTES_PER_DAY},
    command::{ShardOp, ShardReply},
    purge::PurgeMarker,
};
use tokio::runtime::Handle;
use whisp_base::{background::loops, clock, metrics::list};
use whisp_cluster::{
    batcher::{Batcher, Committer},
    raft::{Groups, ProposeError},
};

use self::pending::Pending;

const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Records the calls of one node.
pub struct Recorder {
    groups: Groups,
    batcher: Batcher<ShardCalls>,
    calls: Family<[(&'static str, u16); 1], Counter>,
    duration: Histogram,
    unrecorded: Counter,
}

struct ShardCalls {
    groups: Groups,
    shard: ShardId,
    writer: u64,
    sequence: AtomicU64,
    unrecorded: Counter,
}

/// The calls of one flush.
#[derive(Default)]
struct Buffer {
    calls: Pending,
    /// The index that this node's `meta` had applied at each namespace's first call.
    began_at: HashMap<EntityName, u64>,
}

impl Recorder {
    pub(crate) fn new(groups: Groups, work: &Handle, registry: &mut Registry) -> Self {
        let (unrecorded, writer) = (Counter::default(), rand::random());
        let of_shard = |shard: ShardId| ShardCalls {
            groups: groups.clone(),
            shard,
            writer,
            sequence: AtomicU64::new(0),
            unrecorded: Counter::clone(&unrecorded),
        };
        let batcher = Batcher::start(&loops::GATEWAY_USAGE, &groups, work, of_shard);
        let duration = Histogram::new(exponential_buckets(0.001, 4.0, 10));
        let recorder = Self { groups, batcher, calls: Family::default(), duration, unrecorded };
        list::GATEWAY_CALLS.register(registry, recorder.calls.clone());
        list::GATEWAY_DURATION.register(registry, recorder.duration.clone());
        list::GATEWAY_UNRECORDED.register(registry, recorder.unrecorded.clone());
        recorder
    }

    /// Counts and logs a call to an API of `namespace`. Never waits for the store.
    pub fn record(&self, namespace: &EntityName, response: LoggedResponse) {
        self.calls.get_or_create(&[("status", response.status)]).inc();
        self.duration.observe(Duration::from_micros(response.latency_us).as_secs_f64());
        let is_counted = self.batcher.add(namespace, |_, buffer| {
            if !buffer.began_at.contains_key(namespace) {
                buffer.began_at.insert(namespace.clone(), self.groups.store().meta().applied());
            }
            buffer.calls.add(namespace, response)
        });
        if !is_counted {
            self.unrecorded.inc();
        }
    }

    /// Waits until the calls of `namespace` so far are stored.
    pub async fn flushed(&self, namespace: &EntityName) {
        self.batcher.flush(self.groups.shard_of(namespace)).await;
    }

    pub(crate) async fn stop(&self, drained: bool) {
        let flush = self.batcher.flush_for_stop();
        if !drained {
            // This starts the flushes, which go on while the containers stop.
            _ = tokio::time::timeout(Duration::ZERO, flush).await;
        } else if !flush.await {
            tracing::warn!("stopping with API usage that could not be stored");
        }
    }
}

impl Committer for ShardCalls {
    type Sums = Buffer;
    const DELAY: Duration = Duration::from_secs(1);

    async fn commit(&self, Buffer { calls: pending, began_at }: Buffer) {
        for calls in pending.into_batches(|| self.next_id()) {
            let count = calls.totals.iter().map(|(.., totals)| totals).map(CallTotals::calls).sum();
            match self.deliver(calls, &began_at).await {
                Ok(ShardReply::Accepted | ShardReply::Duplicate) => {}
                outcome => {
                    tracing::warn!(shard = %self.shard, ?outcome, "failed to store API usage");
                    self.unrecorded.inc_by(count);
                }
            }
        }
    }
}

impl ShardCalls {
    /// Repeats the batch until its outcome is known. If this node is away meanwhile, a purge cannot wait for the batch, so
    /// each attempt leaves out the namespaces that have been purged since their calls.
    async fn deliver(
        &self,
        mut calls: ApiCalls,
        began_at: &HashMap<EntityName, u64>,
    ) -> Result<ShardReply, ProposeError> {
        loop {
            self.groups.learn_of_purges().await;
            for (namespace, _) in began_at.iter().filter(|(namespace, index)| self.was_purged_after(namespace, **index))
            {
                calls.totals.retain(|(other, ..)| other != namespace);
                calls.responses.retain(|(other, _)| other != namespace);
            }
            match self.groups.deliver_shard(self.shard, ShardOp::AddApiCalls(Arc::new(calls.clone()))).await {
                Err(error) if error.may_pass() => tokio::time::sleep(RETRY_DELAY).await,
                outcome => return outcome,
            }
        }
    }

    fn was_purged_after(&self, namespace: &EntityName, index: u64) -> bool {
        let marker = self.groups.document::<PurgeMarker>(namespace.as_str());
        marker.is_ok_and(|marker| marker.is_some_and(|marker| index < marker.value.generation))
    }

    fn next_id(&self) -> CallBatchId {
        let day = (clock::unix_ms() / MINUTE_MS / u64::from(MINUTES_PER_DAY)) as u32;
        CallBatchId { day, writer: self.writer, sequence: self.sequence.fetch_add(1, Ordering::Relaxed) }
    }
}

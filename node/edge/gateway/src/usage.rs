//! Counts gateway calls in memory and adds them to their namespaces' shards.
//!
//! A shard has a flush task only while calls are pending for it, so an idle node stays idle and a shard without a
//! leader delays no other. The task has one batch in flight and repeats it until its outcome is known.

mod pending;

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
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
use tokio::{runtime::Handle, sync::watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use whisp_base::{background::loops, clock, metrics::list};
use whisp_cluster::raft::{Groups, ProposeError};

use self::pending::Pending;

/// How long calls are collected before they are stored. A crash loses this much usage.
const FLUSH_DELAY: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// How long a stopping node waits for its last batches.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Records the calls of one node.
pub struct Recorder(Arc<Inner>);

struct Inner {
    groups: Groups,
    work: Handle,
    /// A shard has an entry for as long as it has a flush task.
    pending: Mutex<HashMap<ShardId, Buffer>>,
    writer: u64,
    sequence: AtomicU64,
    tasks: TaskTracker,
    /// Ends the flush delay.
    stopping: CancellationToken,
    calls: Family<[(&'static str, u16); 1], Counter>,
    duration: Histogram,
    unrecorded: Counter,
}

/// The calls of one flush.
#[derive(Default)]
struct Buffer {
    calls: Pending,
    /// The index that this node's `meta` had applied at each namespace's first call.
    began_at: HashMap<EntityName, u64>,
    /// Dropped once these calls, and so all earlier ones, are stored.
    stored: watch::Sender<()>,
}

impl Recorder {
    pub(crate) fn new(groups: Groups, work: Handle, registry: &mut Registry) -> Self {
        let inner = Inner {
            groups,
            work,
            pending: Mutex::default(),
            writer: rand::random(),
            sequence: AtomicU64::new(0),
            tasks: TaskTracker::new(),
            stopping: CancellationToken::new(),
            calls: Family::default(),
            duration: Histogram::new(exponential_buckets(0.001, 4.0, 10)),
            unrecorded: Counter::default(),
        };
        list::GATEWAY_CALLS.register(registry, inner.calls.clone());
        list::GATEWAY_DURATION.register(registry, inner.duration.clone());
        list::GATEWAY_UNRECORDED.register(registry, inner.unrecorded.clone());
        Self(Arc::new(inner))
    }

    /// Counts and logs a call to an API of `namespace`. Never waits for the store.
    pub fn record(&self, namespace: &EntityName, response: LoggedResponse) {
        let inner = &self.0;
        inner.calls.get_or_create(&[("status", response.status)]).inc();
        inner.duration.observe(Duration::from_micros(response.latency_us).as_secs_f64());
        let (shard, mut is_first) = (inner.groups.shard_of(namespace), false);
        let mut pending = inner.pending.lock();
        let of_shard = pending.entry(shard).or_insert_with(|| {
            is_first = true;
            Buffer::default()
        });
        if !of_shard.began_at.contains_key(namespace) {
            of_shard.began_at.insert(namespace.clone(), inner.groups.store().meta().applied());
        }
        let is_counted = of_shard.calls.add(namespace, response);
        drop(pending);
        if !is_counted {
            inner.unrecorded.inc();
        }
        if is_first {
            let (inner, stopped) = (Arc::clone(inner), inner.groups.stopped());
            let flush =
                async move { stopped.run_until_cancelled(loops::GATEWAY_USAGE.supervise(|| inner.flush(shard))).await };
            self.0.tasks.spawn_on(flush, &self.0.work);
        }
    }

    /// Waits until the calls of `namespace` so far are stored.
    pub async fn flushed(&self, namespace: &EntityName) {
        let shard = self.0.groups.shard_of(namespace);
        let stored = self.0.pending.lock().get(&shard).map(|buffer| buffer.stored.subscribe());
        if let Some(mut stored) = stored {
            let _closed = stored.changed().await;
        }
    }

    pub(crate) async fn stop(&self, drained: bool) {
        self.0.stopping.cancel();
        self.0.tasks.close();
        if drained && tokio::time::timeout(STOP_TIMEOUT, self.0.tasks.wait()).await.is_err() {
            tracing::warn!("stopping with API usage that could not be stored");
        }
    }
}

impl Inner {
    async fn flush(&self, shard: ShardId) {
        loop {
            self.stopping.run_until_cancelled(tokio::time::sleep(FLUSH_DELAY)).await;
            let Some(Buffer { calls: pending, began_at, stored: _stored }) = self.take(shard) else { return };
            for calls in pending.into_batches(|| self.next_id()) {
                let count = calls.totals.iter().map(|(.., totals)| totals).map(CallTotals::calls).sum();
                match self.commit(shard, calls, &began_at).await {
                    Ok(ShardReply::Accepted | ShardReply::Duplicate) => {}
                    outcome => {
                        tracing::warn!(%shard, ?outcome, "failed to store API usage");
                        self.unrecorded.inc_by(count);
                    }
                }
            }
        }
    }

    /// Repeats the batch until its outcome is known. If this node is away meanwhile, a purge cannot wait for the batch, so
    /// each attempt leaves out the namespaces that have been purged since their calls.
    async fn commit(
        &self,
        shard: ShardId,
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
            match self.groups.deliver_shard(shard, ShardOp::AddApiCalls(Arc::new(calls.clone()))).await {
                Err(error) if error.may_pass() => tokio::time::sleep(RETRY_DELAY).await,
                outcome => return outcome,
            }
        }
    }

    fn was_purged_after(&self, namespace: &EntityName, index: u64) -> bool {
        let marker = self.groups.document::<PurgeMarker>(namespace.as_str());
        marker.is_ok_and(|marker| marker.is_some_and(|marker| index < marker.value.generation))
    }

    /// Takes the calls of `shard`. If there are none, removes its entry, so that the next call starts a new task.
    fn take(&self, shard: ShardId) -> Option<Buffer> {
        let mut pending = self.pending.lock();
        let taken = pending.remove(&shard).filter(|taken| !taken.calls.is_empty())?;
        pending.insert(shard, Buffer::default());
        Some(taken)
    }

    fn next_id(&self) -> CallBatchId {
        let day = (clock::unix_ms() / MINUTE_MS / u64::from(MINUTES_PER_DAY)) as u32;
        CallBatchId { day, writer: self.writer, sequence: self.sequence.fetch_add(1, Ordering::Relaxed) }
    }
}

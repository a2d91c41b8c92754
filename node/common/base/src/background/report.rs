//! What operators learn about the loops: logs, metrics and recent panics.

use std::{
    any::Any,
    fmt::{self, Display},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{counter::ConstCounter, gauge::ConstGauge},
};
use tokio::time::Instant;

use super::{BackgroundLoop, LoopScope, loops};
use crate::metrics::list::{self, Metric};

/// How long a panic stays a problem. A key is tried again sooner, so a lasting cause stays reported.
pub(super) const REPORTED_FOR: Duration = Duration::from_secs(900);
/// Fewer consecutive failures are normal during an election.
const WARN_FROM: u32 = 4;
const MAX_NAMED_KEYS: usize = 3;

pub(super) struct Stats {
    pub busy_ns: AtomicU64,
    running: AtomicU64,
    full_passes: AtomicU64,
    failures: AtomicU64,
    panics: AtomicU64,
    panicked_at: Mutex<Option<Instant>>,
}

/// Counts one instance of a loop as running.
pub(super) struct RunningGuard<'a>(&'a AtomicU64);

impl Drop for RunningGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Stats {
    pub const fn new() -> Self {
        let [busy_ns, running, full_passes, failures, panics] = [const { AtomicU64::new(0) }; 5];
        Self { busy_ns, running, full_passes, failures, panics, panicked_at: Mutex::new(None) }
    }

    pub fn count_running(&self) -> RunningGuard<'_> {
        self.running.fetch_add(1, Relaxed);
        RunningGuard(&self.running)
    }
}

impl BackgroundLoop {
    /// Counts a pass that reads everything, whether or not it has changed.
    pub fn count_full_pass(&self) {
        self.stats.full_passes.fetch_add(1, Relaxed);
    }

    pub(super) fn report_failure(&self, error: &dyn Display, failures: u32) {
        self.stats.failures.fetch_add(1, Relaxed);
        if failures >= WARN_FROM {
            tracing::warn!(name = self.name, failures, %error, "background loop keeps failing");
        } else {
            tracing::debug!(name = self.name, %error, "background loop failed; retrying");
        }
    }

    pub(super) fn report_panic(&self, panic: Box<dyn Any + Send>, key: Option<&dyn Display>) {
        *self.stats.panicked_at.lock() = Some(Instant::now());
        self.stats.panics.fetch_add(1, Relaxed);
        let formatted = panic.downcast_ref::<String>().map(String::as_str);
        let cause = formatted.or(panic.downcast_ref::<&str>().copied());
        let key = key.map(ToString::to_string);
        tracing::error!(name = self.name, key, cause, "background loop panicked; retrying");
    }

    /// Leaves the panic's message to the log, because it may quote a user's data.
    pub(super) fn recent_panic(&self) -> Option<String> {
        let keys = self.set_aside.current();
        let panicked_at = (*self.stats.panicked_at.lock())?;
        if panicked_at.elapsed() >= REPORTED_FOR {
            return None;
        }
        let (named, others) = keys.split_at(keys.len().min(MAX_NAMED_KEYS));
        Some(match (named.len(), others.len()) {
            (0, _) => format!("{} was restarted", self.name),
            (_, 0) => format!("{} has set aside {}", self.name, named.join(", ")),
            (_, more) => format!("{} has set aside {} and {more} more", self.name, named.join(", ")),
        })
    }
}

/// Describes the loops that have panicked in the last 15 minutes, if any have.
pub fn recent_panics() -> Option<String> {
    let panicked = loops::ALL.iter().filter(|it| it.stats.panics.load(Relaxed) > 0);
    let descriptions: Vec<String> = panicked.filter_map(|it| it.recent_panic()).collect();
    (!descriptions.is_empty()).then(|| descriptions.join("; "))
}

/// Collects the metrics of all loops.
#[derive(Debug)]
pub struct LoopMetrics;

impl Collector for LoopMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let encoder = &mut encoder;
        encode(encoder, list::LOOPS_RUNNING, |stats| ConstGauge::new(stats.running.load(Relaxed) as i64))?;
        encode(encoder, list::LOOP_BUSY, |stats| ConstCounter::new(stats.busy_ns.load(Relaxed) as f64 / 1e9))?;
        encode(encoder, list::LOOP_FULL_PASSES, |stats| ConstCounter::new(stats.full_passes.load(Relaxed)))?;
        encode(encoder, list::LOOP_FAILURES, |stats| ConstCounter::new(stats.failures.load(Relaxed)))?;
        encode(encoder, list::LOOP_PANICS, |stats| ConstCounter::new(stats.panics.load(Relaxed)))
    }
}

fn encode<M: EncodeMetric>(encoder: &mut DescriptorEncoder, metric: Metric, sample: fn(&Stats) -> M) -> fmt::Result {
    let mut samples = metric.encode(encoder)?;
    for background_loop in loops::ALL {
        let scope = match background_loop.scope {
            LoopScope::Node => "node",
            LoopScope::MetaLeader => "meta_leader",
            LoopScope::ShardLeader => "shard_leader",
        };
        let labels = [("loop", background_loop.name), ("scope", scope)];
        sample(&background_loop.stats).encode(samples.encode_family(&labels)?)?;
    }
    Ok(())
}

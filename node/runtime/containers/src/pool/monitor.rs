//! Feeds the admission policy with what it cannot see by itself: CPU use, and the passing of time.

use std::{
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use whisp_base::{background, thread_safe::ThreadSafe};

use super::{Inner, NodeAdmission, Pools};
use crate::{cpu_meter::SAMPLE_INTERVAL, spec::PoolId};

/// The monitor sleeps this many times as long as a review has taken, which bounds its cost when thousands of pools wait.
const SLEEP_FACTOR: u32 = 9;

impl Pools {
    /// Reviews the requests until the pools close or are dropped. It sleeps while the node is idle.
    pub(super) async fn monitor(weak: Weak<ThreadSafe<Inner>>) {
        while let Some(pools) = weak.upgrade().map(|inner| Self { inner }).filter(|pools| !pools.is_closed()) {
            let counters = Arc::clone(&pools.inner.counters);
            let took = pools.review().await;
            if took.is_none() {
                counters.needs_review.notified().await;
            }
            let pause =
                (SLEEP_FACTOR * took.unwrap_or_default()).clamp(SAMPLE_INTERVAL, SLEEP_FACTOR * SAMPLE_INTERVAL);
            tokio::time::sleep(pause).await;
        }
    }

    /// Samples the containers that are due, and lets admission decide. Returns how long the decision took, if one was needed.
    async fn review(self) -> Option<Duration> {
        let taken = Instant::now();
        let due = self.decide(NodeAdmission::due_samples)?;
        let is_empty = due.is_empty();
        let sampling = due.into_iter().map(|request| {
            let sample = request.meter.sample();
            (request, sample)
        });
        let samples = if is_empty { Vec::new() } else { background::blocking(move || sampling.collect()).await };
        Some(self.decide(|admission| {
            let began = Instant::now();
            admission.review(samples, taken);
            began.elapsed()
        }))
    }

    /// Whether work waits that only the stop of a worker of the pool `id` would let start.
    pub fn is_worker_in_the_way(&self, id: &PoolId) -> bool {
        self.has_queue() && self.decide(|admission| admission.is_worker_in_the_way(id))
    }
}

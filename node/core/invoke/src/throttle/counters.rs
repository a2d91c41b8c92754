//! The counters of this node, and the queue of those that need a new sample.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard, RwLock};
use protocol::throttle::{Counter, GetUsage};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout},
};

use super::{current_minute, tally::Tally};

/// A request that has waited this long for a sample is decided with the previous one.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Holds at most two entries per API key and two per namespace, and only for those with an enforced limit and recent
/// requests. Calls from other nodes create none.
#[derive(Default)]
pub(super) struct Counters {
    entries: RwLock<HashMap<Counter, Arc<Entry>>>,
    /// Holds an entry at most once.
    queue: Mutex<VecDeque<Arc<Entry>>>,
    queued: Notify,
}

pub(super) struct Entry {
    counter: Counter,
    tally: Mutex<Tally>,
    sampling: Mutex<Sampling>,
    /// When the sample in `tally` began.
    sampled: watch::Sender<Option<Instant>>,
}

/// The state of an entry's newest sample.
#[derive(Clone, Copy)]
enum Sampling {
    Never,
    Queued,
    /// In progress or complete.
    Begun(Instant),
}

/// A sample in progress.
pub(super) struct Sample {
    entry: Arc<Entry>,
    begun: Instant,
    /// [`Tally::handed_over`] when it began.
    covered: u32,
}

impl Counters {
    pub fn entry(&self, counter: Counter) -> Arc<Entry> {
        if let Some(entry) = self.entries.read().get(&counter) {
            return Arc::clone(entry);
        }
        let mut entries = self.entries.write();
        Arc::clone(entries.entry(counter).or_insert_with_key(|counter| Arc::new(Entry::new(counter.clone()))))
    }

    /// This node's part of `counter`.
    pub fn local(&self, counter: &Counter, minute: u64) -> u32 {
        self.entries.read().get(counter).map_or(0, |entry| entry.local(minute))
    }

    /// Ensures that `entry` has, or will have, a sample that began at `since` or later.
    pub fn order_sample(&self, entry: &Arc<Entry>, since: Instant) {
        let mut sampling = entry.sampling.lock();
        match *sampling {
            Sampling::Queued => return,
            Sampling::Begun(begun) if begun >= since => return,
            Sampling::Never | Sampling::Begun(_) => *sampling = Sampling::Queued,
        }
        drop(sampling);
        self.queue.lock().push_back(Arc::clone(entry));
        self.queued.notify_one();
    }

    /// Waits for orders, and begins as many samples as fit into one call. Cancel safe. The caller must finish them
    /// before it begins more.
    pub async fn begin_samples(&self) -> Vec<Sample> {
        while self.queue.lock().is_empty() {
            self.queued.notified().await;
        }
        let mut queue = self.queue.lock();
        let count = queue.len().min(GetUsage::MAX_COUNTERS);
        queue.drain(..count).map(Sample::begin).collect()
    }

    /// Drops the entries that are not in use and count nothing in `minute`.
    pub fn sweep(&self, minute: u64) {
        let mut entries = self.entries.write();
        entries.retain(|_, entry| Arc::strong_count(entry) > 1 || entry.local(minute) > 0);
        entries.shrink_to_fit();
    }
}

impl Entry {
    fn new(counter: Counter) -> Self {
        let (sampling, sampled) = (Mutex::new(Sampling::Never), watch::Sender::new(None));
        Self { counter, tally: Mutex::default(), sampling, sampled }
    }

    pub fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock()
    }

    /// Waits for an ordered sample that began at `since` or later, or for [`SAMPLE_TIMEOUT`].
    pub async fn sampled_since(&self, since: Instant) {
        let is_recent = |begun: &Option<Instant>| *begun >= Some(since);
        if is_recent(&self.sampled.borrow()) {
            return;
        }
        let mut sampled = self.sampled.subscribe();
        if timeout(SAMPLE_TIMEOUT, sampled.wait_for(is_recent)).await.is_err() {
            tracing::debug!("no sample of the cluster's usage in time; throttling by the previous one");
        }
    }

    fn local(&self, minute: u64) -> u32 {
        match self.counter {
            Counter::Invocations(_) | Counter::Fires(_) | Counter::Calls(_) => self.tally().attempts(minute),
            Counter::InFlight(_) => self.tally().held(),
        }
    }
}

impl Sample {
    fn begin(entry: Arc<Entry>) -> Self {
        // Read the clock under the lock, so that the sample is late enough for every order that found it queued.
        let mut sampling = entry.sampling.lock();
        let begun = Instant::now();
        *sampling = Sampling::Begun(begun);
        drop(sampling);
        let covered = entry.tally().handed_over();
        Self { entry, begun, covered }
    }

    pub fn counter(&self) -> &Counter {
        &self.entry.counter
    }

    /// Stores the `count` of the rest of the cluster in `minute`, and wakes the requests that wait for it.
    pub fn finish(self, minute: u64, count: u32, backlog: u32) {
        let mut tally = self.entry.tally();
        match self.entry.counter {
            Counter::Invocations(_) | Counter::Fires(_) => tally.sample_attempts(current_minute(), minute, count),
            Counter::Calls(_) => {
                tally.sample_attempts(current_minute(), minute, count);
                tally.sample_items(backlog);
            }
            Counter::InFlight(_) => tally.sample_in_flight(count, backlog, self.covered),
        }
        drop(tally);
        self.entry.sampled.send_replace(Some(self.begun));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use protocol::EntityName;
    use tokio::time::advance;

    use super::*;

    fn in_flight(namespace: &str) -> Counter {
        Counter::InFlight(EntityName::new(namespace).unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn orders_share_a_sample_unless_it_began_too_early() {
        let counters = Counters::default();
        let (entry, first) = (counters.entry(in_flight("a")), Instant::now());
        counters.order_sample(&entry, first);
        counters.order_sample(&entry, first);
        let [sample] = <[Sample; 1]>::try_from(counters.begin_samples().await).ok().unwrap();
        counters.order_sample(&entry, first);
        assert!(counters.begin_samples().now_or_never().is_none());

        advance(Duration::from_millis(1)).await;
        let later = Instant::now();
        counters.order_sample(&entry, later);
        assert!(entry.sampled_since(first).now_or_never().is_none());
        sample.finish(0, 0, 0);
        assert!(entry.sampled_since(first).now_or_never().is_some());
        assert!(entry.sampled_since(later).now_or_never().is_none());
        counters.begin_samples().await.remove(0).finish(0, 0, 0);
        assert!(entry.sampled_since(later).now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_does_not_wait_forever_for_a_sample() {
        let entry = Counters::default().entry(in_flight("a"));
        assert!(timeout(2 * SAMPLE_TIMEOUT, entry.sampled_since(Instant::now())).await.is_ok());
    }

    #[tokio::test]
    async fn a_long_queue_is_split_across_calls() {
        let counters = Counters::default();
        for number in 0..=GetUsage::MAX_COUNTERS {
            counters.order_sample(&counters.entry(Counter::Fires(number.to_string())), Instant::now());
        }
        assert_eq!(counters.begin_samples().await.len(), GetUsage::MAX_COUNTERS);
        assert_eq!(counters.begin_samples().await.len(), 1);
    }

    #[test]
    fn a_sweep_keeps_only_what_counts() {
        let counters = Counters::default();
        let (old, current) = (Counter::Invocations("old".into()), Counter::Invocations("current".into()));
        counters.entry(old).tally().count_attempt(6, 1).unwrap();
        counters.entry(current.clone()).tally().count_attempt(7, 1).unwrap();
        counters.entry(in_flight("idle"));
        let in_use = counters.entry(in_flight("busy"));
        assert_eq!(counters.local(&in_flight("unknown"), 7), 0);
        counters.sweep(7);
        assert_eq!((counters.entries.read().len(), counters.local(&current, 7)), (2, 1));
        drop(in_use);
        counters.sweep(8);
        assert!(counters.entries.read().is_empty());
    }
}

//! Runs a [`Controller`]: a full pass at the start and rarely afterwards, and otherwise only the keys that have changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    panic::AssertUnwindSafe,
    slice,
    time::Duration,
};

use futures_util::{
    FutureExt, StreamExt,
    future::{BoxFuture, join_all},
    stream::FuturesUnordered,
};
use tokio::time::{Instant, sleep_until};

use super::{BackgroundLoop, Changes, ERROR_BACKOFF, FULL_PASS_INTERVAL, PassError, WorkQueue, planted};

/// How many keys are tried at once, each alone, to find the one that made their batch panic.
const CONCURRENT_SUSPECTS: usize = 64;

/// Makes the node agree with the stored state of some keys. Both passes may be repeated or dropped at any time.
pub trait Controller: Sync {
    type Key: Ord + Clone + Display + Send + Sync;

    const MAX_BATCH: usize = usize::MAX;
    /// Batches run concurrently, so that a slow one does not delay later changes. No key is in two of them.
    const MAX_IN_FLIGHT: usize = 64;

    /// Finds the keys that may need work, without relying on the queue.
    fn full_pass(&self) -> impl Future<Output = Result<Vec<Self::Key>, PassError>> + Send;

    /// Gets `keys` in ascending order. After an error, all of them are retried with backoff.
    fn reconcile(&self, keys: &[Self::Key]) -> impl Future<Output = Result<(), PassError>> + Send;

    fn full_pass_interval(&self) -> Duration {
        FULL_PASS_INTERVAL
    }
}

/// Some keys of a batch, with their result. It is `None` for a key that is set aside.
type Outcome<K> = (Vec<K>, Option<Result<(), PassError>>);

/// The keys that have left the queue and are not done.
struct Progress<K> {
    ready: BTreeSet<K>,
    in_flight: BTreeSet<K>,
    /// The number of consecutive failures, and the time of the next attempt until that has come.
    failed: BTreeMap<K, (u32, Option<Instant>)>,
    next_retry: Option<Instant>,
}

/// Keeps a queue from collecting keys while its controller does not run, and makes the next run begin with a full pass.
struct Consumer<'a, K: Ord>(&'a WorkQueue<K>);

impl<K: Ord> Drop for Consumer<'_, K> {
    fn drop(&mut self) {
        self.0.request_full_pass();
    }
}

impl BackgroundLoop {
    /// Gives `controller` the keys of `queue`. Never returns, and needs [supervision](Self::supervise).
    pub fn control<'a, C: Controller>(&'a self, controller: &'a C, queue: &'a WorkQueue<C::Key>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let _consumer = Consumer(queue);
            let mut progress = Progress::new();
            let mut batches = FuturesUnordered::new();
            let mut full_pass = FuturesUnordered::new();
            let mut next_full_pass = Instant::now();
            loop {
                match queue.take_if(|key| !progress.in_flight.contains(key)) {
                    Changes::Keys(keys) => progress.ready.extend(keys),
                    Changes::Unknown => next_full_pass = Instant::now(),
                }
                if full_pass.is_empty() && next_full_pass <= Instant::now() {
                    self.count_full_pass();
                    full_pass.push(self.retry(|| controller.full_pass()));
                    next_full_pass = Instant::now() + controller.full_pass_interval();
                }
                while batches.len() < C::MAX_IN_FLIGHT
                    && let Some(keys) = progress.next_batch(C::MAX_BATCH)
                {
                    batches.push(self.run_batch(controller, keys));
                }
                let next_retry = progress.next_retry;
                tokio::select! {
                    () = queue.changed_if(|key| !progress.in_flight.contains(key)) => {}
                    Some(keys) = full_pass.next() => progress.ready.extend(keys),
                    Some(outcomes) = batches.next() => progress.finish(self, outcomes),
                    () = sleep_until(next_full_pass), if full_pass.is_empty() => {}
                    () = sleep_until(next_retry.unwrap_or(next_full_pass)), if next_retry.is_some() => progress.retry_due(),
                }
            }
        })
    }

    async fn run_batch<C: Controller>(&self, controller: &C, keys: Vec<C::Key>) -> Vec<Outcome<C::Key>> {
        let (mut alone, together): (Vec<_>, Vec<_>) = keys.into_iter().partition(|key| self.has_panicked_on(key));
        let mut outcomes = Vec::new();
        if !together.is_empty() {
            let batch = async {
                together.iter().for_each(|key| planted::on_key(self.name, key));
                controller.reconcile(&together).await
            };
            match AssertUnwindSafe(batch).catch_unwind().await {
                Ok(result) => outcomes.push((together, Some(result))),
                Err(panic) => {
                    self.report_panic(panic, None);
                    alone.extend(together);
                }
            }
        }
        for keys in alone.chunks(CONCURRENT_SUSPECTS) {
            let attempts: Vec<_> = keys.iter().map(|key| self.run_alone(controller, key)).collect();
            outcomes.extend(join_all(attempts).await);
        }
        outcomes
    }

    async fn run_alone<C: Controller>(&self, controller: &C, key: &C::Key) -> Outcome<C::Key> {
        let result = self.isolate(key, controller.reconcile(slice::from_ref(key))).await;
        (vec![key.clone()], result)
    }
}

impl<K: Ord + Clone + Display> Progress<K> {
    fn new() -> Self {
        Self { ready: BTreeSet::new(), in_flight: BTreeSet::new(), failed: BTreeMap::new(), next_retry: None }
    }

    fn next_batch(&mut self, max_keys: usize) -> Option<Vec<K>> {
        let keys: Vec<K> = self.ready.extract_if(.., |key| !self.in_flight.contains(key)).take(max_keys).collect();
        self.in_flight.extend(keys.iter().cloned());
        (!keys.is_empty()).then_some(keys)
    }

    fn finish(&mut self, owner: &BackgroundLoop, outcomes: Vec<Outcome<K>>) {
        let now = Instant::now();
        for (keys, result) in outcomes {
            let mut most_failures = 0;
            for key in &keys {
                self.in_flight.remove(key);
                let earlier = self.failed.remove(key);
                if !matches!(result, Some(Ok(()))) {
                    let failures = earlier.map_or(1, |(failures, _)| failures.saturating_add(1));
                    let due = now + ERROR_BACKOFF.delay_after(failures);
                    self.failed.insert(key.clone(), (failures, Some(due)));
                    self.next_retry = Some(self.next_retry.map_or(due, |next| next.min(due)));
                    most_failures = most_failures.max(failures);
                }
            }
            if let Some(Err(error)) = result {
                owner.report_failure(&format_args!("{}: {error}", keys[0]), most_failures);
            }
        }
    }

    fn retry_due(&mut self) {
        let now = Instant::now();
        for (key, (_, due)) in &mut self.failed {
            if due.take_if(|due| *due <= now).is_some() {
                self.ready.insert(key.clone());
            }
        }
        self.next_retry = self.failed.values().filter_map(|(_, due)| *due).min();
    }
}

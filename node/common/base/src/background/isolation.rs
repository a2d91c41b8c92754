//! Sets aside a key that panics. Restarting the loop would not do: the same key would stop it again, on every node.

use std::{
    collections::BTreeMap,
    fmt::Display,
    panic::{AssertUnwindSafe, catch_unwind},
    thread,
};

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{BackgroundLoop, PANIC_BACKOFF, planted, report::REPORTED_FOR};
use crate::backoff::Backoff;

/// The keys that have panicked recently.
pub(super) struct SetAsideKeys(Mutex<BTreeMap<String, KeyState>>);

struct KeyState {
    /// Outlasts a success, because a loop may handle a key in several steps, of which only one panics.
    backoff: Backoff,
    next_attempt: Instant,
    has_recovered: bool,
}

impl SetAsideKeys {
    pub const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// The keys whose last attempt panicked. Forgets old ones, such as those that were deleted.
    pub fn current(&self) -> Vec<String> {
        let mut keys = self.0.lock();
        keys.retain(|_, state| state.next_attempt.elapsed() < REPORTED_FOR);
        keys.iter().filter(|(_, state)| !state.has_recovered).map(|(key, _)| key.clone()).collect()
    }

    fn with_state<T>(&self, key: &dyn Display, visit: fn(&mut KeyState) -> T) -> Option<T> {
        let mut keys = self.0.lock();
        // The usual case formats no key.
        if keys.is_empty() {
            return None;
        }
        keys.get_mut(&key.to_string()).map(visit)
    }

    fn is_waiting(&self, key: &dyn Display) -> bool {
        self.with_state(key, |state| Instant::now() < state.next_attempt) == Some(true)
    }

    fn insert(&self, key: String) {
        let mut keys = self.0.lock();
        let mut backoff = keys.get(&key).map_or(PANIC_BACKOFF, |state| state.backoff);
        let next_attempt = Instant::now() + backoff.next_delay();
        keys.insert(key, KeyState { backoff, next_attempt, has_recovered: false });
    }
}

impl BackgroundLoop {
    /// Runs the `work` of one key. Returns `None` if it panics, and without running it until the key's backoff has ended.
    pub async fn isolate<T>(&self, key: &(impl Display + Sync), work: impl Future<Output = T>) -> Option<T> {
        if self.set_aside.is_waiting(key) {
            return None;
        }
        let work = async {
            planted::on_key(self.name, key);
            work.await
        };
        let outcome = AssertUnwindSafe(work).catch_unwind().await;
        self.record_attempt(key, outcome)
    }

    /// Like [`Self::isolate`], for synchronous `work`.
    pub fn isolate_sync<T>(&self, key: &dyn Display, work: impl FnOnce() -> T) -> Option<T> {
        if self.set_aside.is_waiting(key) {
            return None;
        }
        let work = || {
            planted::on_key(self.name, key);
            work()
        };
        self.record_attempt(key, catch_unwind(AssertUnwindSafe(work)))
    }

    pub(super) fn has_panicked_on(&self, key: &dyn Display) -> bool {
        self.set_aside.with_state(key, |state| state.has_recovered) == Some(false)
    }

    fn record_attempt<T>(&self, key: &dyn Display, outcome: thread::Result<T>) -> Option<T> {
        match outcome {
            Ok(output) => {
                self.set_aside.with_state(key, |state| state.has_recovered = true);
                Some(output)
            }
            Err(panic) => {
                self.set_aside.insert(key.to_string());
                self.report_panic(panic, Some(key));
                None
            }
        }
    }
}

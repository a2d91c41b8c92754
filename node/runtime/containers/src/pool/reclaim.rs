//! Removes or pauses idle containers on request: those of old versions, and those whose disk space or memory is needed.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use super::{Pools, State};
use crate::PoolKey;

/// The longest wait for destructions. It exceeds the grace period of an evicted app.
const DESTRUCTION_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Pools {
    /// All actions that have a pool. Unlike [`Self::unused_for`], this includes those whose containers are being paused.
    #[doc(hidden)]
    pub fn keys(&self) -> Vec<PoolKey> {
        self.inner.state.lock().keys()
    }

    /// The actions with a container that has not been used for `age`.
    #[doc(hidden)]
    pub fn unused_for(&self, age: Duration) -> Vec<PoolKey> {
        Instant::now().checked_sub(age).map_or_else(Vec::new, |cutoff| self.inner.state.lock().unused_since(cutoff))
    }

    /// Removes the containers of `key` that have not been used for `age`.
    #[doc(hidden)]
    pub fn remove_unused(&self, key: &PoolKey, age: Duration) {
        if let Some(cutoff) = Instant::now().checked_sub(age) {
            self.decide(|state| state.remove_unused(key, cutoff));
        }
    }

    /// The containers of `key` become the first to be reclaimed, unless a call uses them again.
    #[doc(hidden)]
    pub fn mark_obsolete(&self, key: &PoolKey) {
        self.inner.state.lock().mark_obsolete(key, Instant::now());
    }

    /// Destroys the containers that are marked as obsolete.
    #[doc(hidden)]
    pub async fn remove_obsolete(&self) {
        let mut has_removed = false;
        self.decide(|state| {
            let effects = state.remove_obsolete();
            has_removed = !effects.is_empty();
            effects
        });
        if has_removed {
            self.wait_for_destructions().await;
        }
    }

    /// Returns `pause_idle` as a callback for the back end. Its reference is weak, because the pools own the back end.
    #[doc(hidden)]
    pub fn pause_idle_callback(&self) -> Box<dyn Fn(Instant) -> bool + Send + Sync> {
        let weak = Arc::downgrade(&self.inner);
        Box::new(move |cutoff| {
            let Some(inner) = weak.upgrade() else { return false };
            Self { inner }.pause_idle(cutoff)
        })
    }

    /// Begins to pause one container that has been idle since `cutoff`. Returns whether any pause is in progress.
    fn pause_idle(&self, cutoff: Instant) -> bool {
        let mut is_pausing = false;
        self.decide(|state| {
            let (is_in_progress, effects) = state.pause_idle(cutoff);
            is_pausing = is_in_progress;
            effects
        });
        is_pausing
    }

    /// Evicts up to `count` paused containers, beginning with the least valuable, and returns their number.
    #[doc(hidden)]
    pub async fn evict_paused(&self, count: usize) -> usize {
        let mut evicted = 0;
        self.decide(|state| {
            let (number, effects) = state.evict_paused(count);
            evicted = number;
            effects
        });
        if evicted > 0 {
            self.wait_for_destructions().await;
        }
        evicted
    }

    /// Begins to destroy obsolete, prewarmed and paused containers that are charged `bytes` together. Returns false if
    /// there are none.
    #[doc(hidden)]
    pub fn reclaim_memory(&self, bytes: u64) -> bool {
        let mut has_reclaimed = false;
        self.decide(|state| {
            let (has_destroyed, effects) = state.reclaim(bytes);
            has_reclaimed = has_destroyed;
            effects
        });
        has_reclaimed
    }

    async fn wait_for_destructions(&self) {
        let deadline = Instant::now() + DESTRUCTION_TIMEOUT;
        let is_destroying = |state: &State| state.memory().occupied() > state.memory().committed();
        while is_destroying(&self.inner.state.lock()) && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

//! Removes or pauses idle containers on request: those of old versions, and those whose disk space or memory is needed.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use super::{NodeAdmission, Pools};
use crate::spec::PoolId;

/// The longest wait for destructions. It exceeds the grace period of an evicted app.
const DESTRUCTION_TIMEOUT: Duration = Duration::from_secs(3);
/// A destruction takes a few such intervals.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Pools {
    /// All actions that have a pool. Unlike [`Self::unused_for`], this includes those whose containers are being paused.
    #[doc(hidden)]
    pub fn ids(&self) -> Vec<PoolId> {
        self.inner.admission.lock().pool_ids()
    }

    /// The actions with a container that has not been used for `age`.
    #[doc(hidden)]
    pub fn unused_for(&self, age: Duration) -> Vec<PoolId> {
        Instant::now().checked_sub(age).map_or_else(Vec::new, |cutoff| self.inner.admission.lock().unused_since(cutoff))
    }

    /// Removes the containers of `id` that have not been used for `age`.
    #[doc(hidden)]
    pub fn remove_unused(&self, id: &PoolId, age: Duration) {
        if let Some(cutoff) = Instant::now().checked_sub(age) {
            self.decide(|admission| admission.remove_unused(id, cutoff));
        }
    }

    /// The containers of `id` become the first to be reclaimed, unless a call uses them again.
    #[doc(hidden)]
    pub fn mark_obsolete(&self, id: &PoolId) {
        self.decide(|admission| admission.mark_obsolete(id));
    }

    /// Destroys the containers that are marked as obsolete.
    #[doc(hidden)]
    pub async fn remove_obsolete(&self) {
        if self.decide(NodeAdmission::remove_obsolete) {
            self.wait_for_destructions().await;
        }
    }

    /// A callback for the backend, which begins to pause one container that has been idle since its argument, and returns
    /// whether any pause is in progress. Its reference is weak, because the pools own the backend.
    #[doc(hidden)]
    pub fn pause_idle_callback(&self) -> Box<dyn Fn(Instant) -> bool + Send + Sync> {
        let weak = Arc::downgrade(&self.inner);
        Box::new(move |cutoff| {
            let Some(inner) = weak.upgrade() else { return false };
            Self { inner }.decide(|admission| admission.pause_idle(cutoff))
        })
    }

    /// Evicts up to `count` paused containers, beginning with the least valuable, and returns their number.
    #[doc(hidden)]
    pub async fn evict_paused(&self, count: usize) -> usize {
        let evicted = self.decide(|admission| admission.evict_paused(count));
        if evicted > 0 {
            self.wait_for_destructions().await;
        }
        evicted
    }

    /// Begins to destroy obsolete, prewarmed and paused containers that are charged `bytes` together. Returns false if
    /// there are none.
    #[doc(hidden)]
    pub fn reclaim_memory(&self, bytes: u64) -> bool {
        self.decide(|admission| admission.reclaim(bytes))
    }

    async fn wait_for_destructions(&self) {
        let deadline = Instant::now() + DESTRUCTION_TIMEOUT;
        let is_destroying = |admission: &NodeAdmission| admission.memory().occupied() > admission.memory().committed();
        while is_destroying(&self.inner.admission.lock()) && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

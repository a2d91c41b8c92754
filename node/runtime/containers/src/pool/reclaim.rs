//! Removes or pauses idle containers on request: those of old versions, and those whose disk space or memory is needed.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::FullyQualifiedName;

use super::{NodeAdmission, Pools};
use crate::{
    spec::{PoolId, PoolSpec},
    template::Template,
    workload::Workload,
};

/// The longest wait for destructions. It exceeds the grace period of an evicted app.
const DESTRUCTION_TIMEOUT: Duration = Duration::from_secs(3);
/// A destruction takes a few such intervals.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Pools {
    /// The pools that have containers, requests or a minimum.
    pub fn specs(&self) -> Vec<Arc<PoolSpec>> {
        self.inner.admission.lock().pool_specs()
    }

    /// The containers of an obsolete `id` are the first to be reclaimed, and stop soon after their last call.
    pub fn set_obsolete(&self, id: &PoolId, is_obsolete: bool) {
        self.decide(|admission| admission.set_obsolete(id, is_obsolete));
    }

    /// Replaces the containers of the function `action`, in all its versions and invoking namespaces. Those in use finish
    /// their calls first. Returns their number.
    pub fn restart(&self, action: &FullyQualifiedName) -> usize {
        self.restart_pools(|id| id.action == *action && id.workload == Workload::Function)
    }

    /// Replaces `template` and the containers of its pool, unless that has happened already.
    pub(super) fn replace_template(&self, template: &Template) {
        if self.inner.templates.is_current(&template.slot) {
            self.restart_pools(|id| *id == template.slot.pool);
        }
    }

    pub(super) fn restart_pools(&self, is_wanted: impl Fn(&PoolId) -> bool) -> usize {
        // In this order, no container that is spared can be a fork of an old template.
        self.inner.templates.retire(&is_wanted);
        self.decide(|admission| admission.restart(is_wanted))
    }

    /// Destroys the containers that are marked as obsolete.
    pub async fn remove_obsolete(&self) {
        if self.decide(NodeAdmission::remove_obsolete) {
            self.wait_for_destructions().await;
        }
    }

    /// A callback for the backend, which begins to pause one container that has been idle since its argument, and returns
    /// whether any pause is in progress. Its reference is weak, because the pools own the backend.
    pub fn pause_idle_callback(&self) -> Box<dyn Fn(Instant) -> bool + Send + Sync> {
        let weak = Arc::downgrade(&self.inner);
        Box::new(move |cutoff| {
            let Some(inner) = weak.upgrade() else { return false };
            Self { inner }.decide(|admission| admission.pause_idle(cutoff))
        })
    }

    /// Evicts up to `count` paused containers, beginning with the least valuable, and returns their number.
    pub async fn evict_paused(&self, count: usize) -> usize {
        let evicted = self.decide(|admission| admission.evict_paused(count));
        if evicted > 0 {
            self.wait_for_destructions().await;
        }
        evicted
    }

    /// Begins to destroy obsolete, prewarmed and paused containers that are charged `bytes` together. Returns false if
    /// there are none.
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

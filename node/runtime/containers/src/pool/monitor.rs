//! Feeds the admission policy with what it cannot see by itself: CPU use, and which activation makes a call.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, Weak},
    time::Instant,
};

use parking_lot::RwLock;
use whisp_base::{background, thread_safe::ThreadSafe};

use super::{Inner, Pool, Pools};
use crate::{
    PoolKey,
    pool_state::{ContainerId, SAMPLE_INTERVAL, WaitCause},
};

/// The container that has had each source address last. The containers' subnet bounds its size.
#[derive(Default)]
pub(crate) struct SourceAddresses(RwLock<HashMap<IpAddr, (Weak<Pool>, ContainerId)>>);

impl SourceAddresses {
    pub fn insert(&self, address: IpAddr, pool: &Arc<Pool>, id: ContainerId) {
        self.0.write().insert(address, (Arc::downgrade(pool), id));
    }
}

impl Pools {
    /// Reviews the queue until the pools close or are dropped. It sleeps while the node is idle.
    pub(super) async fn monitor(weak: Weak<ThreadSafe<Inner>>) {
        while let Some(pools) = weak.upgrade().map(|inner| Self { inner }).filter(|pools| !pools.is_closed()) {
            let counters = Arc::clone(&pools.inner.counters);
            if !pools.review().await {
                counters.needs_review.notified().await;
            }
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }

    /// Samples the containers that are due, and lets admission decide. Returns false if that was not needed.
    async fn review(self) -> bool {
        let now = Instant::now();
        let Some(due) = self.inner.state.lock().due_samples(now) else { return false };
        let is_empty = due.is_empty();
        let sampling = due.into_iter().map(|request| {
            let sample = request.meter.sample();
            (request, sample)
        });
        let samples = if is_empty { Vec::new() } else { background::blocking(move || sampling.collect()).await };
        self.decide(|state| state.review(samples, now));
        true
    }

    /// Notes that an invocation has arrived from `address`. Returns the number of activations above it.
    #[doc(hidden)]
    pub fn note_call_from(&self, address: IpAddr) -> u8 {
        let caller = self.inner.addresses.0.read().get(&address).cloned();
        caller.and_then(|(pool, id)| pool.upgrade()?.called_action(id)).unwrap_or(0)
    }

    /// What the waiters of `key` that are not admitted wait for.
    #[doc(hidden)]
    pub fn wait_cause(&self, key: &PoolKey) -> Option<WaitCause> {
        self.actors().with_pool(key, |pool| pool.wait_cause()).flatten()
    }

    /// Whether work waits that only the stop of a worker with this `key` would let start.
    #[doc(hidden)]
    pub fn is_worker_in_the_way(&self, key: &PoolKey) -> bool {
        self.has_queue() && self.inner.state.lock().is_worker_in_the_way(key, Instant::now())
    }
}

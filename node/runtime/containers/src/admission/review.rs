//! The periodic event that brings CPU samples and the passing of time into admission.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use super::{Admission, pass::Scope};
use crate::{
    cpu_meter::{CpuMeter, CpuSample},
    held::{ContainerId, Share},
    queue::{Pool, PoolHandle},
};

/// This bounds the cost of a review. The containers whose samples are most overdue go first.
const MAX_SAMPLES: usize = 32;
/// A function's pool stays active for this long after a call, so that steady calls do not enter it again and again.
const LINGER: Duration = Duration::from_millis(250);

/// A container that is due for a sample.
#[derive(Debug)]
pub(crate) struct SampleRequest {
    pool: PoolHandle,
    pub container: ContainerId,
    pub meter: Arc<CpuMeter>,
}

impl<C: Share, W, E> Admission<C, W, E> {
    /// The samples for the next review. Returns `None` if no review is needed until a lease begins or a request is
    /// held.
    pub(crate) fn due_samples(&mut self) -> Option<Vec<SampleRequest>> {
        let (now, mut is_needed) = (self.node.now, !self.requests.is_empty());
        let mut due: Vec<(Instant, SampleRequest)> = Vec::new();
        for reference in self.active_pools() {
            let pool: &mut Pool<C, W> = &mut reference.lock();
            is_needed |= pool.cpu.is_measured();
            pool.cpu.compare(pool.containers.leased());
            let is_lingering = pool.history.last_return.is_some_and(|last| now < last + LINGER);
            if !pool.is_in_use() && !is_lingering && !pool.has_traffic(now) {
                pool.deactivate();
            }
            due.extend(pool.containers.leased().filter_map(|leased| {
                let at = leased.cpu.next_sample(&pool.cpu).filter(|at| *at <= now)?;
                Some((at, SampleRequest { pool: pool.handle, container: leased.id, meter: leased.meter.clone()? }))
            }));
        }
        due.sort_by_key(|(at, _)| *at);
        is_needed.then(|| due.into_iter().take(MAX_SAMPLES).map(|(_, request)| request).collect())
    }

    /// Records the `samples` that were `taken` at that time, and admits the requests that nothing holds any more.
    pub(crate) fn review(&mut self, samples: Vec<(SampleRequest, CpuSample)>, taken: Instant) {
        for (request, sample) in samples {
            let Some(reference) = self.pools.get(&request.pool) else { continue };
            let mut locked = reference.lock();
            let pool: &mut Pool<C, W> = &mut locked;
            if let Some(leased) = pool.containers.leased_mut(request.container) {
                leased.cpu.add(sample, taken);
            }
            let was_outdated = pool.cpu.is_outdated;
            pool.cpu.compare(pool.containers.leased());
            if pool.cpu.is_outdated && !was_outdated {
                // These starts were admitted on a wrong estimate.
                while self.node.cancel_start(pool) {}
                drop(locked);
                self.queue_request(request.pool);
            }
        }
        if !self.requests.is_empty() || !self.node.starts.is_empty() {
            self.serve(Scope::All);
            self.end_recursion();
        }
    }
}

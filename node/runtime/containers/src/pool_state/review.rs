//! The periodic event that brings CPU samples and the passing of time into admission.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use super::{ActionId, ContainerId, CpuSample, Effects, PoolState, Share, queue_pass::PassScope};
use crate::{PoolKey, cpu_meter::CpuMeter};

/// This bounds the cost of a review. The containers that are due the longest go first.
const MAX_SAMPLES: usize = 32;
/// A function's pool stays active for this long after a call, so that steady calls do not enter it again and again.
const LINGER: Duration = Duration::from_millis(250);

/// A container that is due for a sample.
#[derive(Debug)]
pub(crate) struct SampleRequest {
    action: ActionId,
    pub container: ContainerId,
    pub meter: Arc<CpuMeter>,
}

impl<C: Share, W, E> PoolState<C, W, E> {
    /// Makes CPU a resource. Call it before the first request.
    pub(crate) fn set_cores(&mut self, cores: usize) {
        self.counters.set_cores(cores);
    }

    /// The samples for the next review. `None` if no review is needed until a lease begins or a waiter queues.
    pub(crate) fn due_samples(&mut self, now: Instant) -> Option<Vec<SampleRequest>> {
        let mut is_needed = !self.node.buffer.is_empty();
        let mut due: Vec<(Instant, SampleRequest)> = Vec::new();
        for id in self.counters.active() {
            let action = &mut *self.actions.pool(id).lock();
            is_needed |= action.cpu.is_measured();
            action.cpu.compare(&action.leased);
            let is_lingering = action.history.last_return.is_some_and(|last| now < last + LINGER);
            if !action.is_in_use() && !is_lingering && !action.has_traffic(now) {
                action.is_active = false;
                self.counters.deactivate(id);
            }
            due.extend(action.leased.iter().filter_map(|leased| {
                let at = leased.cpu.next_sample(&action.cpu).filter(|at| *at <= now)?;
                Some((at, SampleRequest { action: id, container: leased.id, meter: leased.meter.clone()? }))
            }));
        }
        due.sort_by_key(|(at, _)| *at);
        is_needed.then(|| due.into_iter().take(MAX_SAMPLES).map(|(_, request)| request).collect())
    }

    /// Records the `samples` that were taken at `now`, and admits the waiters that nothing holds any more.
    pub(crate) fn review(&mut self, samples: Vec<(SampleRequest, CpuSample)>, now: Instant) -> Effects<C, W, E> {
        for (request, sample) in samples.into_iter().filter(|(request, _)| self.actions.contains(request.action)) {
            let action = &mut *self.actions.pool(request.action).lock();
            if let Some(leased) = action.leased.iter_mut().find(|leased| leased.id == request.container) {
                leased.cpu.add(sample, now);
            }
            let was_outdated = action.cpu.is_outdated;
            action.cpu.compare(&action.leased);
            if action.cpu.is_outdated && !was_outdated {
                // These starts were admitted on a wrong estimate.
                action.withdraw_queued_starts(&mut self.node);
            }
        }
        self.node.now = self.node.now.max(Some(now));
        if self.node.buffer.is_empty() {
            return Vec::new();
        }
        self.serve(PassScope::Whole);
        self.take_effects()
    }

    /// Whether work waits that only the stop of a worker with this `key` would let start.
    pub(crate) fn is_worker_in_the_way(&self, key: &PoolKey, now: Instant) -> bool {
        self.survey(now).is_worker_in_the_way(key)
    }
}

//! What the policy knows about the containers in use, and the events through which their leases report it.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    ActionPool, ContainerId,
    cpu_use::{CpuHistory, CpuTrace},
};
use crate::{
    cpu_meter::CpuMeter,
    need::{AdmissionTerms, WorkClass},
};

/// A container that has at least one lease.
#[derive(Debug)]
pub(super) struct LeasedContainer {
    pub id: ContainerId,
    pub is_initialized: bool,
    /// When its leases began, the oldest first.
    leases: Vec<Instant>,
    /// The number of activations above its call.
    pub depth: u8,
    /// Whether its current call has invoked an action.
    pub has_called: bool,
    pub cpu: CpuTrace,
    pub meter: Option<Arc<CpuMeter>>,
}

impl LeasedContainer {
    pub fn new(id: ContainerId, is_initialized: bool) -> Self {
        let cpu = CpuTrace::default();
        Self { id, is_initialized, leases: Vec::new(), depth: 0, has_called: false, cpu, meter: None }
    }

    /// The age of its oldest lease.
    pub fn age(&self, now: Instant) -> Duration {
        self.leases.first().map_or(Duration::ZERO, |began| now.saturating_duration_since(*began))
    }
}

impl<C, W> ActionPool<C, W> {
    pub fn lease_began(&self, id: ContainerId, meter: Option<&Arc<CpuMeter>>, now: Instant) {
        self.with_leased(id, |leased, history| {
            if meter.is_none() {
                *history = CpuHistory::new(None);
            }
            if leased.leases.is_empty() {
                leased.cpu = CpuTrace::beginning(now);
                leased.meter = meter.cloned();
            }
            leased.leases.push(now);
        });
    }

    pub fn lease_ended(&self, id: ContainerId, began: Instant) {
        self.with_leased(id, |leased, _| {
            if let Some(at) = leased.leases.iter().rposition(|other| *other == began) {
                leased.leases.remove(at);
            }
        });
    }

    /// The container's start has `used` this much CPU time.
    pub fn initialized(&self, id: ContainerId, used: Duration, now: Instant) {
        self.with_leased(id, |leased, history| {
            history.observe_start(used);
            leased.is_initialized = true;
            leased.cpu = CpuTrace::beginning(now);
        });
    }

    /// A call has `used` this much CPU time. Its lease may go on to another call.
    pub fn call_ended(&self, id: ContainerId, used: Duration, now: Instant) {
        self.with_leased(id, |leased, history| {
            history.observe_call(&leased.cpu, used, now);
            leased.cpu = CpuTrace::beginning(now);
            leased.has_called &= leased.leases.len() > 1;
        });
    }

    /// The container has invoked an action. Returns the depth of that call, if an activation has made it.
    pub fn called_action(&self, id: ContainerId) -> Option<u8> {
        let action = &mut *self.lock();
        let is_function = action.class == WorkClass::Function;
        let leased = action.leased.iter_mut().find(|leased| leased.id == id && is_function)?;
        leased.has_called = true;
        action.may_call = true;
        Some((leased.depth + 1).min(AdmissionTerms::MAX_DEPTH))
    }

    fn with_leased(&self, id: ContainerId, event: impl FnOnce(&mut LeasedContainer, &mut CpuHistory)) {
        let action = &mut *self.lock();
        if let Some(leased) = action.leased.iter_mut().rfind(|leased| leased.id == id) {
            event(leased, &mut action.cpu);
        }
    }
}

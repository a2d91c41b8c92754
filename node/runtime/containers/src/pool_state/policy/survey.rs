//! A snapshot of the pools that are in use, on which the policy decides.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use super::{budget::ServerClaim, cpu::CpuTotals, parents::ParentMemory};
use crate::{
    Need,
    memory::Ticket,
    need::WorkClass,
    pool_state::{ActionId, PoolState, action::Action, cpu_use::CpuLoad},
};

#[derive(Debug)]
pub(in crate::pool_state) struct Survey {
    pub(super) memory_limit: u64,
    pub(super) pools: Vec<PoolSummary>,
    pub(super) cpu: CpuTotals,
    pub(super) evicted_server_bytes: u64,
}

#[derive(Debug)]
pub(in crate::pool_state) struct PoolSummary {
    pub(super) id: ActionId,
    pub(super) need: Arc<Need>,
    pub(super) class: WorkClass,
    /// The containers that are in use, or promised to a waiter.
    pub(super) containers: usize,
    pub(super) max_containers: Option<usize>,
    /// Whether one of those containers can take another call.
    pub(super) has_free_slot: bool,
    /// For how long each of them is expected to be in use.
    pub(super) hold_times: Vec<Duration>,
    pub(super) is_batch: bool,
    pub(super) may_call: bool,
    pub(super) parents: ParentMemory,
    pub(super) is_deadlocked: bool,
    pub(super) needs_cpu_permit: bool,
    pub(super) cpu: CpuLoad,
    pub(super) server: ServerClaim,
    /// For tasks and workers: the memory of one server of their app, and their oldest waiter.
    pub(super) server_bytes: u64,
    pub(super) oldest_waiter: Option<Ticket>,
}

impl PoolSummary {
    pub fn of<C, W>(action: &Action<C, W>, can_shrink: bool, now: Instant) -> Self {
        let has_unused_container = action.unused().next().is_some();
        Self {
            id: action.id(),
            need: Arc::clone(&action.need),
            class: action.class,
            containers: action.used() + action.promised(),
            max_containers: action.max_containers,
            has_free_slot: action.with_free_slot() > 0 || action.has_pending_shared_slot(),
            hold_times: action.hold_times(now),
            is_batch: action.is_batch(),
            may_call: action.may_call,
            parents: ParentMemory::of(action, now),
            is_deadlocked: action.is_deadlocked(),
            needs_cpu_permit: action.cpu.needs_permit() || action.cpu.has_costly_start() && !has_unused_container,
            cpu: action.cpu_load(now),
            server: ServerClaim::of(action, can_shrink, now),
            server_bytes: action.server_bytes,
            oldest_waiter: action.waiters.get(action.admitted).map(|waiter| waiter.ticket),
        }
    }

    /// The memory of one container.
    pub(super) fn bytes(&self) -> u64 {
        self.need.memory.bytes()
    }
}

impl<C, W, E> PoolState<C, W, E> {
    /// Visits the active pools, and not those that only have idle containers.
    pub(in crate::pool_state) fn survey(&self, now: Instant) -> Survey {
        let summary = |id| PoolSummary::of(&self.actions.pool(id).lock(), self.node.can_shrink, now);
        let pools: Vec<PoolSummary> = self.counters.active().into_iter().map(summary).collect();
        let cpu = CpuTotals::of(&pools, self.counters.cores().unwrap_or(f32::INFINITY));
        let evicted_server_bytes = self.node.evicted_servers.bytes(now);
        Survey { memory_limit: self.node.memory.limit(), pools, cpu, evicted_server_bytes }
    }
}

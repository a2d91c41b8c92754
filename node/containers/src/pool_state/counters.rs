//! Totals over all actions, so that reading the node's load takes no lock and visits no action.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
};

use protocol::peer::gossip::NodeLoad;

use crate::memory::{Gate, Memory};

/// One action's contribution to the [`Counters`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Usage {
    pub leases: usize,
    /// Containers in use; fewer than `leases` if they are shared.
    pub running: usize,
    pub waiters: usize,
    /// The memory of the containers in use, unless the action is brief.
    pub long_running_bytes: usize,
    /// The memory of tasks and workers.
    pub command_bytes: usize,
    pub paused_apps: usize,
}

/// The totals of a node. Each is exact, but they are not updated together.
#[derive(Debug)]
pub(crate) struct Counters {
    pub(super) gate: Arc<Gate>,
    memory_limit: u64,
    occupied: AtomicU64,
    leases: AtomicUsize,
    running: AtomicUsize,
    waiters: AtomicUsize,
    long_running_bytes: AtomicUsize,
    command_bytes: AtomicUsize,
    paused_apps: AtomicUsize,
    prewarmed_bytes: AtomicU64,
}

impl Counters {
    pub(super) fn new(memory: &Memory) -> Self {
        let (occupied, leases, running, waiters, long_running_bytes, command_bytes) = Default::default();
        Self {
            gate: Arc::clone(memory.gate()),
            memory_limit: memory.limit(),
            occupied,
            leases,
            running,
            waiters,
            long_running_bytes,
            command_bytes,
            paused_apps: AtomicUsize::new(0),
            prewarmed_bytes: AtomicU64::new(0),
        }
    }

    /// Records that an action's usage has changed.
    pub(super) fn replace(&self, before: Usage, after: Usage) {
        let replace = |total: &AtomicUsize, before: usize, after: usize| {
            if before != after {
                // Atomic addition wraps, so this also subtracts.
                total.fetch_add(after.wrapping_sub(before), Relaxed);
            }
        };
        replace(&self.leases, before.leases, after.leases);
        replace(&self.running, before.running, after.running);
        replace(&self.waiters, before.waiters, after.waiters);
        replace(&self.long_running_bytes, before.long_running_bytes, after.long_running_bytes);
        replace(&self.command_bytes, before.command_bytes, after.command_bytes);
        replace(&self.paused_apps, before.paused_apps, after.paused_apps);
    }

    pub(super) fn paused_apps(&self) -> usize {
        self.paused_apps.load(Relaxed)
    }

    pub(super) fn command_bytes(&self) -> u64 {
        self.command_bytes.load(Relaxed) as u64
    }

    pub(super) fn long_running_bytes(&self) -> u64 {
        self.long_running_bytes.load(Relaxed) as u64
    }

    /// The memory that is free or held by idle and prewarmed containers.
    pub(super) fn available_bytes(&self) -> u64 {
        self.memory_limit.saturating_sub(self.occupied.load(Relaxed)) + self.reclaimable_bytes()
    }

    fn reclaimable_bytes(&self) -> u64 {
        self.gate.idle_bytes() + self.prewarmed_bytes.load(Relaxed)
    }

    pub(super) fn set_prewarmed(&self, bytes: u64) {
        self.prewarmed_bytes.store(bytes, Relaxed);
    }

    pub(super) fn set_occupied(&self, bytes: u64) {
        self.occupied.store(bytes, Relaxed);
    }

    /// Whether an activation waits for memory, or the node is stopping.
    pub fn is_contended(&self) -> bool {
        !self.gate.is_open()
    }

    pub fn leases(&self) -> usize {
        self.leases.load(Relaxed)
    }

    pub fn waiters(&self) -> usize {
        self.waiters.load(Relaxed)
    }

    /// The load without the node's cores and the list of idle actions.
    pub fn load(&self) -> NodeLoad {
        let mib = |bytes: u64| (bytes >> 20) as u32;
        NodeLoad {
            running: self.running.load(Relaxed) as u32,
            queued: self.waiters() as u32,
            memory_free_mb: mib(self.memory_limit.saturating_sub(self.occupied.load(Relaxed))),
            memory_reclaimable_mb: mib(self.reclaimable_bytes()),
            ..NodeLoad::default()
        }
    }
}

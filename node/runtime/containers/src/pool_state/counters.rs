//! Totals over all actions, so that reading the node's load takes no lock and visits no action.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use protocol::peer::gossip::NodeLoad;
use tokio::sync::Notify;

use super::ActionId;
use crate::memory::{Gate, Memory};

/// One action's contribution to the [`Counters`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Usage {
    pub leases: usize,
    /// Containers in use; fewer than `leases` if they are shared.
    pub running: usize,
    pub waiters: usize,
    /// The memory of the containers in use, if the action may call others.
    pub parent_bytes: usize,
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
    parent_bytes: AtomicUsize,
    command_bytes: AtomicUsize,
    paused_apps: AtomicUsize,
    prewarmed_bytes: AtomicU64,
    cores: AtomicUsize,
    is_contended: AtomicBool,
    backfill_window_us: AtomicU64,
    /// The pools that are in use, or were recently. No other lock is taken under this one.
    active: Mutex<BTreeSet<ActionId>>,
    /// Notified when a pool becomes active, a waiter queues or the node stops.
    pub needs_review: Notify,
}

impl Counters {
    pub(super) fn new(memory: &Memory) -> Self {
        let (occupied, leases, running, waiters, parent_bytes, command_bytes) = Default::default();
        Self {
            gate: Arc::clone(memory.gate()),
            memory_limit: memory.limit(),
            occupied,
            leases,
            running,
            waiters,
            parent_bytes,
            command_bytes,
            paused_apps: AtomicUsize::new(0),
            prewarmed_bytes: AtomicU64::new(0),
            cores: AtomicUsize::new(0),
            is_contended: AtomicBool::new(false),
            backfill_window_us: AtomicU64::new(u64::MAX),
            active: Mutex::default(),
            needs_review: Notify::new(),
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
        replace(&self.parent_bytes, before.parent_bytes, after.parent_bytes);
        replace(&self.command_bytes, before.command_bytes, after.command_bytes);
        replace(&self.paused_apps, before.paused_apps, after.paused_apps);
    }

    pub(super) fn paused_apps(&self) -> usize {
        self.paused_apps.load(Relaxed)
    }

    pub(super) fn command_bytes(&self) -> u64 {
        self.command_bytes.load(Relaxed) as u64
    }

    /// Whether another parent certainly leaves room for children. If not, the policy decides.
    pub(super) fn has_room_for_parent(&self, bytes: u64) -> bool {
        let parents = self.parent_bytes.load(Relaxed) as u64;
        parents == 0 || 2 * (parents + bytes) + self.command_bytes() <= self.memory_limit
    }

    /// `None` if CPU is not a resource.
    pub(super) fn cores(&self) -> Option<f32> {
        Some(self.cores.load(Relaxed) as f32).filter(|cores| *cores > 0.0)
    }

    pub(super) fn set_cores(&self, cores: usize) {
        self.cores.store(cores, Relaxed);
    }

    pub(super) fn active(&self) -> Vec<ActionId> {
        self.active.lock().iter().copied().collect()
    }

    pub(super) fn activate(&self, id: ActionId) {
        self.active.lock().insert(id);
        self.needs_review.notify_one();
    }

    pub(super) fn deactivate(&self, id: ActionId) {
        self.active.lock().remove(&id);
    }

    pub(super) fn backfill_window(&self) -> Duration {
        match self.backfill_window_us.load(Relaxed) {
            u64::MAX => Duration::MAX,
            micros => Duration::from_micros(micros),
        }
    }

    pub(super) fn set_queue(&self, is_contended: bool, backfill_window: Duration) {
        self.backfill_window_us.store(backfill_window.as_micros().try_into().unwrap_or(u64::MAX), Relaxed);
        self.is_contended.store(is_contended, Relaxed);
        if is_contended {
            self.needs_review.notify_one();
        }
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

    /// Whether an activation waits for admission, or the node is stopping.
    pub fn is_contended(&self) -> bool {
        self.is_contended.load(Relaxed)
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

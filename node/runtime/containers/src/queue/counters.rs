//! What all queues of a node share without a lock: their totals, and what admission allows the warm path.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use protocol::{FullyQualifiedName, peer::gossip::NodeLoad};
use tokio::sync::Notify;

use super::{HoldTime, PoolHandle, parents::RunningParents};
use crate::{config::Limits, memory::Gate};

/// A sum over all pools. Each is exact, but they are not updated together.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Total {
    Leases,
    /// The containers in use. They are fewer than the leases if containers are shared.
    Running,
    /// Waiting calls, and the stored work for which a container has been requested.
    Waiters,
    /// The calls in the run buffer.
    Buffered,
    /// The remaining stored work. With `Waiters`, it counts each entry once.
    Unrequested,
    /// The memory of the containers in use whose actions may call others.
    ParentBytes,
    /// The memory of tasks and workers.
    CommandBytes,
    /// The queued calls that are part of a recursion.
    RecursiveCalls,
}

/// One pool's part of each [`Total`], in their order.
pub(super) type Usage = [usize; 8];

#[derive(Debug)]
pub(crate) struct Counters {
    pub limits: Limits,
    /// The number of cores. It is `None` if the node cannot measure its containers, so that CPU is not a resource.
    pub cores: Option<usize>,
    pub gate: Arc<Gate>,
    totals: [AtomicUsize; 8],
    next_id: AtomicU64,
    /// The pools that are in use, or were recently. No other lock is taken under this one.
    active: Mutex<BTreeSet<PoolHandle>>,
    pub parents: Arc<RunningParents>,
    /// The instances that actions have borrowed from peers, less those that they have lent. It changes only under the lock
    /// of admission, and no other lock is taken under this one.
    borrowed_instances: Mutex<HashMap<FullyQualifiedName, isize>>,
    /// Wakes the monitor when a pool becomes active, a request is refused a container, or the node stops.
    pub needs_review: Notify,
    /// Admission publishes the remaining fields.
    pub is_open: AtomicBool,
    /// A pool waits for admission, or the node is stopping.
    pub is_contended: AtomicBool,
    pub occupied_bytes: AtomicU64,
    pub prewarmed_bytes: AtomicU64,
    window_us: AtomicU64,
    /// The pool that lacks memory if it is the only one, and otherwise 0.
    sole_blocked: AtomicU64,
}

impl Counters {
    pub fn new(limits: Limits, cores: Option<usize>, gate: Arc<Gate>) -> Self {
        Self {
            limits,
            cores,
            gate,
            totals: Default::default(),
            next_id: AtomicU64::new(1),
            active: Mutex::default(),
            parents: Arc::default(),
            borrowed_instances: Mutex::default(),
            needs_review: Notify::new(),
            is_open: AtomicBool::new(true),
            is_contended: AtomicBool::new(false),
            occupied_bytes: AtomicU64::new(0),
            prewarmed_bytes: AtomicU64::new(0),
            window_us: AtomicU64::new(u64::MAX),
            sole_blocked: AtomicU64::new(0),
        }
    }

    /// A number above 0 that is unique on this node.
    pub(super) fn next_id(&self) -> u64 {
        self.next_id.fetch_add(1, Relaxed)
    }

    pub fn total(&self, total: Total) -> usize {
        self.totals[total as usize].load(Relaxed)
    }

    pub(super) fn replace(&self, before: &Usage, after: &Usage) {
        for ((total, before), after) in self.totals.iter().zip(before).zip(after) {
            if before != after {
                // Atomic addition wraps, so this also subtracts.
                total.fetch_add(after.wrapping_sub(*before), Relaxed);
            }
        }
    }

    /// Whether another parent certainly leaves room for children. If not, admission decides.
    pub(super) fn has_room_for_parent(&self, bytes: u64) -> bool {
        let (parents, commands) = (self.total(Total::ParentBytes) as u64, self.total(Total::CommandBytes) as u64);
        parents == 0 || 2 * (parents + bytes) + commands <= self.limits.memory.bytes()
    }

    pub fn borrowed_instances(&self, action: &FullyQualifiedName) -> isize {
        self.borrowed_instances.lock().get(action).copied().unwrap_or(0)
    }

    pub fn add_borrowed_instances(&self, action: &FullyQualifiedName, change: isize) {
        let mut all = self.borrowed_instances.lock();
        *all.entry(action.clone()).or_default() += change;
        all.retain(|_, count| *count != 0);
    }

    pub fn active(&self) -> Vec<PoolHandle> {
        self.active.lock().iter().copied().collect()
    }

    pub(super) fn activate(&self, pool: PoolHandle) {
        self.active.lock().insert(pool);
        self.needs_review.notify_one();
    }

    pub(super) fn deactivate(&self, pool: PoolHandle) {
        self.active.lock().remove(&pool);
    }

    /// Calls that hold their container for less than this delay no pool that lacks memory.
    pub fn window(&self) -> HoldTime {
        match self.window_us.load(Relaxed) {
            u64::MAX => HoldTime::Indefinite,
            micros => HoldTime::Timed(Duration::from_micros(micros)),
        }
    }

    pub(super) fn is_sole_blocked(&self, pool: PoolHandle) -> bool {
        self.sole_blocked.load(Relaxed) == pool.0
    }

    pub fn set_window(&self, window: HoldTime, sole_blocked: Option<PoolHandle>) {
        self.window_us.store(window.timed().map_or(u64::MAX, |time| time.as_micros() as u64), Relaxed);
        self.sole_blocked.store(sole_blocked.map_or(0, |pool| pool.0), Relaxed);
    }

    /// The load without the node's cores and the list of idle pools.
    pub fn load(&self) -> NodeLoad {
        let mib = |bytes: u64| (bytes >> 20) as u32;
        NodeLoad {
            running: self.total(Total::Running) as u32,
            queued: self.total(Total::Waiters) as u32,
            memory_free_mb: mib(self.limits.memory.bytes().saturating_sub(self.occupied_bytes.load(Relaxed))),
            memory_reclaimable_mb: mib(self.gate.idle_bytes() + self.prewarmed_bytes.load(Relaxed)),
            ..NodeLoad::default()
        }
    }

    /// The memory that is free, or held by idle and prewarmed containers.
    pub(super) fn available_bytes(&self) -> u64 {
        let free = self.limits.memory.bytes().saturating_sub(self.occupied_bytes.load(Relaxed));
        free + self.gate.idle_bytes() + self.prewarmed_bytes.load(Relaxed)
    }
}

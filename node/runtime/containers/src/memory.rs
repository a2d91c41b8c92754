//! Memory accounting for containers, by their limits.
//!
//! Two totals are kept, and neither exceeds the limit:
//! - **committed**: idle, paused, leased, prewarmed and starting containers, plus queued starts. Admission checks this
//!   total. Eviction reduces it immediately, so evictions overlap with the starts that they enable.
//! - **occupied**: containers from the start of creation to the end of destruction. A queued start begins only when it
//!   also fits in this total.
//!
//! A fork is charged like any container, because any start may have to load a template. While several forks have one
//! template, the totals count its memory several times, and may exceed the limit by that much.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
};

use crate::held::ContainerId;

/// The part of a fork's charge that the other forks of its template have too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SharedMemory {
    pub template: u64,
    pub bytes: u64,
}

/// Bytes of memory limits: see the module.
#[derive(Debug)]
pub struct Memory {
    limit: u64,
    committed: u64,
    occupied: u64,
    /// Counts the part of `committed` that idle and paused containers and unclaimed warm-ups hold.
    gate: Arc<Gate>,
    /// The forks that are committed.
    forks: BTreeMap<ContainerId, SharedMemory>,
    /// What the totals count more than once.
    duplicated: u64,
}

impl Clone for Memory {
    /// An independent copy of the totals.
    fn clone(&self) -> Self {
        Self { gate: Arc::new(Gate(AtomicU64::new(self.evictable()))), forks: self.forks.clone(), ..*self }
    }
}

impl Memory {
    pub fn new(limit: u64) -> Self {
        Self { limit, committed: 0, occupied: 0, gate: Arc::default(), forks: BTreeMap::new(), duplicated: 0 }
    }

    pub fn limit(&self) -> u64 {
        self.limit
    }

    /// The most that the totals may reach with the current forks.
    pub(crate) fn capacity(&self) -> u64 {
        self.limit + self.duplicated
    }

    /// The occupied memory, with that of each template counted once.
    pub(crate) fn used(&self) -> u64 {
        (self.occupied - self.duplicated).min(self.limit)
    }

    pub(crate) fn add_fork(&mut self, id: ContainerId, shared: SharedMemory) {
        if self.has_fork_of(shared) {
            self.duplicated += shared.bytes;
        }
        self.forks.insert(id, shared);
    }

    /// Call it for each container that is uncommitted.
    pub(crate) fn remove_fork(&mut self, id: ContainerId) {
        if let Some(shared) = self.forks.remove(&id).filter(|shared| self.has_fork_of(*shared)) {
            self.duplicated -= shared.bytes;
        }
    }

    /// Counts all forks in full, after a container was lost whose ID is not known.
    pub(crate) fn forget_forks(&mut self) {
        self.forks.clear();
        self.duplicated = 0;
    }

    fn has_fork_of(&self, shared: SharedMemory) -> bool {
        self.forks.values().any(|other| other.template == shared.template)
    }

    pub fn committed(&self) -> u64 {
        self.committed
    }

    pub fn occupied(&self) -> u64 {
        self.occupied
    }

    pub fn evictable(&self) -> u64 {
        self.gate.idle_bytes()
    }

    pub(crate) fn gate(&self) -> &Arc<Gate> {
        &self.gate
    }

    /// Whether another container of `bytes` can be admitted.
    pub fn fits(&self, bytes: u64) -> bool {
        self.committed + bytes <= self.capacity()
    }

    /// Whether an admitted container can be created now.
    pub fn has_room(&self, bytes: u64) -> bool {
        self.occupied + bytes <= self.capacity()
    }

    /// Reserves memory for an admitted container.
    pub fn commit(&mut self, bytes: u64) {
        self.committed += bytes;
    }

    /// Releases the reservation of a cancelled start or of a container being destroyed.
    pub fn uncommit(&mut self, bytes: u64) {
        self.committed -= bytes;
    }

    /// Records that a container's creation has begun.
    pub fn occupy(&mut self, bytes: u64) {
        self.occupied += bytes;
    }

    /// Records that a container was destroyed or failed to start.
    pub fn vacate(&mut self, bytes: u64) {
        self.occupied -= bytes;
    }

    /// A container became idle.
    pub fn idle(&mut self, bytes: u64) {
        self.gate.0.fetch_add(bytes, SeqCst);
    }

    /// An idle container was taken, or is being paused, evicted or removed.
    pub fn not_idle(&mut self, bytes: u64) {
        self.gate.0.fetch_sub(bytes, SeqCst);
    }
}

/// The memory of idle containers, and whether the warm path may change it without the node-wide lock.
///
/// Both share one atomic word. A container that is returned before the gate closes is therefore counted when admission
/// looks for memory, and one that is returned later goes through admission. Either way no waiter misses it.
#[derive(Debug, Default)]
pub(crate) struct Gate(AtomicU64);

impl Gate {
    const CLOSED: u64 = 1 << 63;

    pub fn idle_bytes(&self) -> u64 {
        self.0.load(SeqCst) & !Self::CLOSED
    }

    pub fn is_open(&self) -> bool {
        self.0.load(SeqCst) & Self::CLOSED == 0
    }

    pub fn open(&self) {
        self.0.fetch_and(!Self::CLOSED, SeqCst);
    }

    pub fn close(&self) {
        self.0.fetch_or(Self::CLOSED, SeqCst);
    }

    /// Counts a container as idle. Returns false if the gate is closed.
    pub fn try_put(&self, bytes: u64) -> bool {
        self.0.fetch_update(SeqCst, SeqCst, |word| (word & Self::CLOSED == 0).then(|| word + bytes)).is_ok()
    }

    /// Counts an idle container as leased. Returns false if the gate is closed.
    pub fn try_take(&self, bytes: u64) -> bool {
        self.0.fetch_update(SeqCst, SeqCst, |word| (word & Self::CLOSED == 0).then(|| word - bytes)).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_of_a_template_counts_once() {
        let mut memory = Memory::new(100);
        for (id, template) in [(0, 7), (1, 7), (2, 7), (3, 8)] {
            assert!(memory.fits(30) && memory.has_room(30));
            memory.commit(30);
            memory.occupy(30);
            memory.add_fork(ContainerId(id), SharedMemory { template, bytes: 20 });
        }
        assert_eq!(memory.used(), (20 + 3 * 10) + (20 + 10));
        for (id, free) in [(0, 30), (3, 60), (1, 70), (2, 100)] {
            memory.uncommit(30);
            memory.remove_fork(ContainerId(id));
            assert!(memory.fits(free) && !memory.fits(free + 1), "without fork {id}");
        }
    }

    #[test]
    fn an_evicted_container_makes_way_before_it_is_gone() {
        let mut memory = Memory::new(100);
        memory.commit(100);
        memory.occupy(100);
        memory.idle(60);
        assert!(!memory.fits(60) && memory.evictable() == 60);
        memory.not_idle(60);
        memory.uncommit(60);
        assert!(memory.fits(60), "it may be decided at once");
        assert!(!memory.has_room(60), "but begins when the old one is destroyed");
        memory.vacate(60);
        assert!(memory.has_room(60));
    }
}

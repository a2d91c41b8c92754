//! Memory accounting for containers, by their limits, and the queue of activations waiting for memory.
//!
//! Two totals are kept, and neither exceeds the limit:
//! - **committed**: idle, paused, leased, prewarmed and starting containers, plus queued starts. Admission checks this
//!   total. Eviction reduces it immediately, so evictions overlap with the starts that they enable.
//! - **occupied**: containers from the start of creation to the end of destruction. A queued start begins only when it
//!   also fits in this total.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

/// Bytes of memory limits: see the module.
#[derive(Debug)]
pub struct Memory {
    limit: u64,
    committed: u64,
    occupied: u64,
    /// Counts the part of `committed` that idle and paused containers and unclaimed warm-ups hold.
    gate: Arc<Gate>,
}

impl Clone for Memory {
    /// An independent copy of the totals.
    fn clone(&self) -> Self {
        Self { gate: Arc::new(Gate(AtomicU64::new(self.evictable()))), ..*self }
    }
}

impl Memory {
    pub fn new(limit: u64) -> Self {
        Self { limit, committed: 0, occupied: 0, gate: Arc::default() }
    }

    pub fn limit(&self) -> u64 {
        self.limit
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
        self.committed + bytes <= self.limit
    }

    /// Whether one would fit after evicting every idle container.
    pub fn fits_by_evicting(&self, bytes: u64) -> bool {
        self.committed - self.evictable() + bytes <= self.limit
    }

    /// Whether an admitted container can be created now.
    pub fn has_room(&self, bytes: u64) -> bool {
        self.occupied + bytes <= self.limit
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

/// A waiter's arrival order across all actions of the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The queue counts as long once its oldest entry has waited this long.
const LONG_QUEUE_WAIT: Duration = Duration::from_secs(1);

/// One namespace's activations that wait for admission, FIFO across its actions.
///
/// Under overload a FIFO queue stays full and every request waits for all of it, even after the load drops. A long
/// queue therefore alternates between its newest and oldest entries: new requests are served quickly, and old ones
/// still advance in order (decision 0009).
///
/// Source: apache/openwhisk `ContainerPool.runBuffer`; "Fail at Scale" (ACM Queue 13/8, 2015), adaptive LIFO.
#[derive(Debug)]
pub struct RunBuffer<A> {
    /// Each waiter's action and arrival time.
    tickets: BTreeMap<Ticket, (A, Instant)>,
    bound: usize,
    /// The queue was long at the last push.
    is_long: bool,
    /// Which end of a long queue is served next.
    newest_is_next: bool,
}

impl<A: Copy> RunBuffer<A> {
    /// `bound`: how many may wait.
    pub fn new(bound: usize) -> Self {
        Self { tickets: BTreeMap::new(), bound, is_long: false, newest_is_next: true }
    }

    /// The next waiter to serve.
    pub fn head(&self) -> Option<(Ticket, A)> {
        let newest = self.is_long && self.newest_is_next;
        let next = if newest { self.tickets.last_key_value() } else { self.tickets.first_key_value() };
        next.map(|(ticket, (action, _))| (*ticket, *action))
    }

    /// The waiter that is served if all up to `ticket` must wait.
    pub(crate) fn after(&self, ticket: Ticket) -> Option<(Ticket, A)> {
        let next = match self.is_long && self.newest_is_next {
            true => self.tickets.range(..ticket).next_back(),
            false => self.tickets.range(Ticket(ticket.0 + 1)..).next(),
        };
        next.map(|(ticket, (action, _))| (*ticket, *action))
    }

    /// The waiters with their arrival times, the oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Ticket, A, Instant)> {
        self.tickets.iter().map(|(ticket, (action, since))| (*ticket, *action, *since))
    }

    /// The waiter that arrived last.
    pub(crate) fn newest(&self) -> Option<(Ticket, A)> {
        self.tickets.last_key_value().map(|(ticket, (action, _))| (*ticket, *action))
    }

    pub fn is_empty(&self) -> bool {
        self.tickets.is_empty()
    }

    pub fn len(&self) -> usize {
        self.tickets.len()
    }

    /// Whether the queue exceeds its capacity.
    pub fn is_over_full(&self) -> bool {
        self.tickets.len() > self.bound
    }

    /// Queues the newest ticket.
    pub fn push(&mut self, ticket: Ticket, action: A, now: Instant) {
        self.put_back(ticket, action, now);
        let oldest = self.tickets.first_key_value().map(|(_, (_, since))| *since);
        self.is_long = oldest.is_some_and(|since| now.duration_since(since) >= LONG_QUEUE_WAIT);
    }

    /// Requeues a waiter at its original position after its reservation failed.
    pub fn put_back(&mut self, ticket: Ticket, action: A, since: Instant) {
        self.tickets.insert(ticket, (action, since));
    }

    /// Removes the head after it was served.
    pub fn serve(&mut self, ticket: Ticket) {
        self.remove(ticket);
        self.newest_is_next = !self.newest_is_next;
    }

    /// Removes `ticket`. Returns false if it was not queued.
    pub fn remove(&mut self, ticket: Ticket) -> bool {
        self.tickets.remove(&ticket).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_evicted_container_makes_way_before_it_is_gone() {
        let mut memory = Memory::new(100);
        memory.commit(100);
        memory.occupy(100);
        memory.idle(60);
        assert!(!memory.fits(60) && memory.fits_by_evicting(60) && !memory.fits_by_evicting(61));
        memory.not_idle(60);
        memory.uncommit(60);
        assert!(memory.fits(60), "it may be decided at once");
        assert!(!memory.has_room(60), "but begins when the old one is destroyed");
        memory.vacate(60);
        assert!(memory.has_room(60));
    }

    #[test]
    fn a_ticket_that_comes_back_keeps_its_place() {
        let (mut buffer, now) = (RunBuffer::new(2), Instant::now());
        buffer.push(Ticket(1), 'a', now);
        buffer.push(Ticket(2), 'b', now);
        buffer.serve(Ticket(1));
        assert_eq!(buffer.head(), Some((Ticket(2), 'b')));
        buffer.put_back(Ticket(1), 'a', now);
        assert_eq!(buffer.head(), Some((Ticket(1), 'a')));
        assert!(!buffer.is_over_full());
        buffer.push(Ticket(3), 'c', now);
        assert!(buffer.is_over_full());
    }

    #[test]
    fn every_other_place_in_a_long_line_belongs_to_the_newest() {
        let (mut buffer, start) = (RunBuffer::new(10), Instant::now());
        (1..=3).for_each(|n| buffer.push(Ticket(n), (), start));
        let serve = |buffer: &mut RunBuffer<()>| {
            let (Ticket(n), ()) = buffer.head().expect("somebody waits");
            buffer.serve(Ticket(n));
            n
        };
        assert_eq!(serve(&mut buffer), 1, "in order");
        buffer.push(Ticket(4), (), start + LONG_QUEUE_WAIT / 2);
        assert_eq!(serve(&mut buffer), 2, "in order");
        (5..=8).for_each(|n| buffer.push(Ticket(n), (), start + LONG_QUEUE_WAIT));
        assert_eq!([(); 4].map(|()| serve(&mut buffer)), [8, 3, 7, 4]);
        // Who came when the line was short waits no more: those that are left were there for half a second.
        buffer.push(Ticket(9), (), start + LONG_QUEUE_WAIT + LONG_QUEUE_WAIT / 2);
        assert_eq!([(); 3].map(|()| serve(&mut buffer)), [5, 6, 9]);
    }
}

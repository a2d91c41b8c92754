//! The released queue of waiters. Nothing in the node uses it.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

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

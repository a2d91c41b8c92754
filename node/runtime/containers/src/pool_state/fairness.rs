//! Shares a node between namespaces: each has its own queues for memory and for starts, which are served round robin.
//!
//! The namespace is the one that invokes. Within it, the order is that of a [`RunBuffer`], and FIFO for starts.

use std::{
    collections::{HashMap, VecDeque},
    time::Instant,
};

use protocol::EntityName;

use super::{ActionId, PoolState};
use crate::memory::{RunBuffer, Ticket};

/// The non-empty queues of namespaces, in the order of service. A namespace joins at the back and keeps the front until
/// it is served, so none can starve. Lookups are linear: there are no more queues than waiters.
#[derive(Debug)]
struct RoundRobin<Q> {
    queues: VecDeque<(EntityName, Q)>,
    /// The queue that was emptied last, for reuse.
    spare: Option<Q>,
}

impl<Q> RoundRobin<Q> {
    fn new() -> Self {
        Self { queues: VecDeque::new(), spare: None }
    }

    fn front(&self) -> Option<&Q> {
        self.queues.front().map(|(_, queue)| queue)
    }

    fn position(&self, namespace: &EntityName) -> Option<usize> {
        self.queues.iter().position(|(other, _)| other == namespace)
    }

    /// The queue of `namespace`, to which the caller must add an entry.
    fn join(&mut self, namespace: &EntityName, new: impl FnOnce() -> Q) -> &mut Q {
        let at = self.position(namespace).unwrap_or_else(|| {
            self.queues.push_back((namespace.clone(), self.spare.take().unwrap_or_else(new)));
            self.queues.len() - 1
        });
        &mut self.queues[at].1
    }

    /// Removes the empty queue at `at`.
    fn leave(&mut self, at: usize) {
        self.spare = self.queues.remove(at).map(|(_, queue)| queue);
    }

    /// Moves the queue at `at`, which was served, to the back.
    fn advance(&mut self, at: usize, is_empty: bool) {
        if is_empty {
            self.leave(at);
        } else if let Some(served) = self.queues.remove(at) {
            self.queues.push_back(served);
        }
    }
}

/// A waiter's namespace in the order of service, and its ticket.
pub(super) type QueuePosition = (usize, Ticket);

/// The node's run buffer: the activations that wait for admission.
#[derive(Debug)]
pub(super) struct FairBuffer {
    order: RoundRobin<RunBuffer<ActionId>>,
    len: usize,
    /// How many may wait, in all namespaces together.
    bound: usize,
}

impl FairBuffer {
    pub fn new(bound: usize) -> Self {
        Self { order: RoundRobin::new(), len: 0, bound }
    }

    /// Moves `position` to the next waiter in the order of service, and returns it. `None` is before the first.
    pub fn advance(&self, position: &mut Option<QueuePosition>) -> Option<(Ticket, ActionId)> {
        let queues = &self.order.queues;
        let head_of = |at: usize| Some((at, queues.get(at)?.1.head()?));
        let (at, (ticket, action)) = match *position {
            None => head_of(0)?,
            Some((at, ticket)) => queues[at].1.after(ticket).map(|next| (at, next)).or_else(|| head_of(at + 1))?,
        };
        *position = Some((at, ticket));
        Some((ticket, action))
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn len(&self) -> usize {
        self.len
    }

    /// The oldest first.
    pub fn waiters_of(&self, namespace: &EntityName) -> impl Iterator<Item = (Ticket, ActionId, Instant)> {
        self.order.position(namespace).into_iter().flat_map(|at| self.order.queues[at].1.iter())
    }

    /// Queues the newest ticket.
    pub fn push(&mut self, namespace: &EntityName, ticket: Ticket, action: ActionId, now: Instant) {
        self.len += 1;
        self.order.join(namespace, || RunBuffer::new(self.bound)).push(ticket, action, now);
    }

    /// Requeues a waiter at its original position in its namespace.
    pub fn put_back(&mut self, namespace: &EntityName, ticket: Ticket, action: ActionId, since: Instant) {
        self.len += 1;
        self.order.join(namespace, || RunBuffer::new(self.bound)).put_back(ticket, action, since);
    }

    /// Removes a waiter that was served, which ends the turn of its namespace.
    pub fn serve(&mut self, namespace: &EntityName, ticket: Ticket) {
        let Some(at) = self.order.position(namespace) else { return };
        let queue = &mut self.order.queues[at].1;
        queue.serve(ticket);
        self.len -= 1;
        let is_empty = queue.is_empty();
        self.order.advance(at, is_empty);
    }

    pub fn remove(&mut self, namespace: &EntityName, ticket: Ticket) {
        if let Some(at) = self.order.position(namespace) {
            self.remove_at(at, ticket);
        }
    }

    fn remove_at(&mut self, at: usize, ticket: Ticket) {
        let queue = &mut self.order.queues[at].1;
        self.len -= usize::from(queue.remove(ticket));
        if queue.is_empty() {
            self.order.leave(at);
        }
    }

    /// If `pushed` has overfilled the buffer, removes and returns the newest waiter of the namespace that has the most.
    /// That is `pushed` itself unless another namespace has more. Requeued waiters alone displace nobody.
    pub fn shed(&mut self, namespace: &EntityName, pushed: Ticket) -> Option<(Ticket, ActionId)> {
        if self.len <= self.bound {
            return None;
        }
        let queues = &self.order.queues;
        let own = self.order.position(namespace)?;
        queues[own].1.newest().filter(|(newest, _)| *newest == pushed)?;
        let longest = (0..queues.len()).max_by_key(|&at| (queues[at].1.len(), at == own))?;
        let (ticket, action) = queues[longest].1.newest()?;
        self.remove_at(longest, ticket);
        Some((ticket, action))
    }
}

/// Admitted starts, which wait for memory to be released or for other creations to finish.
#[derive(Debug)]
pub(super) struct Starts(RoundRobin<VecDeque<ActionId>>);

impl Starts {
    pub fn new() -> Self {
        Self(RoundRobin::new())
    }

    pub fn is_empty(&self) -> bool {
        self.0.queues.is_empty()
    }

    /// The next start to begin.
    pub fn front(&self) -> Option<&ActionId> {
        self.0.front()?.front()
    }

    pub fn push(&mut self, namespace: &EntityName, action: ActionId) {
        self.0.join(namespace, VecDeque::new).push_back(action);
    }

    pub fn pop_front(&mut self) {
        let Some((_, queue)) = self.0.queues.front_mut() else { return };
        queue.pop_front();
        let is_empty = queue.is_empty();
        self.0.advance(0, is_empty);
    }

    /// Cancels the latest start of `action`.
    pub fn cancel(&mut self, namespace: &EntityName, action: ActionId) {
        let Some(at) = self.0.position(namespace) else { return };
        let queue = &mut self.0.queues[at].1;
        if let Some(latest) = queue.iter().rposition(|other| *other == action) {
            queue.remove(latest);
        }
        if queue.is_empty() {
            self.0.leave(at);
        }
    }
}

impl<C, W, E> PoolState<C, W, E> {
    /// Whether a namespace waits for memory that has at least two containers fewer than `namespace`, running or
    /// starting. A difference of one is tolerated: handing over would only reverse it, for a cold start each time.
    ///
    /// Visits every action if another namespace waits.
    pub(crate) fn exceeds_share(&self, namespace: &EntityName) -> bool {
        let waiting =
            || self.node.buffer.order.queues.iter().map(|(other, _)| other).filter(|other| *other != namespace);
        if !self.node.is_memory_awaited() || waiting().next().is_none() {
            return false;
        }
        let mut containers: HashMap<&EntityName, usize> = HashMap::new();
        for (_, pool) in self.actions.iter() {
            let action = pool.lock();
            if let count @ 1.. = action.used() + action.coming() {
                *containers.entry(&pool.need.key.namespace).or_default() += count;
            }
        }
        let of = |namespace: &EntityName| containers.get(namespace).copied().unwrap_or(0);
        let own = of(namespace);
        waiting().any(|other| of(other) + 2 <= own)
    }
}

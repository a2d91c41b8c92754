//! The order in which requests are served: the invoking namespaces go round robin, and the actions of each take turns.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    ops::Bound,
    sync::Arc,
    time::Instant,
};

use protocol::EntityName;

use crate::queue::{ActionQueue, PoolHandle};

/// The non-empty queues of namespaces, in the order of service. A namespace joins at the back and keeps the front until
/// it is served, so none can starve. Lookups are linear in the number of waiting namespaces.
#[derive(Debug)]
struct RoundRobin<Q>(VecDeque<(EntityName, Q)>);

impl<Q: Default> RoundRobin<Q> {
    fn position(&self, namespace: &EntityName) -> Option<usize> {
        self.0.iter().position(|(other, _)| other == namespace)
    }

    /// The queue of `namespace`, to which the caller must add an entry.
    fn join(&mut self, namespace: &EntityName) -> &mut Q {
        let at = self.position(namespace).unwrap_or_else(|| {
            self.0.push_back((namespace.clone(), Q::default()));
            self.0.len() - 1
        });
        &mut self.0[at].1
    }

    fn move_to_back(&mut self, at: usize) {
        let served = self.0.remove(at);
        self.0.extend(served);
    }
}

/// An action's place in its namespace: a time, and a serial number for equal times.
type Place = (Option<Instant>, u64);

/// A namespace's position in the order of service, and an action's place in it.
pub(super) type Cursor = Option<(usize, Place)>;

/// The actions that have asked for a container. Each has one place, however much work it has.
#[derive(Debug)]
pub(super) struct FairQueue<C, W> {
    namespaces: RoundRobin<BTreeMap<Place, Arc<ActionQueue<C, W>>>>,
    places: HashMap<u64, Place>,
    next_serial: u64,
}

impl<C, W> FairQueue<C, W> {
    pub fn new() -> Self {
        Self { namespaces: RoundRobin(VecDeque::new()), places: HashMap::new(), next_serial: 0 }
    }

    /// Adds `queue` behind the actions of its namespace that have joined or been served up to `time`, unless it has a place.
    pub fn join(&mut self, queue: &Arc<ActionQueue<C, W>>, time: Option<Instant>) {
        if !self.places.contains_key(&queue.id) {
            self.place(queue, time);
        }
    }

    /// Moves `queue` and its namespace to the back.
    pub fn end_turn(&mut self, queue: &Arc<ActionQueue<C, W>>, now: Instant) {
        self.place(queue, Some(now));
        if let Some(at) = self.namespaces.position(&queue.namespace) {
            self.namespaces.move_to_back(at);
        }
    }

    fn place(&mut self, queue: &Arc<ActionQueue<C, W>>, time: Option<Instant>) {
        let place = (time, self.next_serial);
        self.next_serial += 1;
        let actions = self.namespaces.join(&queue.namespace);
        if let Some(previous) = self.places.insert(queue.id, place) {
            actions.remove(&previous);
        }
        actions.insert(place, Arc::clone(queue));
    }

    pub fn remove(&mut self, queue: &ActionQueue<C, W>) {
        let Some((place, at)) = self.places.remove(&queue.id).zip(self.namespaces.position(&queue.namespace)) else {
            return;
        };
        let (_, actions) = &mut self.namespaces.0[at];
        actions.remove(&place);
        if actions.is_empty() {
            self.namespaces.0.remove(at);
        }
    }

    /// Moves `cursor` to the next action in the order of service, and returns it. `None` is before the first.
    pub fn advance(&self, cursor: &mut Cursor) -> Option<Arc<ActionQueue<C, W>>> {
        let after =
            |at: usize, bound| Some((at, self.namespaces.0.get(at)?.1.range((bound, Bound::Unbounded)).next()?));
        let (at, (place, queue)) = match *cursor {
            None => after(0, Bound::Unbounded)?,
            Some((at, place)) => after(at, Bound::Excluded(place)).or_else(|| after(at + 1, Bound::Unbounded))?,
        };
        *cursor = Some((at, *place));
        Some(Arc::clone(queue))
    }

    pub fn namespaces(&self) -> impl Iterator<Item = &EntityName> {
        self.namespaces.0.iter().map(|(namespace, _)| namespace)
    }

    pub fn len(&self) -> usize {
        self.places.len()
    }

    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }
}

/// Admitted starts, which wait for memory to be vacated or for other creations to end. The namespaces go round robin.
#[derive(Debug)]
pub(super) struct Starts(RoundRobin<VecDeque<PoolHandle>>);

impl Starts {
    pub fn new() -> Self {
        Self(RoundRobin(VecDeque::new()))
    }

    pub fn is_empty(&self) -> bool {
        self.0.0.is_empty()
    }

    pub fn front(&self) -> Option<PoolHandle> {
        self.0.0.front()?.1.front().copied()
    }

    pub fn push(&mut self, namespace: &EntityName, pool: PoolHandle) {
        self.0.join(namespace).push_back(pool);
    }

    pub fn pop_front(&mut self) {
        let Some((namespace, mut starts)) = self.0.0.pop_front() else { return };
        starts.pop_front();
        if !starts.is_empty() {
            self.0.0.push_back((namespace, starts));
        }
    }

    /// Cancels the latest start of `pool`.
    pub fn cancel(&mut self, namespace: &EntityName, pool: PoolHandle) {
        let Some(at) = self.0.position(namespace) else { return };
        let (_, starts) = &mut self.0.0[at];
        if let Some(latest) = starts.iter().rposition(|other| *other == pool) {
            starts.remove(latest);
        }
        if starts.is_empty() {
            self.0.0.remove(at);
        }
    }
}

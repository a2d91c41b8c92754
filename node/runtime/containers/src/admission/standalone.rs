//! The queues and the admission of one node without threads, for simulations and tests. Its user is the clock and the backend.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::Arc,
    time::Instant,
};

use protocol::{EntityName, FullyQualifiedName, peer::gossip::NodeLoad};

use super::Admission;
use crate::{
    held::{Held, Share, StartKind},
    queue::{
        ActionQueue, Effect, LeaseEnd, Observation, PoolGuard, PoolHandle, PoolRef, Queued, Released, Request, Ticket,
    },
    spec::PoolId,
};

type Effects<C, W, E> = Vec<Effect<C, W, E>>;

/// Each method runs the actors that it wakes, and returns the effects that remain.
#[derive(Debug)]
pub struct StandaloneScheduler<C, W, E> {
    pub admission: Admission<C, W, E>,
    queues: HashMap<(EntityName, FullyQualifiedName), Arc<ActionQueue<C, W>>>,
    /// When each actor must run, with the ID of one of its pools.
    timers: BTreeMap<u64, (Instant, PoolId)>,
}

impl<C: Share, W, E> StandaloneScheduler<C, W, E> {
    pub fn new(admission: Admission<C, W, E>) -> Self {
        Self { admission, queues: HashMap::new(), timers: BTreeMap::new() }
    }

    /// Applies `event` to admission.
    pub fn decide(&mut self, now: Instant, event: impl FnOnce(&mut Admission<C, W, E>)) -> Effects<C, W, E> {
        self.admission.set_time(now);
        event(&mut self.admission);
        let mut pending = VecDeque::from(self.admission.take_effects());
        let mut effects = Vec::new();
        while let Some(effect) = pending.pop_front() {
            match &effect {
                Effect::Wake { spec } | Effect::PoolEmptied { spec } => pending.extend(self.take_turn(&spec.id, now)),
                _ => {}
            }
            effects.push(effect);
        }
        effects
    }

    /// Leases a container on the warm path.
    pub fn take_warm(&mut self, id: &PoolId, now: Instant) -> Option<(PoolHandle, Held<C>)> {
        let mut pool = self.pool(id)?;
        pool.take_warm(now).map(|held| (pool.handle, held))
    }

    /// Queues `request`. It has no ticket if it is refused at once.
    pub fn submit(&mut self, request: Request, reply: W, now: Instant) -> (Option<Ticket>, Effects<C, W, E>) {
        let id = request.spec.id.clone();
        match self.queue_or_new(&id).push(request, reply, now) {
            Ok(Queued { ticket, .. }) => (Some(ticket), self.run_actor(&id, now)),
            Err((reply, refusal)) => {
                let effects = self.run_actor(&id, now);
                (None, effects.into_iter().chain([Effect::Refuse { reply, refusal }]).collect())
            }
        }
    }

    pub fn cancel(&mut self, id: &PoolId, ticket: Ticket, now: Instant) -> Effects<C, W, E> {
        let is_removed = self.pool(id).is_some_and(|mut pool| pool.lanes.remove(ticket).is_some());
        if is_removed { self.run_actor(id, now) } else { Vec::new() }
    }

    /// Records the timings of a lease that is about to be released.
    pub fn observe(&mut self, handle: PoolHandle, observation: Observation, now: Instant) {
        self.admission.pool(handle).lock().history.observe(observation, now);
    }

    /// Ends a lease whose container is initialized and can be reused.
    pub fn release(&mut self, handle: PoolHandle, held: Held<C>, now: Instant) -> Effects<C, W, E> {
        let held = Held { start: StartKind::Warm, ..held };
        let released = self.admission.pool(handle).lock().release(held, LeaseEnd::default(), now);
        match released {
            Released::Idle => Vec::new(),
            Released::HandedOver(effect) => vec![effect],
            Released::NeedsAdmission(held) => self.decide(now, |admission| admission.release(handle, held)),
        }
    }

    /// A stored entry that was redirected has ended, or has been queued again.
    pub fn end_detour(&mut self, pool: &PoolRef<C, W>, now: Instant) -> Effects<C, W, E> {
        let mut locked = pool.lock();
        locked.end_detour(now);
        let id = locked.spec.id.clone();
        drop(locked);
        self.run_actor(&id, now)
    }

    /// Runs the actors whose timers are due.
    pub fn fire_timers(&mut self, now: Instant) -> Effects<C, W, E> {
        let due = self.timers.values().filter(|(at, _)| *at <= now).map(|(_, id)| id.clone());
        Vec::from_iter(due).iter().flat_map(|id| self.run_actor(id, now)).collect()
    }

    /// Runs the actor of the action of `id`.
    pub fn run_actor(&mut self, id: &PoolId, now: Instant) -> Effects<C, W, E> {
        let turn = self.take_turn(id, now);
        self.decide(now, |admission| admission.node.effects.extend(turn))
    }

    fn take_turn(&mut self, id: &PoolId, now: Instant) -> Effects<C, W, E> {
        let key = (id.namespace.clone(), id.action.clone());
        let Some(queue) = self.queues.get(&key).cloned() else { return Vec::new() };
        let mut effects = Vec::new();
        self.admission.set_time(now);
        for pool in queue.dispatch(now, &mut effects) {
            self.admission.visit(&pool);
            effects.extend(self.admission.take_effects());
        }
        match queue.next_wake(now) {
            Some(at) => self.timers.insert(queue.id, (at, id.clone())),
            None => self.timers.remove(&queue.id),
        };
        if queue.is_empty() {
            self.queues.remove(&key);
        }
        effects
    }

    /// When the actor must run for the pool `id`.
    pub fn next_wake(&self, id: &PoolId, now: Instant) -> Option<Instant> {
        self.pool(id)?.due(now)
    }

    /// How busy the pools are, on a node with `cores`.
    pub fn load(&self, cores: u16) -> NodeLoad {
        let mut idle = self.admission.collect(|pool| pool.idle_hash());
        idle.sort_unstable();
        NodeLoad { cores, idle, ..self.admission.counters().load() }
    }

    pub(crate) fn pool(&self, id: &PoolId) -> Option<PoolGuard<'_, C, W>> {
        self.queues.get(&(id.namespace.clone(), id.action.clone()))?.pool(id)
    }

    pub(crate) fn queue_or_new(&mut self, id: &PoolId) -> Arc<ActionQueue<C, W>> {
        let new = || ActionQueue::new(id.namespace.clone(), self.admission.counters());
        Arc::clone(self.queues.entry((id.namespace.clone(), id.action.clone())).or_insert_with(new))
    }
}

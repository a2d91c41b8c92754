//! Per-action pool state, and the table of all actions.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Instant,
};

use super::{ContainerId, Effect, Effects, Held, Share, WaiterId};
use crate::{Need, PoolKey, StartKind, memory::Ticket};

/// Generational index of an action's state. A stale id never matches another action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ActionId {
    index: u32,
    generation: u32,
}

/// A container nobody uses.
#[derive(Debug)]
pub struct Idle<C> {
    pub held: Held<C>,
    pub last_used: Instant,
}

/// An activation waiting for a container.
#[derive(Debug)]
pub(super) struct Waiter<W> {
    pub id: WaiterId,
    pub ticket: Ticket,
    pub reply: W,
    pub since: Instant,
}

/// A container that several activations use at once.
#[derive(Debug)]
pub(super) struct Shared<C> {
    /// The pool's own handle.
    pub held: Held<C>,
    pub users: usize,
    pub admission: Admission,
}

/// Whether a shared container accepts more activations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Admission {
    /// The first user is initializing the container. Others may join afterwards.
    Closed,
    Open,
    /// A user discarded the container. It is destroyed when the last user finishes.
    Condemned,
}

/// A container's state after one user releases it.
#[derive(Debug)]
pub(super) enum Released<C> {
    /// Other activations still use the container.
    InUse,
    Free(Held<C>),
    Condemned(Held<C>),
}

/// The state of one action and invoking namespace. Exists while it has containers or waiters.
#[derive(Debug)]
pub(super) struct Action<C, W> {
    pub need: Arc<Need>,
    /// [`PoolKey::hash32`] of its key.
    pub hash: u32,
    /// Most recently used last. Empty while a waiter is admitted, since a freed container goes to the first waiter.
    pub idle: Vec<Idle<C>>,
    /// Most recently used last, each with the time it was paused.
    pub paused: VecDeque<(Idle<C>, Instant)>,
    /// Activations that have a container.
    pub busy: usize,
    /// Shared containers in use. Empty if the action's concurrency is 1.
    pub shared: Vec<Shared<C>>,
    /// Pauses in progress. They cannot be cancelled, but a waiter may claim one to resume it right afterwards.
    pub pausing: usize,
    pub pausing_claimed: usize,
    pub resuming: usize,
    /// Starts that are decided but not begun.
    pub queued: usize,
    /// Starts that have begun.
    pub creating: usize,
    /// In arrival order, except for waiters promoted in a long queue. The first `admitted` have reserved slots in
    /// [`Action::pending_slots`]; the others have a ticket in the run buffer.
    pub waiters: VecDeque<Waiter<W>>,
    pub admitted: usize,
}

impl<C, W> Action<C, W> {
    fn new(need: Need) -> Self {
        Self {
            hash: need.key.hash32(),
            need: Arc::new(need),
            idle: Vec::new(),
            paused: VecDeque::new(),
            busy: 0,
            shared: Vec::new(),
            pausing: 0,
            pausing_claimed: 0,
            resuming: 0,
            queued: 0,
            creating: 0,
            waiters: VecDeque::new(),
            admitted: 0,
        }
    }

    /// Moves the waiter with `ticket` ahead of all other unadmitted waiters.
    pub fn promote(&mut self, ticket: Ticket) {
        let mut others = self.waiters.iter().skip(self.admitted);
        if let Some(before @ 1..) = others.position(|waiter| waiter.ticket == ticket)
            && let Some(waiter) = self.waiters.remove(self.admitted + before)
        {
            self.waiters.insert(self.admitted, waiter);
        }
    }

    pub fn bytes(&self) -> u64 {
        self.need.memory.bytes()
    }

    /// Containers that will become free without anyone giving one back.
    pub fn coming(&self) -> usize {
        self.queued + self.creating + self.resuming + self.pausing_claimed
    }

    /// Slots that will open in pending and initializing containers without any lease ending. At least `admitted`.
    pub fn pending_slots(&self) -> usize {
        let closed = self.shared.iter().filter(|shared| shared.admission == Admission::Closed);
        self.coming() * self.need.slots + closed.map(|shared| self.need.slots - shared.users).sum::<usize>()
    }

    /// Containers in use.
    pub fn used(&self) -> usize {
        if self.need.slots == 1 { self.busy } else { self.shared.len() }
    }

    /// Queued starts that are no longer needed.
    pub fn excess(&self) -> usize {
        let others = self.pending_slots() - self.queued * self.need.slots;
        self.queued - self.admitted.saturating_sub(others).div_ceil(self.need.slots)
    }

    /// Takes the idle or paused container `id`.
    pub fn take_idle(&mut self, id: ContainerId) -> Option<Held<C>> {
        if let Some(at) = self.idle.iter().position(|idle| idle.held.id == id) {
            return Some(self.idle.remove(at).held);
        }
        let at = self.paused.iter().position(|(idle, _)| idle.held.id == id)?;
        self.paused.remove(at).map(|(idle, _)| idle.held)
    }

    /// Number of shared containers with a free slot.
    pub fn with_free_slot(&self) -> usize {
        self.shared.iter().filter(|shared| shared.has_free_slot(self.need.slots)).count()
    }

    pub fn owns_nothing(&self) -> bool {
        self.idle.is_empty()
            && self.paused.is_empty()
            && self.waiters.is_empty()
            && self.busy + self.pausing + self.coming() == 0
    }
}

impl<C: Share, W> Action<C, W> {
    /// Takes a slot in the fullest container that has one, so that emptier containers can become idle.
    pub fn take_shared_slot(&mut self) -> Option<Held<C>> {
        let slots = self.need.slots;
        let open = self.shared.iter().enumerate().filter(|(_, shared)| shared.has_free_slot(slots));
        let (at, _) = open.max_by_key(|(_, shared)| shared.users)?;
        let Shared { held, users, admission } = self.shared.swap_remove(at);
        let (kept, given) = held.split();
        self.shared.push(Shared { held: kept, users: users + 1, admission });
        Some(given)
    }

    /// The handle for the first user of a container that nobody uses.
    pub fn lend(&mut self, held: Held<C>) -> Held<C> {
        if self.need.slots == 1 {
            return held;
        }
        let admission = if held.start == StartKind::Warm { Admission::Open } else { Admission::Closed };
        let (kept, given) = held.split();
        self.shared.push(Shared { held: kept, users: 1, admission });
        given
    }

    /// Marks a shared container as initialized and merges the extra handle `held`.
    pub fn open(&mut self, held: Held<C>) {
        if let Some(at) = self.shared.iter().position(|shared| shared.held.id == held.id) {
            let Shared { held: kept, users, admission } = self.shared.swap_remove(at);
            let admission = if admission == Admission::Closed { Admission::Open } else { admission };
            self.shared.push(Shared { held: kept.join(held), users, admission });
        }
    }

    /// Releases one user's handle. If `condemned`, the container must not be reused.
    pub fn leave(&mut self, held: Held<C>, condemned: bool) -> Released<C> {
        let at = self.shared.iter().position(|shared| shared.held.id == held.id);
        let Some(Shared { held: kept, users, mut admission }) = at.map(|at| self.shared.swap_remove(at)) else {
            return if condemned { Released::Condemned(held) } else { Released::Free(held) };
        };
        if condemned {
            admission = Admission::Condemned;
        }
        let held = kept.join(held);
        match (users - 1, admission) {
            (0, Admission::Condemned) => Released::Condemned(held),
            (0, Admission::Closed | Admission::Open) => Released::Free(held),
            (users, admission) => {
                self.shared.push(Shared { held, users, admission });
                Released::InUse
            }
        }
    }
}

impl<C, W> Action<C, W> {
    pub fn hand_to_first<E>(&mut self, id: ActionId, held: Held<C>, effects: &mut Effects<C, W, E>) {
        if let Some(first) = self.waiters.pop_front() {
            self.busy += 1;
            effects.push(Effect::HandOver { reply: first.reply, action: id, held });
        }
    }
}

impl<C> Shared<C> {
    fn has_free_slot(&self, slots: usize) -> bool {
        self.admission == Admission::Open && self.users < slots
    }
}

/// All actions, looked up by key on arrival and by id afterwards.
#[derive(Debug)]
pub(super) struct Actions<C, W> {
    by_key: HashMap<PoolKey, ActionId>,
    slots: Vec<(u32, Option<Action<C, W>>)>,
    free: Vec<u32>,
}

impl<C, W> Actions<C, W> {
    pub fn new() -> Self {
        Self { by_key: HashMap::new(), slots: Vec::new(), free: Vec::new() }
    }

    pub fn find(&self, key: &PoolKey) -> Option<ActionId> {
        self.by_key.get(key).copied()
    }

    pub fn find_or_insert(&mut self, need: Need) -> ActionId {
        if let Some(id) = self.find(&need.key) {
            return id;
        }
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push((0, None));
            (self.slots.len() - 1) as u32
        });
        let (generation, slot) = &mut self.slots[index as usize];
        let id = ActionId { index, generation: *generation };
        self.by_key.insert(need.key.clone(), id);
        *slot = Some(Action::new(need));
        id
    }

    /// # Panics
    /// If `id` is stale. Whatever holds an id (a lease, a start, a waiter, an idle container) also keeps its action
    /// from being removed, so that a stale one is an error of this module.
    pub fn get(&mut self, id: ActionId) -> &mut Action<C, W> {
        let (generation, slot) = &mut self.slots[id.index as usize];
        match slot {
            Some(action) if *generation == id.generation => action,
            _ => panic!("action {id:?} was removed while still referenced"),
        }
    }

    /// Removes the action if nothing of it is left, and returns what it was.
    pub fn remove_if_unused(&mut self, id: ActionId) -> Option<Arc<Need>> {
        let (generation, slot) = &mut self.slots[id.index as usize];
        if *generation != id.generation || !slot.as_ref().is_some_and(Action::owns_nothing) {
            return None;
        }
        let action = slot.take()?;
        *generation = generation.wrapping_add(1);
        self.free.push(id.index);
        self.by_key.remove(&action.need.key);
        Some(action.need)
    }

    pub fn iter(&self) -> impl Iterator<Item = (ActionId, &Action<C, W>)> {
        let indexed = (0..).zip(&self.slots);
        indexed.filter_map(|(index, (generation, slot))| {
            slot.as_ref().map(|action| (ActionId { index, generation: *generation }, action))
        })
    }
}

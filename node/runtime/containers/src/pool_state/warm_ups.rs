//! Containers that are being created or initialized for an action's minimum.
//!
//! No call asked for such a *warm-up*, so its memory counts as idle and can be evicted. A waiter of the same action can
//! *claim* a warm-up instead of starting another container, which protects it for as long as the waiter needs it.

use std::time::Instant;

use tokio_util::sync::CancellationToken;

use super::{
    ActionId, ContainerId, Effect, Effects, Held, Phase, PoolState, Share, action::Action, admission::Admission,
};
use crate::{PoolKey, StartKind, memory::Memory};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Creating,
    Initializing,
}

#[derive(Debug)]
struct WarmUp {
    id: ContainerId,
    stage: Stage,
    since: Instant,
    /// Stops the task that creates or initializes the container. The task still reports its outcome.
    cancel: CancellationToken,
}

/// The warm-ups of one action.
#[derive(Debug)]
pub(super) struct WarmUps {
    /// The memory of one container.
    bytes: u64,
    active: Vec<WarmUp>,
    /// How many of `active` have reserved slots. A claim is not tied to a container: the first to finish serves it.
    claimed: usize,
    /// Their memory is no longer committed, but stays occupied until their tasks have reported.
    evicted: Vec<WarmUp>,
}

/// A container to initialize. Report the outcome with [`PoolState::warmed_up`] or [`PoolState::warm_up_failed`].
#[derive(Debug)]
pub(crate) struct Initialization<C> {
    pub action: ActionId,
    pub held: Held<C>,
    /// Cancelled by eviction or shutdown.
    pub cancel: CancellationToken,
}

impl<C: Share, W, E> PoolState<C, W, E> {
    /// Turns an idle container of `key` that still needs its code into a warm-up, unless a call is waiting.
    pub(crate) fn begin_initialization(&mut self, key: &PoolKey) -> Option<Initialization<C>> {
        let id = self.actions.find(key)?;
        if self.node.phase != Phase::Open || self.node.is_memory_awaited() {
            return None;
        }
        self.apply(id, |action, node| {
            let at = action.idle.iter().position(|idle| idle.held.start != StartKind::Warm)?;
            let idle = action.idle.remove(at);
            node.memory.not_idle(idle.held.bytes);
            let cancel = action.warm_ups.add(idle.held.id, Stage::Initializing, idle.last_used, &mut node.memory);
            Some(Initialization { action: id, held: idle.held, cancel })
        })
    }

    /// Ends an [`Initialization`] that succeeded.
    pub(crate) fn warmed_up(&mut self, id: ActionId, held: Held<C>, now: Instant) -> Effects<C, W, E> {
        self.update(id, |action, node| action.warm_up_succeeded(Held { start: StartKind::Warm, ..held }, now, node))
    }

    /// Ends an [`Initialization`] that failed or was cancelled.
    pub(crate) fn warm_up_failed(&mut self, id: ActionId, held: Held<C>) -> Effects<C, W, E> {
        self.update(id, |action, node| {
            if action.warm_ups.take_evicted(held.id) {
                node.effects.push(Effect::Destroy { held, evicted: true });
            } else {
                action.warm_ups.failed(held.id, &mut node.memory);
                action.lose(Some(held), node);
            }
        })
    }
}

impl<C: Share, W> Action<C, W> {
    /// Ends the creation or initialization of a warm-up. An eviction that came first still applies.
    pub fn warm_up_succeeded<E>(&mut self, held: Held<C>, now: Instant, node: &mut Admission<C, W, E>) {
        if self.warm_ups.take_evicted(held.id) {
            node.effects.push(Effect::Destroy { held, evicted: true });
        } else {
            self.warm_ups.succeeded(held.id, &mut node.memory);
            self.offer(held, now, node);
        }
    }
}

impl WarmUps {
    pub fn new(bytes: u64) -> Self {
        Self { bytes, active: Vec::new(), claimed: 0, evicted: Vec::new() }
    }

    /// Adds an unclaimed warm-up, whose memory must be committed.
    pub fn add(&mut self, id: ContainerId, stage: Stage, since: Instant, memory: &mut Memory) -> CancellationToken {
        let cancel = CancellationToken::new();
        self.active.push(WarmUp { id, stage, since, cancel: cancel.clone() });
        memory.idle(self.bytes);
        cancel
    }

    /// Returns false if no warm-up is unclaimed.
    pub fn claim(&mut self, memory: &mut Memory) -> bool {
        if self.unclaimed() == 0 {
            return false;
        }
        self.claimed += 1;
        memory.not_idle(self.bytes);
        true
    }

    pub fn release_claim(&mut self, memory: &mut Memory) {
        self.claimed -= 1;
        memory.idle(self.bytes);
    }

    /// Evicts the unclaimed warm-up that has made the least progress. Returns false if there is none.
    pub fn evict(&mut self, memory: &mut Memory) -> bool {
        if self.unclaimed() == 0 {
            return false;
        }
        let creating = self.active.iter().rposition(|warm_up| warm_up.stage == Stage::Creating);
        let warm_up = self.active.remove(creating.unwrap_or(self.active.len() - 1));
        warm_up.cancel.cancel();
        self.evicted.push(warm_up);
        memory.not_idle(self.bytes);
        memory.uncommit(self.bytes);
        true
    }

    /// Stops the initializations, which can take as long as the action's timeout.
    pub fn cancel_initializations(&self) {
        for warm_up in self.active.iter().filter(|warm_up| warm_up.stage == Stage::Initializing) {
            warm_up.cancel.cancel();
        }
    }

    /// Removes the active warm-up `id`, whose container serves a claim if there is one.
    fn succeeded(&mut self, id: ContainerId, memory: &mut Memory) {
        self.remove(id, self.claimed > 0, memory);
    }

    /// Removes the active warm-up `id`. A claim is lost only if no other warm-up can serve it.
    pub fn failed(&mut self, id: ContainerId, memory: &mut Memory) {
        self.remove(id, self.unclaimed() == 0, memory);
    }

    fn remove(&mut self, id: ContainerId, ends_claim: bool, memory: &mut Memory) {
        self.active.retain(|warm_up| warm_up.id != id);
        if ends_claim {
            self.claimed -= 1;
        } else {
            memory.not_idle(self.bytes);
        }
    }

    /// Removes `id` if it was evicted, and returns whether it was.
    pub fn take_evicted(&mut self, id: ContainerId) -> bool {
        let at = self.evicted.iter().position(|warm_up| warm_up.id == id);
        at.map(|at| self.evicted.swap_remove(at)).is_some()
    }

    /// The token of `id`, if that is a warm-up whose task has not reported yet.
    pub fn token(&self, id: ContainerId) -> Option<&CancellationToken> {
        self.active.iter().chain(&self.evicted).find(|warm_up| warm_up.id == id).map(|warm_up| &warm_up.cancel)
    }

    /// When the oldest warm-up began; `None` if none can be evicted.
    pub fn evictable_since(&self) -> Option<Instant> {
        self.active.iter().map(|warm_up| warm_up.since).min().filter(|_| self.unclaimed() > 0)
    }

    pub fn count(&self, stage: Stage) -> usize {
        self.active.iter().filter(|warm_up| warm_up.stage == stage).count()
    }

    pub fn claimed(&self) -> usize {
        self.claimed
    }

    pub fn unclaimed(&self) -> usize {
        self.active.len() - self.claimed
    }

    /// Whether every task has reported.
    pub fn is_empty(&self) -> bool {
        self.active.is_empty() && self.evicted.is_empty()
    }
}

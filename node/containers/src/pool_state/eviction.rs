//! Frees memory by evicting idle containers and warm-ups, and grows pools to their minimum with memory that no call needs.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use super::{ActionId, ActionPool, Effect, Effects, Phase, PoolState, Share, action::Action};
use crate::PoolKey;

/// A container must have been idle for this long before it is evicted for another action's minimum. A minimum thus
/// never displaces containers that are in regular use.
const UNUSED_AFTER: Duration = Duration::from_secs(10);

/// Eviction ahead of need keeps this fraction of the memory free.
const RESERVE_DIVISOR: u64 = 64;

/// A container's position in the eviction order. The lowest is evicted first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// The action would fall below its minimum without the container.
    pub is_reserved: bool,
    /// `last_used`, moved into the future by what the container is worth.
    pub due: Instant,
    pub last_used: Instant,
}

/// The actions that may have idle containers, each with a lower bound of its containers' ranks.
///
/// The warm path only raises ranks, so it leaves the bounds alone. Eviction corrects a bound when it reaches it.
#[derive(Debug, Default)]
pub(super) struct EvictionOrder(BTreeSet<(Rank, ActionId)>);

impl EvictionOrder {
    /// Lowers the bound of `action` if one of its containers is below it.
    pub fn include<C, W>(&mut self, action: &mut Action<C, W>) {
        if let Some(rank) = action.lowest_rank()
            && action.rank.is_none_or(|bound| rank < bound)
        {
            self.remove(action.id(), action);
            self.0.insert((rank, action.id()));
            action.rank = Some(rank);
        }
    }

    pub fn remove<C, W>(&mut self, id: ActionId, action: &mut Action<C, W>) {
        if let Some(rank) = action.rank.take() {
            self.0.remove(&(rank, id));
        }
    }
}

impl<C: Share, W, E> PoolState<C, W, E> {
    /// Whether `bytes` fit, if necessary after evicting the lowest ranks that `may_evict` allows. Pauses containers first
    /// if that frees memory, and then returns false until they are paused. Does nothing if all idle containers together
    /// are too small.
    pub(super) fn make_room(&mut self, bytes: u64, may_evict: impl Fn(Rank) -> bool) -> bool {
        if self.node.memory.fits(bytes) {
            return true;
        }
        // Close the gate before reading the idle memory, so that no container becomes idle unnoticed.
        self.node.memory.gate().close();
        if !self.node.may_fit(bytes) {
            return false;
        }
        if self.node.can_shrink {
            self.pause_for(bytes);
            if self.node.pausing_bytes > 0 {
                return self.node.memory.fits(bytes);
            }
        }
        while !self.node.memory.fits(bytes) && self.evict(&may_evict) {}
        self.node.memory.fits(bytes)
    }

    /// Evicts the container with the lowest rank, if `may_evict` allows that. The gate must be closed.
    pub(super) fn evict(&mut self, may_evict: impl Fn(Rank) -> bool) -> bool {
        while let Some(&(bound, id)) = self.node.eviction.0.first() {
            let verdict = self.apply(id, |action, node| {
                node.eviction.remove(id, action);
                // If the bound was out of date, `apply` enters the action again at its true rank.
                let is_allowed = (action.lowest_rank() == Some(bound)).then(|| may_evict(bound))?;
                // A warm-up goes before the action's other containers, which are ready for calls.
                if is_allowed
                    && !action.warm_ups.evict(&mut node.memory)
                    && let Some(held) = action.take_least_recently_used()
                {
                    node.memory.not_idle(held.bytes);
                    node.memory.uncommit(held.bytes);
                    node.effects.push(Effect::Destroy { held, evicted: true });
                }
                Some(is_allowed)
            });
            self.forget_if_unused(id);
            if let Some(has_evicted) = verdict {
                return has_evicted;
            }
        }
        false
    }

    /// After a start has filled a node with shrunk containers, evicts a few more. Pausing the new container then frees
    /// enough for the next start, which need not wait for a destruction.
    pub(super) fn evict_ahead(&mut self) {
        let reserve = self.node.memory.limit() / RESERVE_DIVISOR;
        if !self.node.can_shrink || self.node.pausing_bytes > 0 || self.node.memory.fits(reserve) {
            return;
        }
        self.node.memory.gate().close();
        // Waiters need their actions' containers more.
        if self.node.buffer.len() == 1 && self.least_recently_used().is_none() {
            while !self.node.memory.fits(reserve) && self.evict(|rank| !rank.is_reserved) {}
        }
    }

    /// Exempts `minimum` containers of `pool` from the idle timeout, and puts them last in the eviction order.
    pub(crate) fn set_minimum(&mut self, pool: &Arc<ActionPool<C, W>>, minimum: usize) -> Effects<C, W, E> {
        if self.node.phase == Phase::Closed {
            return Vec::new();
        }
        let id = self.actions.register(pool);
        self.update(id, |action, _| action.minimum = minimum)
    }

    /// Starts containers that `key` lacks for its minimum, unless a call is waiting for memory or for a start. Half of
    /// the concurrent creations are left to calls.
    pub(crate) fn grow(&mut self, key: &PoolKey, now: Instant) -> Effects<C, W, E> {
        let Some(id) = self.actions.find(key) else { return Vec::new() };
        let bytes = self.actions.pool(id).need.memory.bytes();
        let is_unused = |rank: Rank| !rank.is_reserved && now.duration_since(rank.last_used) >= UNUSED_AFTER;
        while self.node.is_uncontended()
            && self.node.creating.len() < self.node.limits.creations.div_ceil(2)
            && self.apply(id, |action, _| action.planned() < action.minimum && !action.is_obsolete)
            && self.make_room(bytes, is_unused)
            && self.node.memory.has_room(bytes)
        {
            self.node.memory.commit(bytes);
            self.apply(id, |action, node| node.begin_warm_up(action, now));
        }
        self.take_effects()
    }
}

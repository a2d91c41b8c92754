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

/// A container's position in the eviction order. The lowest is evicted first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// The action would fall below its minimum without the container.
    pub is_reserved: bool,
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
    /// Whether `bytes` fit, if necessary after evicting the lowest ranks that `may_evict` allows. Evicts nothing if all
    /// idle containers together are too small.
    pub(super) fn make_room(&mut self, bytes: u64, may_evict: impl Fn(Rank) -> bool) -> bool {
        if self.node.memory.fits(bytes) {
            return true;
        }
        // Close the gate before reading the idle memory, so that no container becomes idle unnoticed.
        self.node.memory.gate().close();
        if !self.node.memory.fits_by_evicting(bytes) {
            return false;
        }
        while !self.node.memory.fits(bytes) {
            let Some(&(bound, id)) = self.node.eviction.0.first().filter(|(bound, _)| may_evict(*bound)) else {
                return false;
            };
            self.apply(id, |action, node| {
                node.eviction.remove(id, action);
                // If the bound was out of date, `apply` enters the action again at its true rank.
                // A warm-up goes before the action's other containers, which are ready for calls.
                if action.lowest_rank() == Some(bound)
                    && !action.warm_ups.evict(&mut node.memory)
                    && let Some(held) = action.take_least_recently_used()
                {
                    node.memory.not_idle(held.bytes);
                    node.memory.uncommit(held.bytes);
                    node.effects.push(Effect::Destroy { held, evicted: true });
                }
            });
            self.forget_if_unused(id);
        }
        true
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
            && self.apply(id, |action, _| action.planned() < action.minimum)
            && self.make_room(bytes, is_unused)
            && self.node.memory.has_room(bytes)
        {
            self.node.memory.commit(bytes);
            self.apply(id, |action, node| node.begin_warm_up(action, now));
        }
        self.take_effects()
    }
}

//! Frees memory by evicting idle containers and warm-ups, and grows pools to their minimum with memory that no call needs.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use super::{ActionId, ActionPool, Effects, Phase, PoolState, Share, action::Action};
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
    /// Evicts the container with the lowest rank, if `may_evict` allows that. The gate must be closed.
    pub(super) fn evict(&mut self, may_evict: impl Fn(Rank) -> bool) -> bool {
        let mut spared = BTreeSet::new();
        while let Some(&(bound, id)) = self.node.eviction.0.iter().find(|(_, id)| !spared.contains(id)) {
            let verdict = self.apply(id, |action, node| {
                if node.spares_servers && action.existing() <= 1 && node.now.is_some_and(|now| action.has_traffic(now))
                {
                    spared.insert(id);
                    return None;
                }
                node.eviction.remove(id, action);
                // If the bound was out of date, `apply` enters the action again at its true rank.
                let is_allowed = (action.lowest_rank() == Some(bound)).then(|| may_evict(bound))?;
                // A warm-up goes before the action's other containers, which are ready for calls.
                if is_allowed
                    && !action.warm_ups.evict(&mut node.memory)
                    && let Some(held) = action.take_least_recently_used()
                {
                    node.evict(held);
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

    /// Evicts one paused container from each of the `count` lowest ranked actions that have one beyond their minimum.
    /// Returns how many it has evicted. Visits every action.
    pub(super) fn evict_lowest_paused(&mut self, count: usize) -> usize {
        let mut candidates = Vec::new();
        for (id, pool) in self.actions.iter() {
            let action = pool.lock();
            if !action.paused.is_empty() && action.has_surplus() {
                candidates.push((action.lowest_rank(), id));
            }
        }
        candidates.sort_unstable();
        candidates.truncate(count);
        for &(_, id) in &candidates {
            self.apply(id, |action, node| {
                if let Some((idle, _)) = action.paused.pop_front() {
                    node.evict(idle.held);
                }
            });
            self.forget_if_unused(id);
        }
        candidates.len()
    }

    /// After a start has filled a node with shrunk containers, evicts a few more. Pausing the new container then frees
    /// enough for the next start, which need not wait for a destruction.
    pub(super) fn evict_ahead(&mut self) {
        let reserve = self.node.memory.limit() / RESERVE_DIVISOR;
        if !self.node.can_shrink || self.node.memory.fits(reserve) || self.node.expects_memory() || self.has_garbage() {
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
            && self.make_room(bytes, 0, is_unused)
            && self.node.memory.has_room(bytes)
        {
            self.node.memory.commit(bytes);
            self.apply(id, |action, node| node.begin_warm_up(action, now));
        }
        self.take_effects()
    }
}

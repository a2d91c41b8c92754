//! Chooses the idle containers to pause and to evict.
//!
//! A paused container is charged its lowered limit. Resuming it is admitted like a start: the difference is committed
//! first, and occupied before its limit is restored.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    Admission, Resources,
    reclaim::{Purpose, take_least_recently_used},
};
use crate::{
    held::{Idle, Share},
    queue::{Container, Effect, Pool, PoolHandle, Rank},
};

/// A container that was used this recently is not paused while another has been unused for [`STALE`]. Otherwise busy
/// actions would pause each other for every call, on a node that is full of forgotten ones.
const HOT: Duration = Duration::from_millis(100);
/// OpenWhisk would have removed a container after this long, so nobody expects it to be warm.
const STALE: Duration = Duration::from_secs(600);
/// Eviction ahead of need keeps this fraction of the memory free, which is about what a paused container is charged.
const RESERVE_DIVISOR: u64 = 64;
/// A minimum evicts only containers that have been idle for this long, so that it never displaces those in regular use.
const UNUSED_AFTER: Duration = Duration::from_secs(10);

/// The pools that may have a candidate, each with a lower bound of its candidates' keys.
///
/// The warm path only raises keys, so it leaves the bounds alone. A bound is corrected when it reaches the front.
#[derive(Debug)]
pub(super) struct LazyOrder<K>(BTreeSet<(K, PoolHandle)>);

impl<K: Ord + Copy> LazyOrder<K> {
    pub fn new() -> Self {
        Self(BTreeSet::new())
    }

    fn lower(&mut self, pool: PoolHandle, bound: &mut Option<K>, lowest: Option<K>) {
        if let Some(lowest) = lowest.filter(|lowest| bound.is_none_or(|bound| *lowest < bound)) {
            self.remove(pool, bound);
            self.0.insert((lowest, pool));
            *bound = Some(lowest);
        }
    }

    pub fn remove(&mut self, pool: PoolHandle, bound: &mut Option<K>) {
        if let Some(bound) = bound.take() {
            self.0.remove(&(bound, pool));
        }
    }
}

/// A container that could be evicted.
#[derive(Debug)]
pub(super) struct Victim {
    pool: PoolHandle,
    pub rank: Rank,
    /// The memory that an eviction frees. It is less than `running_bytes` if the container has been shrunk.
    pub charged_bytes: u64,
    /// The memory that the container needs to run.
    pub running_bytes: u64,
    /// The time that it would take to start a replacement.
    pub restart_duration: Duration,
    /// The usual time between the calls of its pool, if it has had several.
    pub mean_gap: Option<Duration>,
    /// The container's pool has no other one.
    pub is_last: bool,
}

impl<C: Share, W, E> Admission<C, W, E> {
    /// Returns the lowest ranked containers that together are charged `deficit`, among those that `may_evict` allows.
    /// Returns `None` if they are too few.
    /// The memory gate must be closed, so that the warm path cannot change the set of idle containers.
    pub(super) fn victims(
        &mut self,
        deficit: u64,
        purpose: Purpose,
        may_evict: impl Fn(&Victim) -> bool,
    ) -> Option<Vec<Victim>> {
        let (mut victims, mut freed) = (Vec::new(), 0);
        // The containers of the visited pools, by their rank and the order of their discovery.
        let (mut candidates, mut discovered) = (BTreeMap::new(), 0..);
        let mut visited = Bound::Unbounded;
        while freed < deficit {
            let next_pool = self.node.eviction_order.0.range((visited, Bound::Unbounded)).next().copied();
            let is_lowest = |rank: Rank| next_pool.is_none_or(|(bound, _)| rank <= bound);
            if let Some(lowest) =
                candidates.first_entry().filter(|entry| matches!(entry.key(), (rank, _) if is_lowest(*rank)))
            {
                let victim: Victim = lowest.remove();
                freed += victim.charged_bytes;
                victims.push(victim);
                continue;
            }
            let (bound, handle) = next_pool?;
            visited = Bound::Excluded((bound, handle));
            let found = self.with_pool(handle, |node, pool| {
                // If the bound is out of date, `with_pool` enters the pool again at its true rank, which comes later.
                node.eviction_order.remove(handle, &mut pool.eviction_bound);
                if pool.lowest_rank() <= Some(bound) { node.victims_of(pool, purpose) } else { Vec::new() }
            });
            candidates.extend(found.into_iter().filter(&may_evict).map(|it| ((it.rank, discovered.next()), it)));
        }
        Some(victims)
    }

    pub(super) fn evict(&mut self, victim: &Victim) {
        self.with_pool(victim.pool, |node, pool| {
            // A warm-up goes before the pool's other containers, which are ready for calls.
            if !node.evict_warm_up(pool)
                && let Some(held) = take_least_recently_used(pool)
            {
                pool.keep_request();
                node.destroy_unused(held, true);
            }
        });
    }

    /// Evicts the container with the lowest rank, if `may_evict` allows that.
    /// The memory gate must be closed, so that the warm path cannot change the set of idle containers.
    fn evict_lowest(&mut self, purpose: Purpose, may_evict: impl Fn(&Victim) -> bool) -> bool {
        let lowest = self.victims(1, purpose, |_| true).and_then(|mut victims| victims.pop());
        lowest.filter(may_evict).map(|victim| self.evict(&victim)).is_some()
    }

    /// Evicts one paused container from each of the `count` lowest ranked pools that have one beyond their minimum.
    /// Returns how many it has evicted. Visits every pool.
    pub(super) fn evict_lowest_paused(&mut self, count: usize) -> usize {
        let oldest_paused =
            |pool: &Pool<C, W>| pool.containers.iter().position(|it| matches!(it, Container::Paused { .. }));
        let pools = self.pools.values().map(|pool| pool.lock());
        let pools = pools.filter(|pool| pool.has_surplus() && oldest_paused(pool).is_some());
        let mut candidates: Vec<(Option<Rank>, PoolHandle)> =
            pools.map(|pool| (pool.lowest_rank(), pool.handle)).collect();
        candidates.sort_unstable();
        candidates.truncate(count);
        for &(_, handle) in &candidates {
            self.with_pool(handle, |node, pool| {
                if let Some(at) = oldest_paused(pool) {
                    node.destroy_unused(pool.containers.remove(at).into_idle().held, true);
                }
            });
        }
        candidates.len()
    }

    /// After a start has filled a node with shrunk containers, evicts a few more. Pausing the new container then frees
    /// enough for the next start, which need not wait for a destruction.
    pub(super) fn evict_ahead(&mut self, purpose: Purpose) {
        let node = &self.node;
        let reserve = node.memory.limit() / RESERVE_DIVISOR;
        let has_garbage = self.next_obsolete().is_some() || node.cells.ready_bytes() > 0;
        if !node.can_shrink || node.memory.fits(reserve) || node.expects_memory() || has_garbage {
            return;
        }
        node.memory.gate().close();
        // Other requests need their pools' containers more.
        if self.requests.len() == 1 && self.next_to_pause().is_none() {
            let now = self.node.now;
            let is_spare = |victim: &Victim| !victim.rank.is_reserved && !victim.is_in_steady_use(now);
            while !self.node.memory.fits(reserve) && self.evict_lowest(purpose, is_spare) {}
        }
    }

    /// Pauses the least recently used containers until `bytes` are expected to fit.
    /// The memory gate must be closed, so that the warm path cannot change the set of idle containers.
    pub(super) fn pause_for(&mut self, bytes: u64, purpose: Purpose) {
        while !self.node.memory.fits(bytes.saturating_sub(self.node.pausing_bytes))
            && let Some((last_used, handle)) = self.next_to_pause()
        {
            let now = self.node.now;
            let is_stale = |Victim { rank, .. }: &Victim| !rank.is_reserved && rank.last_used + STALE <= now;
            if now >= last_used + HOT || !self.evict_lowest(purpose, is_stale) {
                self.with_pool(handle, Resources::pause_least_recently_used);
            }
        }
    }

    /// Pauses the least recently used container, unless it was used after `cutoff`. Returns whether any pause is in progress.
    pub(crate) fn pause_idle(&mut self, cutoff: Instant) -> bool {
        self.node.memory.gate().close();
        if self.node.counters.limits.pause_grace.is_some()
            && let Some((_, handle)) = self.next_to_pause().filter(|(last_used, _)| *last_used <= cutoff)
        {
            self.with_pool(handle, Resources::pause_least_recently_used);
        }
        let is_pausing = self.node.pausing_bytes > 0;
        self.finish();
        is_pausing
    }

    /// The pool with the least recently used container that can be paused.
    fn next_to_pause(&mut self) -> Option<(Instant, PoolHandle)> {
        loop {
            let &(bound, handle) = self.node.pause_order.0.first()?;
            let lowest = self.with_pool(handle, |node, pool| {
                node.pause_order.remove(handle, &mut pool.pause_bound);
                pool.next_to_pause()
            });
            if lowest == Some(bound) {
                return Some((bound, handle));
            }
        }
    }
}

impl<C: Share, W, E> Resources<C, W, E> {
    /// Enters the pool's unused containers into both orders.
    pub(super) fn rank(&mut self, pool: &mut Pool<C, W>) {
        let (rank, last_used) = (pool.lowest_rank(), pool.next_to_pause());
        self.eviction_order.lower(pool.handle, &mut pool.eviction_bound, rank);
        self.pause_order.lower(pool.handle, &mut pool.pause_bound, last_used);
    }

    /// The containers of `pool` that `purpose` may evict, in the order in which they would go.
    fn victims_of(&self, pool: &Pool<C, W>, purpose: Purpose) -> Vec<Victim> {
        let mut evictable: Vec<(Instant, u64)> = pool.evictable().collect();
        evictable.sort_unstable();
        let victims = evictable.into_iter().enumerate().map(|(gone, (last_used, charge))| {
            let existing = pool.containers.existing().saturating_sub(gone);
            let (rank, is_last) = (pool.rank_among(existing, last_used), existing <= 1);
            let restart = pool.history.restart(is_last);
            Victim {
                pool: pool.handle,
                rank,
                charged_bytes: charge,
                running_bytes: pool.bytes(),
                restart_duration: restart,
                mean_gap: pool.history.mean_gap,
                is_last,
            }
        });
        let is_allowed = |victim: &Victim| match purpose {
            Purpose::Call => true,
            Purpose::Command => !victim.is_last || !pool.has_traffic(self.now),
            Purpose::Minimum => !victim.rank.is_reserved && victim.rank.last_used + UNUSED_AFTER <= self.now,
        };
        victims.take_while(is_allowed).collect()
    }

    fn pause_least_recently_used(&mut self, pool: &mut Pool<C, W>) {
        let oldest = pool.next_to_pause();
        let is_oldest =
            |it: &Container<C>| it.idle().is_some_and(|idle| idle.has_code() && Some(idle.last_used) == oldest);
        if let Some(at) = pool.containers.iter().position(is_oldest) {
            let idle = pool.containers.remove(at).into_idle();
            self.pause(pool, idle);
        }
    }

    pub(super) fn pause(&mut self, pool: &mut Pool<C, W>, idle: Idle<C>) {
        self.memory.not_idle(idle.held.bytes);
        self.pausing_bytes += idle.held.bytes;
        pool.keep_request();
        pool.containers.insert(Container::Pausing { is_claimed: false });
        self.effects.push(Effect::Pause { pool: pool.handle, spec: Arc::clone(&pool.spec), idle });
    }
}

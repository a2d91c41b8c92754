//! Frees memory by pausing idle containers, whose limits the backend then lowers to what they use.
//!
//! A paused container is charged its lowered limit, which [`Effect::Pause`] reports in the container's `bytes`. Resuming
//! it is admitted like a start: the difference is committed first, and occupied before [`Effect::Resume`] restores the limit.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use super::{ActionId, Effect, Effects, Idle, PoolState, Share, action::Action, admission::Admission};
use crate::StartKind;

/// A container that was used this recently is not paused while another has been unused for [`STALE`]. Otherwise busy
/// actions would pause each other for every call, on a node that is full of forgotten ones.
const HOT: Duration = Duration::from_millis(100);
const STALE: Duration = Duration::from_secs(600);

/// The actions that may have containers to pause, each with a lower bound of when those were last used.
///
/// As in [`EvictionOrder`](super::eviction::EvictionOrder), the warm path leaves the bounds alone.
#[derive(Debug, Default)]
pub(super) struct PauseOrder(BTreeSet<(Instant, ActionId)>);

impl PauseOrder {
    pub fn include<C, W>(&mut self, action: &mut Action<C, W>) {
        if let Some(last_used) = action.next_to_pause().map(|at| action.idle[at].last_used)
            && action.pause_rank.is_none_or(|bound| last_used < bound)
        {
            self.remove(action.id(), action);
            self.0.insert((last_used, action.id()));
            action.pause_rank = Some(last_used);
        }
    }

    pub fn remove<C, W>(&mut self, id: ActionId, action: &mut Action<C, W>) {
        if let Some(bound) = action.pause_rank.take() {
            self.0.remove(&(bound, id));
        }
    }
}

impl<C: Share, W, E> PoolState<C, W, E> {
    /// Says that pausing can lower a container's charge. Has no effect if pausing is disabled.
    #[doc(hidden)]
    pub fn enable_shrinking(&mut self) {
        self.node.can_shrink = self.node.limits.pause_grace.is_some();
    }

    /// Pauses the least recently used containers until `bytes` are expected to fit. The gate must be closed.
    pub(super) fn pause_for(&mut self, bytes: u64) {
        while !self.node.memory.fits(bytes.saturating_sub(self.node.pausing_bytes))
            && let Some((last_used, id)) = self.least_recently_used()
        {
            let age = |since| self.node.now.map_or(Duration::ZERO, |now| now.saturating_duration_since(since));
            let stale_since = self.node.now.and_then(|now| now.checked_sub(STALE)).filter(|_| age(last_used) < HOT);
            if !stale_since.is_some_and(|since| self.evict(|rank| !rank.is_reserved && rank.last_used <= since)) {
                self.apply(id, |action, node| action.next_to_pause().map(|at| action.pause(at, node)));
            }
        }
    }

    /// Pauses the least recently used container, unless it was used after `cutoff`. Returns whether any pause is in
    /// progress.
    pub(crate) fn pause_idle(&mut self, cutoff: Instant) -> (bool, Effects<C, W, E>) {
        self.node.memory.gate().close();
        if self.node.limits.pause_grace.is_some()
            && let Some((last_used, id)) = self.least_recently_used()
            && last_used <= cutoff
        {
            self.apply(id, |action, node| action.next_to_pause().map(|at| action.pause(at, node)));
        }
        (self.node.pausing_bytes > 0, self.finish())
    }

    /// The action with the least recently used container that can be paused.
    pub(super) fn least_recently_used(&mut self) -> Option<(Instant, ActionId)> {
        loop {
            let &(bound, id) = self.node.pause_order.0.first()?;
            let is_exact = self.apply(id, |action, node| {
                node.pause_order.remove(id, action);
                action.next_to_pause().is_some_and(|at| action.idle[at].last_used == bound)
            });
            if is_exact {
                return Some((bound, id));
            }
        }
    }

    /// Admits the first unadmitted waiter of `id` to a container that was shrunk. Returns whether its memory fits, or
    /// `None` if there is no such container.
    pub(super) fn admit_to_shrunk(&mut self, id: ActionId) -> Option<bool> {
        // It counts as resuming meanwhile, so that it is not evicted to make room for itself.
        let (growth, idle, since) = self.apply(id, |action, node| {
            let (idle, since) = action.paused.pop_back()?;
            node.memory.not_idle(idle.held.bytes);
            action.resuming += 1;
            Some((action.bytes() - idle.held.bytes, idle, since))
        })?;
        let fits = self.make_room(growth, idle.held.bytes, |_| true);
        self.apply(id, |action, node| {
            if fits {
                node.memory.commit(growth);
                node.resumes.push_back((id, idle));
                action.admitted += 1;
            } else {
                node.memory.idle(idle.held.bytes);
                action.paused.push_back((idle, since));
                action.resuming -= 1;
            }
        });
        Some(fits)
    }

    /// Begins the admitted resumes whose memory has been vacated.
    pub(super) fn begin_resumes(&mut self) {
        while let Some((action, mut idle)) = self.node.resumes.pop_front() {
            let need = Arc::clone(&self.actions.pool(action).need);
            let growth = need.memory.bytes() - idle.held.bytes;
            if !self.node.memory.has_room(growth) {
                return self.node.resumes.push_front((action, idle));
            }
            self.node.memory.occupy(growth);
            idle.held.bytes += growth;
            self.node.effects.push(Effect::Resume { action, need, idle });
        }
    }
}

impl<C, W> Action<C, W> {
    /// The position in `idle` of the least recently used container that has its code.
    fn next_to_pause(&self) -> Option<usize> {
        if self.is_always_on {
            return None;
        }
        let initialized = self.idle.iter().enumerate().filter(|(_, idle)| idle.held.start == StartKind::Warm);
        initialized.min_by_key(|(_, idle)| idle.last_used).map(|(at, _)| at)
    }

    /// Pauses the container at this position in `idle`.
    pub fn pause<E>(&mut self, at: usize, node: &mut Admission<C, W, E>) {
        let idle: Idle<C> = self.idle.remove(at);
        node.memory.not_idle(idle.held.bytes);
        node.pausing_bytes += idle.held.bytes;
        self.pausing += 1;
        node.effects.push(Effect::Pause { action: self.id(), need: Arc::clone(&self.need), idle });
    }
}

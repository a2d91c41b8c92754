//! One action's pool behind its own lock, and the warm path, which takes no other lock.
//!
//! The warm path is open while the action has no waiters, the policy has nothing to decide about it, and the node's
//! [`Gate`](crate::memory::Gate) is open. Otherwise a container that is taken or returned concerns admission, and goes
//! through [`PoolState`](super::PoolState).

use std::{
    ops::{Deref, DerefMut},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};
use protocol::peer::gossip::NodeLoad;
use tokio_util::sync::CancellationToken;

use super::{
    ActionId, ContainerId, Counters, Held, Idle, Limits, Observation, Share, WaitCause,
    action::{Action, Released, Sharing},
    counters::Usage,
};
use crate::{Need, StartKind};

/// A worker prefers its own container to one that was used up to this much later. Older ones are left to be paused.
const AFFINITY: Duration = Duration::from_millis(10);

/// The containers and waiters of one action and invoking namespace. Its actor shares it with leases and admission.
#[derive(Debug)]
pub(crate) struct ActionPool<C, W> {
    pub need: Arc<Need>,
    /// [`PoolKey::hash32`](crate::PoolKey::hash32) of its key.
    hash: u32,
    counters: Arc<Counters>,
    action: Mutex<Action<C, W>>,
}

impl<C: Share, W> ActionPool<C, W> {
    /// Leases a free slot of a shared container, or else a recently used idle container.
    pub fn take_warm(&self) -> Option<(ActionId, Held<C>)> {
        let mut action = self.lock();
        if !self.may_skip_admission(&action) || !self.counters.gate.is_open() {
            return None;
        }
        if let Some(held) = action.take_shared_slot() {
            action.busy += 1;
            return Some((action.id(), held));
        }
        let at = preferred(&action.idle, C::is_local)?;
        if action.may_call && !self.counters.has_room_for_parent(action.bytes()) {
            return None;
        }
        if !self.counters.gate.try_take(action.bytes()) {
            return None;
        }
        let held = action.idle.remove(at).held;
        action.busy += 1;
        Some((action.id(), action.lend(held)))
    }

    /// Ends the lease of an initialized container. Returns `held` if admission has to handle it instead.
    #[must_use]
    pub fn put_warm(&self, held: Held<C>, observation: Option<Observation>, now: Instant) -> Option<Held<C>> {
        let mut action = self.lock();
        observation.inspect(|observation| action.history.observe(*observation, now));
        let shared = action.shared.iter().find(|shared| shared.held.id == held.id);
        let gate = &self.counters.gate;
        let is_local = self.may_skip_admission(&action)
            && !action.is_obsolete
            && match shared.map(|shared| (shared.sharing, shared.users)) {
                None | Some((Sharing::Open, 1)) => action.is_ranked_before(now) && gate.try_put(held.bytes),
                Some((Sharing::Open, _)) => gate.is_open(),
                Some((Sharing::Closed | Sharing::Condemned, _)) => false,
            };
        if !is_local {
            return Some(held);
        }
        action.busy -= 1;
        if let Released::Free(held) = action.leave(held, false) {
            action.idle.push(Idle { held, last_used: now });
        }
        None
    }

    fn may_skip_admission(&self, action: &Action<C, W>) -> bool {
        action.waiters.is_empty()
            && !action.needs_admission()
            && action.fits_window(self.counters.backfill_window(), Duration::MAX)
    }
}

/// The position in `idle`, which ends with the most recently used, of the container to take.
fn preferred<C>(idle: &[Idle<C>], is_local: impl Fn(&C) -> bool) -> Option<usize> {
    let newest = idle.last()?.last_used;
    let mut recent = idle.iter().enumerate().rev().take_while(|(_, idle)| idle.last_used + AFFINITY >= newest);
    Some(recent.find(|(_, idle)| is_local(&idle.held.container)).map_or(idle.len() - 1, |(at, _)| at))
}

impl<C, W> ActionPool<C, W> {
    pub fn new(need: Need, counters: &Arc<Counters>) -> Arc<Self> {
        let (hash, need) = (need.key.hash32(), Arc::new(need));
        let action = Mutex::new(Action::new(Arc::clone(&need), counters.cores()));
        Arc::new(Self { need, hash, counters: Arc::clone(counters), action })
    }

    /// The hash that announces the action as idle, if it has a free slot. Paused containers count, because resuming is
    /// far cheaper than starting, unless running containers hold the memory for that.
    pub fn idle_hash(&self) -> Option<u32> {
        let action = self.lock();
        let can_resume = !action.paused.is_empty() && self.counters.available_bytes() >= action.bytes();
        let is_held = action.wait_cause().is_some_and(|cause| cause != WaitCause::Memory);
        (!is_held && (can_resume || action.idle.len() + action.with_free_slot() > 0)).then_some(self.hash)
    }

    /// The node's load for placing a call of this action. Memory that the action may not use does not count as free.
    pub fn load(&self) -> NodeLoad {
        let load = NodeLoad { idle: Vec::from_iter(self.idle_hash()), ..self.counters.load() };
        let action = self.lock();
        let is_full = action.max_containers.is_some_and(|cap| action.used() + action.promised() >= cap)
            || action.wait_cause().is_some_and(|cause| !matches!(cause, WaitCause::Memory | WaitCause::Cpu));
        if is_full { NodeLoad { memory_free_mb: 0, memory_reclaimable_mb: 0, ..load } } else { load }
    }

    /// The action's containers, including starting ones.
    pub fn containers(&self) -> usize {
        self.lock().planned()
    }

    /// The action's containers, except idle ones that still need their code.
    pub fn warm_containers(&self) -> usize {
        let action = self.lock();
        action.existing() - action.idle.iter().filter(|idle| idle.held.start != StartKind::Warm).count()
    }

    /// Whether an idle container still needs its code.
    pub fn has_uninitialized(&self) -> bool {
        self.lock().idle.iter().any(|idle| idle.held.start != StartKind::Warm)
    }

    /// The token that cancels the creation of `id`, if that container is for the action's minimum.
    pub fn warm_up_token(&self, id: ContainerId) -> Option<CancellationToken> {
        self.lock().warm_ups.token(id).cloned()
    }

    /// What the waiters that are not admitted wait for.
    pub fn wait_cause(&self) -> Option<WaitCause> {
        self.lock().wait_cause()
    }

    /// Whether each of its calls needs a free core.
    pub fn needs_cpu_permit(&self) -> bool {
        self.lock().cpu.needs_permit()
    }

    /// Whether admission knows this pool. If not, it is empty and only its actor can change that.
    pub fn is_registered(&self) -> bool {
        self.lock().id.is_some()
    }

    /// When a container may have to be paused or removed; `None`: not before the next request.
    pub fn next_tick(&self, limits: &Limits, now: Instant) -> Option<Instant> {
        self.lock().next_expiry(limits, now)
    }

    pub(super) fn lock(&self) -> Locked<'_, C, W> {
        let action = self.action.lock();
        Locked { before: action.usage(), action, counters: &self.counters }
    }
}

/// The lock of a pool. Releasing it updates the node's [`Counters`], so no event can forget to.
pub(super) struct Locked<'a, C, W> {
    action: MutexGuard<'a, Action<C, W>>,
    before: Usage,
    counters: &'a Counters,
}

impl<C, W> Drop for Locked<'_, C, W> {
    fn drop(&mut self) {
        self.counters.replace(self.before, self.action.usage());
        if !self.action.is_active && self.action.is_in_use() {
            self.action.is_active = true;
            self.counters.activate(self.action.id());
        }
    }
}

impl<C, W> Deref for Locked<'_, C, W> {
    type Target = Action<C, W>;

    fn deref(&self) -> &Action<C, W> {
        &self.action
    }
}

impl<C, W> DerefMut for Locked<'_, C, W> {
    fn deref_mut(&mut self) -> &mut Action<C, W> {
        &mut self.action
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_takes_its_own_container_only_if_that_is_recent() {
        let start = Instant::now();
        let idle = [("a", 0), ("b", 90), ("b", 95), ("c", 100)].map(|(container, ms)| Idle {
            held: Held { id: ContainerId(ms), bytes: 1, start: StartKind::Warm, container },
            last_used: start + Duration::from_millis(ms),
        });
        let taken = ["a", "b", "c", "d"].map(|worker| preferred(&idle, |last| *last == worker));
        assert_eq!(taken, [3, 2, 3, 3].map(Some));
        assert_eq!(preferred(&idle[..0], |_| true), None);
    }
}

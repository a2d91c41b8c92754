//! Keeps activations that call other actions from taking all memory, and then waiting for calls that get none.
//!
//! The parents at each depth leave about as much memory as they take to the depths below, up to a bound.

use std::time::{Duration, Instant};

use protocol::EntityName;

use super::{Candidate, PoolSummary, Survey, WaitCause};
use crate::{
    need::{AdmissionTerms, WorkClass},
    pool_state::action::Action,
};

const DEPTHS: usize = AdmissionTerms::MAX_DEPTH as usize + 1;
/// A child is assumed to need as much memory as its parent, and at least the default of an action.
const MIN_CHILD_BYTES: u64 = 256 << 20;
/// After this long without a new parent, one waiting action may use the reserve. It may be a child that the node has not
/// recognized, because its request came through a proxy.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
const DEADLOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// The containers of one action that may call others.
#[derive(Debug, Default)]
pub(super) struct ParentMemory {
    bytes_by_depth: [u64; DEPTHS],
    /// The containers that have called an action and use no CPU.
    waiting: usize,
    has_recent_start: bool,
}

impl ParentMemory {
    pub fn of<C, W>(action: &Action<C, W>, now: Instant) -> Self {
        let mut parents = Self::default();
        if !action.may_call {
            return parents;
        }
        let promised = action.waiters.iter().take(action.promised()).map(|waiter| waiter.depth);
        for depth in action.leased.iter().map(|leased| leased.depth).chain(promised) {
            parents.bytes_by_depth[usize::from(depth)] += action.bytes();
        }
        parents.waiting = action.leased.iter().filter(|leased| leased.has_called && leased.cpu.is_asleep()).count();
        parents.has_recent_start =
            action.admitted > 0 || action.leased.iter().any(|leased| leased.age(now) < STALL_TIMEOUT);
        parents
    }
}

impl Survey {
    pub(super) fn leaves_room_for_children(&self, Candidate { pool, depth, waited }: &Candidate) -> bool {
        let at_or_below = self.parent_bytes_from(*depth);
        let is_stalled = *waited >= STALL_TIMEOUT && !self.pools.iter().any(|pool| pool.parents.has_recent_start);
        if at_or_below == 0 || is_stalled && pool.containers == 0 {
            return true;
        }
        let child = pool.bytes().max(MIN_CHILD_BYTES);
        let reserve = (at_or_below + pool.bytes()).clamp(child, (2 * child).max(self.memory_limit / 4));
        self.open_ended_bytes() + self.parent_bytes_from(0) + pool.bytes() + reserve <= self.memory_limit
    }

    /// Whether `bytes` fit only after a parent has ended. Children must overtake such a waiter.
    pub fn waits_for_parents(&self, bytes: u64) -> bool {
        self.open_ended_bytes() + self.parent_bytes_from(0) + bytes > self.memory_limit
    }

    /// Whether `child`, which waits for `cause`, can start only after a waiting parent has ended.
    pub fn is_deadlocked(&self, child: &Candidate, cause: WaitCause) -> bool {
        if child.depth == 0 || child.waited < DEADLOCK_TIMEOUT {
            return false;
        }
        if cause == WaitCause::Instances {
            return self.sharing_cap_with(&child.pool).all(|pool| pool.parents.waiting == pool.containers);
        }
        let waiting = self.waiting_parent_bytes();
        waiting > 0 && self.open_ended_bytes() + waiting + child.pool.bytes() > self.memory_limit
    }

    /// Whether a child in `namespace` is deadlocked, and would fit without that namespace's workers.
    pub(super) fn is_deadlocked_by_workers(&self, namespace: &EntityName) -> bool {
        let own = || self.pools.iter().filter(|pool| pool.need.key.namespace == *namespace);
        let workers: u64 =
            own().filter(|pool| pool.class == WorkClass::Worker).map(PoolSummary::open_ended_bytes).sum();
        let held = self.open_ended_bytes() + self.waiting_parent_bytes();
        let mut children = own().filter(|pool| pool.is_deadlocked && !self.is_at_cap(pool));
        children.any(|child| (1..=workers).contains(&(held + child.bytes()).saturating_sub(self.memory_limit)))
    }

    fn waiting_parent_bytes(&self) -> u64 {
        self.pools.iter().map(|pool| pool.parents.waiting as u64 * pool.bytes()).sum()
    }

    fn parent_bytes_from(&self, depth: u8) -> u64 {
        self.pools.iter().flat_map(|pool| &pool.parents.bytes_by_depth[usize::from(depth)..]).sum()
    }
}

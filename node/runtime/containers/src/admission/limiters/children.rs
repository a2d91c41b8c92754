//! Keeps activations that call other actions from taking all memory, and then waiting for calls that get none.
//!
//! The parents at each depth leave about as much memory as they take to the depths below, up to a bound.

use std::time::{Duration, Instant};

use super::{Limiter, Permit, PoolRequest, PoolUsage};
use crate::{
    queue::{MAX_DEPTH, Pool},
    spec::WaitCause,
};

const DEPTHS: usize = MAX_DEPTH as usize + 1;
/// A child is assumed to need as much memory as its parent, and at least the default of an action.
const MIN_CHILD_BYTES: u64 = 256 << 20;
/// After this long without a new parent, one waiting action may use the reserve. It may be a child that the node has not
/// recognized, because its request came through a proxy.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The containers of one pool whose action may call others.
#[derive(Debug, Clone, Default)]
pub(super) struct ParentMemory {
    bytes_by_depth: [u64; DEPTHS],
    /// The containers that have called an action and use no CPU.
    pub waiting_parents: usize,
    has_recent_start: bool,
}

impl ParentMemory {
    pub fn of<C, W>(pool: &Pool<C, W>, now: Instant) -> Self {
        let (leased, pending) = (|| pool.containers.leased(), pool.containers.pending());
        let next_depths = pool.lanes.children().map(|(_, child)| child.depth).chain(std::iter::repeat(0));
        let mut bytes_by_depth = [0; DEPTHS];
        for depth in leased().map(|leased| leased.depth).chain(next_depths.take(pending)) {
            bytes_by_depth[usize::from(depth)] += pool.bytes();
        }
        Self {
            bytes_by_depth,
            waiting_parents: leased().filter(|leased| leased.has_called() && leased.cpu.is_asleep()).count(),
            has_recent_start: pending > 0 || leased().any(|leased| leased.age(now) < STALL_TIMEOUT),
        }
    }
}

#[derive(Default)]
pub(super) struct ChildReserve {
    limit: u64,
    /// The memory of streams, tasks and workers.
    open_ended_bytes: u64,
    parent_bytes_by_depth: [u64; DEPTHS],
    waiting_parent_bytes: u64,
    has_recent_start: bool,
}

impl ChildReserve {
    pub fn new(pools: &[PoolUsage], limit: u64) -> Self {
        let open_ended_bytes = pools.iter().map(PoolUsage::open_ended_bytes).sum();
        let mut reserve = Self { limit, open_ended_bytes, ..Self::default() };
        for (pool, parents) in pools.iter().filter_map(|pool| Some((pool, pool.parents.as_ref()?))) {
            for (total, bytes) in reserve.parent_bytes_by_depth.iter_mut().zip(parents.bytes_by_depth) {
                *total += bytes;
            }
            reserve.waiting_parent_bytes += parents.waiting_parents as u64 * pool.bytes();
            reserve.has_recent_start |= parents.has_recent_start;
        }
        reserve
    }

    /// The memory that a child of `bytes` lacks for as long as the waiting parents wait.
    pub fn shortfall(&self, bytes: u64) -> Option<u64> {
        let shortfall = (self.open_ended_bytes + self.waiting_parent_bytes + bytes).saturating_sub(self.limit);
        (shortfall > 0 && self.waiting_parent_bytes > 0).then_some(shortfall)
    }

    fn parent_bytes_from(&self, depth: u8) -> u64 {
        self.parent_bytes_by_depth[usize::from(depth)..].iter().sum()
    }
}

impl Limiter for ChildReserve {
    fn check(&self, PoolRequest { pool, depth, waited, .. }: &PoolRequest) -> Result<Permit, WaitCause> {
        let at_or_below = self.parent_bytes_from(*depth);
        let is_stalled = *waited >= STALL_TIMEOUT && !self.has_recent_start;
        // The greatest depth stands for all that follow, so its parents may be this child's own.
        let is_deepest = at_or_below == 0 || *depth == MAX_DEPTH;
        if pool.parents.is_none() || is_deepest || is_stalled && pool.containers() == 0 {
            return Ok(Permit);
        }
        let child = pool.bytes().max(MIN_CHILD_BYTES);
        let reserve = (at_or_below + pool.bytes()).clamp(child, (2 * child).max(self.limit / 4));
        let needed = self.open_ended_bytes + self.parent_bytes_from(0) + pool.bytes() + reserve;
        if needed <= self.limit { Ok(Permit) } else { Err(WaitCause::ChildReserve) }
    }
}

//! Estimates when a request that lacks memory can have it. [`Memory`](crate::memory::Memory) has the totals that it must fit.

use std::time::Duration;

use super::PoolUsage;
use crate::queue::HoldTime;

/// Work that holds its container for less than this does not delay a request that lacks memory.
#[derive(Debug, Clone, Copy)]
pub(in crate::admission) struct Window {
    pub for_calls: HoldTime,
    /// A parent holds its memory until its children have ended, so they have more time.
    for_children: HoldTime,
}

impl Default for Window {
    fn default() -> Self {
        Self { for_calls: HoldTime::Indefinite, for_children: HoldTime::Indefinite }
    }
}

impl Window {
    /// The window of a request that expects to `wait` so long for containers that are not parents.
    pub fn of(wait: Duration) -> Self {
        let time = HoldTime::Timed(wait.max(Duration::from_micros(1)));
        Self { for_calls: time, for_children: time }
    }

    pub fn at_depth(self, depth: u8) -> HoldTime {
        if depth == 0 { self.for_calls } else { self.for_children }
    }

    pub fn min(self, other: Self) -> Self {
        Self { for_calls: self.for_calls.min(other.for_calls), for_children: self.for_children.min(other.for_children) }
    }
}

/// The containers in use, each with its hold time, its memory, and whether it is a parent.
pub(in crate::admission) struct MemoryHolders {
    holders: Vec<(HoldTime, u64, bool)>,
    limit: u64,
}

impl MemoryHolders {
    pub(super) fn new(pools: &[PoolUsage], limit: u64) -> Self {
        let of = |pool: &PoolUsage| {
            Vec::from_iter(pool.hold_times.iter().map(|time| (*time, pool.bytes(), pool.parents.is_some())))
        };
        Self { holders: pools.iter().flat_map(of).collect(), limit }
    }

    pub fn window(&self, bytes: u64) -> Window {
        Window {
            for_calls: self.time_until_fit(bytes, |time, _| time),
            for_children: self
                .time_until_fit(bytes, |time, is_parent| if is_parent { HoldTime::UntilDone } else { time }),
        }
    }

    /// What remains of the longest lease that must end before `bytes` fit.
    fn time_until_fit(&self, bytes: u64, hold_time: impl Fn(HoldTime, bool) -> HoldTime) -> HoldTime {
        let mut holders =
            Vec::from_iter(self.holders.iter().map(|&(time, bytes, is_parent)| (hold_time(time, is_parent), bytes)));
        holders.sort_unstable();
        let mut total = bytes;
        let in_the_way = holders.into_iter().rev().find(|(_, held)| {
            total += held;
            total > self.limit
        });
        in_the_way.map_or(HoldTime::Timed(Duration::ZERO), |(time, _)| time.remainder())
    }
}

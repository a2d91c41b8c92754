//! Keeps a brief overlap of requests from evicting the paused apps of a small node.
//!
//! One running container takes the memory of a dozen paused ones, and an app can take seconds to start again. A waiter
//! therefore first waits for a running container to become idle. Eviction begins once the shortage has lasted a second.

use std::{mem, time::Duration};

use super::{Effects, PoolState, Share};

const INTERVAL: Duration = Duration::from_millis(100);
/// Eviction is delayed for at most this many consecutive intervals.
const MAX_INTERVALS: u32 = 10;
/// A waiter that lacks less than this fraction of its memory evicts at once, since it displaces few containers.
const SMALL_DEFICIT_DIVISOR: u64 = 4;
/// Fewer paused apps than this are not worth a delay.
const MIN_PAUSED_APPS: usize = 2;

#[derive(Debug, Default)]
pub(super) struct EvictionDelay {
    /// The consecutive intervals that have had a shortage.
    intervals: u32,
    /// Whether the current interval has had one.
    is_short: bool,
    is_timer_running: bool,
}

impl<C: Share, W, E> PoolState<C, W, E> {
    /// Whether a waiter that needs `bytes` beyond its `own_charge` should wait instead of evicting.
    pub(super) fn delay_eviction(&mut self, bytes: u64, own_charge: u64) -> bool {
        let memory = &self.node.memory;
        let deficit = (memory.committed() + bytes).saturating_sub(memory.limit());
        let is_costly = deficit > bytes / SMALL_DEFICIT_DIVISOR && self.counters.paused_apps() >= MIN_PAUSED_APPS;
        // Tasks and workers do not end soon.
        let lasting = own_charge + self.counters.command_bytes();
        let running = (memory.committed() - memory.evictable()).saturating_sub(lasting);
        if !self.node.can_shrink || !is_costly || running < deficit {
            return false;
        }
        self.node.eviction_delay.is_short = true;
        self.node.eviction_delay.intervals < MAX_INTERVALS
    }

    /// The time after which the caller must call [`PoolState::delay_elapsed`], if a timer has to start now.
    pub(crate) fn take_delay_timer(&mut self) -> Option<Duration> {
        let delay = &mut self.node.eviction_delay;
        let is_needed = delay.is_short || delay.intervals > 0;
        (is_needed && !mem::replace(&mut delay.is_timer_running, true)).then_some(INTERVAL)
    }

    pub(crate) fn delay_elapsed(&mut self) -> Effects<C, W, E> {
        let ended = mem::take(&mut self.node.eviction_delay);
        if ended.is_short {
            self.node.eviction_delay.intervals = ended.intervals.saturating_add(1);
        }
        self.finish()
    }
}

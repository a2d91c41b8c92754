//! Decides who may overtake a waiter that lacks memory.
//!
//! The waiter cannot start before certain leases have ended. Work that takes less than half as long as those does not delay
//! it, and may go first. Longer work queues behind it, so the waiter does not starve. Nobody knows when a stream, task or
//! worker ends, so a waiter that needs their memory delays no call.
//!
//! Source: "The ANL/IBM SP Scheduling System" (Lifka, 1995), EASY backfilling.

use std::time::{Duration, Instant};

use super::{PoolSummary, Survey};
use crate::{
    need::WorkClass,
    pool_state::{action::Action, leases::LeasedContainer},
};

/// The hold time of a stream, task or worker.
const OPEN_ENDED: Duration = Duration::MAX;
/// A request counts as a stream after this long, unless its app's requests usually take longer.
const STREAM_AGE: Duration = Duration::from_secs(1);
/// The run time of an unknown action is assumed to be short while it is in the way, and long if it wants to overtake.
const UNKNOWN_HOLD_TIME: Duration = Duration::from_millis(100);
const UNKNOWN_RUN_TIME: Duration = Duration::from_millis(500);

impl Survey {
    /// Work that runs for less than the result may overtake a waiter that needs `bytes`.
    pub fn backfill_window(&self, bytes: u64) -> Duration {
        let mut holders: Vec<(Duration, u64)> = Vec::new();
        for pool in &self.pools {
            holders.extend(pool.hold_times.iter().map(|time| (*time, pool.bytes())));
        }
        holders.sort_unstable();
        let mut total = bytes;
        for (time, held) in holders.into_iter().rev() {
            total += held;
            if total > self.memory_limit {
                return if time == OPEN_ENDED { OPEN_ENDED } else { time / 2 };
            }
        }
        Duration::ZERO
    }

    /// Whether `bytes` fit beside the streams and workers. Further tasks must then wait, or they could overlap forever.
    pub fn fits_without_tasks(&self, bytes: u64) -> bool {
        let lasting = self.pools.iter().filter(|pool| pool.class != WorkClass::Task);
        lasting.map(PoolSummary::open_ended_bytes).sum::<u64>() + bytes <= self.memory_limit
    }

    /// The memory of streams, tasks and workers.
    pub(super) fn open_ended_bytes(&self) -> u64 {
        self.pools.iter().map(PoolSummary::open_ended_bytes).sum()
    }
}

impl PoolSummary {
    pub(super) fn open_ended_bytes(&self) -> u64 {
        self.hold_times.iter().filter(|time| **time == OPEN_ENDED).count() as u64 * self.bytes()
    }
}

impl<C, W> Action<C, W> {
    /// Whether its calls may overtake a waiter that has this backfill `window`, and has `waited` so long. Unknown actions
    /// overtake less and less, because each could take as long as the leases that the waiter waits for.
    pub fn fits_window(&self, window: Duration, waited: Duration) -> bool {
        window == OPEN_ENDED || self.run_time().unwrap_or(UNKNOWN_RUN_TIME.max(waited / 4)) < window
    }

    /// Whether a call fits into a container that stays in use for much longer anyway.
    pub fn has_slot_beside_long_lease(&self, now: Instant) -> bool {
        let run = self.run_time().unwrap_or(UNKNOWN_RUN_TIME);
        let is_long = |leased: &&LeasedContainer| run < self.hold_time(leased.age(now)) / 2;
        self.need.slots > 1 && self.leased.iter().filter(is_long).any(|leased| self.has_free_slot_in(leased.id))
    }

    pub(super) fn hold_times(&self, now: Instant) -> Vec<Duration> {
        let ages = self.leased.iter().map(|leased| leased.age(now));
        let starting = std::iter::repeat_n(Duration::ZERO, self.promised());
        ages.chain(starting).map(|age| self.hold_time(age)).collect()
    }

    /// For how long a container is expected to stay in use, if its oldest lease has this `age`.
    fn hold_time(&self, age: Duration) -> Duration {
        let usual = self.run_time().unwrap_or(UNKNOWN_HOLD_TIME);
        match self.class {
            WorkClass::Function => usual.max(age),
            WorkClass::Server if age < STREAM_AGE.max(2 * usual) => usual,
            WorkClass::Server | WorkClass::Task | WorkClass::Worker => OPEN_ENDED,
        }
    }

    fn run_time(&self) -> Option<Duration> {
        match self.class {
            WorkClass::Function => self.history.run,
            WorkClass::Server => Some(self.history.short_run.unwrap_or(UNKNOWN_HOLD_TIME)),
            WorkClass::Task | WorkClass::Worker => Some(OPEN_ENDED),
        }
    }
}

//! Decides whether a request that lacks memory evicts unused containers, or waits for the containers in use.
//!
//! The request compares its wait with the cost of the starts that the eviction causes, and evicts if the wait is longer. On a
//! full node, one running container takes the memory of a dozen paused ones, so a wait of 10 ms can save seconds of starts.
//!
//! - **The cost** is the sum of the victims' starts, each weighted by how soon the victim is likely to be called. It is at most
//!   [`MAX_TURN`].
//! - **The wait** is the time until the containers in use are expected to free enough memory. If the request has waited for
//!   longer, that time counts instead. Even with a wrong estimate, it therefore evicts at the first check after its
//!   wait has reached the cost.
//!
//! Memory that is taken from rarely used victims stays available to later calls. The waits of earlier requests
//! therefore count too, and lasting demand gets its memory. A victim in *steady use* soon takes its memory back, so its
//! eviction serves only one call, and only the time that this call has waited to spare it counts. A *backlog* is a
//! pool in which no caller or child waits. If it has a container, it spares recently used last containers without a time
//! limit, because it would otherwise evict them after each of their calls.
//!
//! # Example
//!
//! A node of 512 MB has eleven functions of 256 MB, each of which takes 200 ms to start. One runs a call, and ten are
//! paused and charged 16 MB each, so 416 MB are committed. A call arrives for a paused function. Its resume needs
//! 240 MB and only 96 MB are free, so the *deficit* is 144 MB. The request would have to evict all nine other paused
//! containers.
//!
//! A victim's *break-even* is 16 starts, or 3.2 s, because it is charged a sixteenth of its memory. If its next call is
//! expected within that time, its whole start counts. Otherwise the start is weighted by the break-even over the
//! expected gap between calls. The alternative is to wait for the running call, whose container can then be paused,
//! which frees 240 MB.
//!
//! | the victims' calls | cost | wait for the running call | the request |
//! | --- | --- | --- | --- |
//! | come every second | 9 × 200 ms = 1.8 s | 10 ms | waits |
//! | come every second | 9 × 200 ms = 1.8 s | 1.9 s | evicts |
//! | ended 60 s ago | 9 × 200 ms × 3.2 / 60 = 96 ms | 50 ms | waits |
//! | ended 600 s ago | 9 × 200 ms × 3.2 / 600 = 9.6 ms | 50 ms | evicts |
//!
//! In the first row, evicting would save one caller at most 10 ms, and give nine others a cold start. If the running
//! call hangs instead of ending, the request evicts once it has waited for 1.8 s. `tests/wait_or_evict.rs` runs such
//! cases.
//!
//! Source: "Competitive Randomized Algorithms for Nonuniform Problems" (Karlin et al., 1994) for waiting as long as the
//! alternative costs; "Serverless in the Wild" (ATC 2020) for keeping a function whose next call is near.

use std::time::{Duration, Instant};

use super::{
    Admission, Resources,
    eviction::Victim,
    limiters::next_in_line,
    reclaim::{Purpose, Shortage},
};
use crate::{
    held::Share,
    queue::{Lane, MAX_TURN, Pool, PoolHandle},
};

/// A container that has been unused for this long is not in steady use, however much its start costs.
const MAX_STEADY_GAP: Duration = Duration::from_secs(30);

impl Victim {
    /// Returns for how long the container is worth keeping unused.
    ///
    /// Both choices take memory for some time. Keeping the container takes its charge until the next call, and
    /// replacing it takes its full memory for the duration of a start. The two products are equal at the break-even.
    fn break_even(&self) -> Duration {
        let shrinkage = self.running_bytes as f32 / self.charged_bytes.max(1) as f32;
        self.restart_duration.min(MAX_STEADY_GAP).mul_f32(shrinkage).min(MAX_STEADY_GAP)
    }

    fn unused_for(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.rank.last_used)
    }

    /// The expected time until its next call.
    fn expected_gap(&self, now: Instant) -> Duration {
        self.mean_gap.unwrap_or(MAX_STEADY_GAP).max(self.unused_for(now))
    }

    /// Whether the next call is expected before the break-even. Only a pool's last container can be in steady use,
    /// because the others only serve overlapping calls.
    pub(super) fn is_in_steady_use(&self, now: Instant) -> bool {
        self.is_last && self.expected_gap(now) < self.break_even()
    }

    /// Like [`Self::is_in_steady_use`], but judges by the last use alone. A function that is evicted after each call
    /// loses its history each time, so the node never learns the gap between its calls.
    fn may_be_in_steady_use(&self, now: Instant) -> bool {
        self.is_last && self.unused_for(now) < self.break_even()
    }

    /// The duration of the victim's next start, weighted by the chance that a call comes before the break-even.
    fn cost(&self, now: Instant) -> Duration {
        let chance = self.break_even().div_duration_f32(self.expected_gap(now));
        self.restart_duration.mul_f32(chance.min(1.0))
    }
}

impl<C: Share, W, E> Admission<C, W, E> {
    /// The containers that the pool `handle` evicts for the `deficit` of its request.
    ///
    /// # Errors
    /// Returns [`Shortage::Held`] if all possible victims together would free too little, and [`Shortage::Deferred`] if
    /// the request waits to spare the victims. A backlog that has a container is deferred in both cases, provided that
    /// running calls are expected to free enough.
    pub(super) fn wait_or_evict(
        &mut self,
        handle: PoolHandle,
        deficit: u64,
        purpose: Purpose,
    ) -> Result<Vec<Victim>, Shortage> {
        let now = self.node.now;
        let Some(expected) = self.time_until_freed(handle, deficit) else {
            // No call is expected to free enough memory, so waiting would spare nobody.
            return self.victims(deficit, purpose, |_| true).ok_or(Shortage::Held);
        };
        let mut pool = self.pool(handle).lock();
        let deferred_for = now.saturating_duration_since(*pool.defers_since.get_or_insert(now));
        let (is_backlog, (_, queued_for)) = (is_served_backlog(&pool, now), next_in_line(&pool, now));
        drop(pool);

        let is_spared = |victim: &Victim| is_backlog && victim.may_be_in_steady_use(now);
        let victims = self.victims(deficit, purpose, |victim| !is_spared(victim));
        let victims = victims.ok_or(if is_backlog { Shortage::Deferred(expected) } else { Shortage::Held })?;
        let cost = victims.iter().map(|victim| victim.cost(now)).sum::<Duration>().min(MAX_TURN);
        let has_steady_victim = victims.iter().any(|victim| victim.is_in_steady_use(now));
        let waited = if has_steady_victim { deferred_for } else { queued_for + self.node.earlier_waits };
        if expected.max(waited) < cost {
            return Err(Shortage::Deferred(expected));
        }
        self.node.earlier_waits = self.node.earlier_waits.saturating_sub(cost);
        Ok(victims)
    }

    /// Returns how long the pool `requester` is expected to wait if it evicts nothing: until one of its own containers
    /// is free, or until others have been paused that together free `deficit`. Returns `None` if neither is in sight.
    fn time_until_freed(&self, requester: PoolHandle, deficit: u64) -> Option<Duration> {
        let mut ends: Vec<(Duration, u64)> = Vec::new();
        for reference in self.active_pools() {
            let pool = reference.lock();
            let (freed, backlog) = if reference.handle == requester {
                (deficit, 0)
            } else if self.node.can_shrink && pool.pauses() {
                (pool.bytes() - pool.history.paused_bytes.unwrap_or(0), pool.unserved())
            } else {
                continue;
            };
            ends.extend(pool.times_until_free(backlog, self.node.now).map(|time| (time, freed)));
        }
        ends.sort_unstable();
        let mut total = 0;
        let last = ends.into_iter().find(|(_, freed)| {
            total += freed;
            total >= deficit
        });
        last.map(|(time, _)| time)
    }
}

impl<C, W, E> Resources<C, W, E> {
    /// Ends the wait of `pool`. If the pool has no other container, its wait counts towards later evictions.
    pub(super) fn note_admission(&mut self, pool: &mut Pool<C, W>) {
        pool.last_admission = Some(self.now);
        if let Some(since) = pool.defers_since.take().filter(|_| pool.committed() <= 1) {
            self.earlier_waits = (self.earlier_waits + self.now.saturating_duration_since(since)).min(MAX_TURN);
        }
    }
}

/// Whether the pool has a container in use, and nobody waits for the work that it has queued.
fn is_served_backlog<C, W>(pool: &Pool<C, W>, now: Instant) -> bool {
    let has_callers = pool.lanes.heads().any(|(entry, _)| entry.lane == Lane::Callers);
    let is_child = next_in_line(pool, now).0 > 0;
    pool.committed() > 0 && !has_callers && !is_child
}

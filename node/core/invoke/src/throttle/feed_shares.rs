//! Divides the limits of one namespace among its feeds, without I/O or a clock.
//!
//! All feeds together get half of each limit, so that callers keep the other half. A feed that is refused keeps a claim:
//! the others must leave it room if they have used more, or have been served more recently. A busy stream therefore cannot
//! take the slot that a schedule waits for, although it asks more often.

use std::collections::HashMap;

use protocol::{ActivationId, map::share::counted_use};
use serde::{Deserialize, Serialize};

use super::Throttled;

const MINUTE_MS: u64 = 60_000;
/// A feed that waits for a slot asks at least twice in this time.
const CLAIM_TTL_MS: u64 = 2000;
/// A grant that is not committed within this time frees its room.
const GRANT_TTL_MS: u64 = 2000;

/// The enforced limits of the namespace, and what a feed wants of them.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Demand {
    pub events: u32,
    /// The invocations that each event causes.
    pub invocations: u32,
    pub fires_per_minute: Option<u32>,
    pub invocations_per_minute: Option<u32>,
    pub concurrent: Option<u32>,
}

/// What the namespace's shard knows of its use.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ShardUse {
    pub backlog: u32,
    pub items_per_minute: u32,
}

#[derive(Debug, Default)]
pub(super) struct FeedShares {
    feeds: HashMap<String, FeedUse>,
    /// Numbers the commits.
    commits: u64,
}

#[derive(Debug, Default)]
struct FeedUse {
    /// Its activations that may be unfinished.
    running: Vec<ActivationId>,
    /// The fires and invocations that it may be about to commit, and since when.
    granted: [u32; 2],
    granted_ms: u64,
    /// The number of its latest commit.
    served: u64,
    claims_slot_until_ms: u64,
    /// The minute in which a rate last refused it.
    throttled_minute: Option<u64>,
    minute: u64,
    /// Its fires and invocations in `minute`, and in the minute before.
    used: [u32; 2],
    previous: [u32; 2],
}

/// Indexes the pairs of [`FeedUse`].
#[derive(Debug, Clone, Copy)]
enum Rate {
    Fires,
    Invocations,
}

impl FeedShares {
    /// How many of its events `feed` may commit now: at least one.
    pub fn grant(&mut self, feed: &str, demand: Demand, shard: ShardUse, now_ms: u64) -> Result<u32, Throttled> {
        self.expire(now_ms);
        let mut own = self.feeds.remove(feed).unwrap_or_default();
        (own.granted, own.minute, own.claims_slot_until_ms) = ([0; 2], now_ms / MINUTE_MS, 0);
        let granted = match self.room(&own, demand, shard, now_ms) {
            Ok(events) => {
                (own.granted, own.granted_ms) = ([events, events.saturating_mul(demand.invocations)], now_ms);
                Ok(events)
            }
            Err(throttled) => {
                match throttled {
                    Throttled::Rate { .. } => own.throttled_minute = Some(own.minute),
                    Throttled::Concurrency { .. } => own.claims_slot_until_ms = now_ms + CLAIM_TTL_MS,
                }
                Err(throttled)
            }
        };
        self.feeds.insert(feed.to_owned(), own);
        granted
    }

    /// Replaces the grant of `feed` by what it has committed. `running` is empty unless the concurrency is limited.
    pub fn commit(&mut self, feed: &str, used: [u32; 2], running: Vec<ActivationId>, now_ms: u64) {
        self.expire(now_ms);
        self.commits += 1;
        let own = self.feeds.entry(feed.to_owned()).or_default();
        (own.granted, own.served, own.minute) = ([0; 2], self.commits, now_ms / MINUTE_MS);
        own.used = [0, 1].map(|rate| own.used[rate].saturating_add(used[rate]));
        own.running.extend(running);
    }

    pub fn running(&self) -> Vec<ActivationId> {
        self.feeds.values().flat_map(|feed| &feed.running).copied().collect()
    }

    pub fn remove_ended(&mut self, has_ended: impl Fn(&ActivationId) -> bool) {
        self.feeds.values_mut().for_each(|feed| feed.running.retain(|id| !has_ended(id)));
    }

    /// Forgets outdated grants and counts, and the feeds that have nothing else.
    fn expire(&mut self, now_ms: u64) {
        let minute = now_ms / MINUTE_MS;
        self.feeds.retain(|_, feed| {
            if now_ms.abs_diff(feed.granted_ms) >= GRANT_TTL_MS {
                feed.granted = [0; 2];
            }
            if feed.minute != minute {
                feed.previous = if feed.minute + 1 == minute { feed.used } else { [0; 2] };
                (feed.minute, feed.used) = (minute, [0; 2]);
            }
            feed.throttled_minute.take_if(|throttled| throttled.abs_diff(minute) > 1);
            let is_waiting = feed.throttled_minute.is_some() || feed.claims_slot_until_ms > now_ms;
            is_waiting || !feed.running.is_empty() || [feed.granted, feed.used, feed.previous] != [[0; 2]; 3]
        });
    }

    /// `own` is not among `self.feeds`.
    fn room(&self, own: &FeedUse, demand: Demand, shard: ShardUse, now_ms: u64) -> Result<u32, Throttled> {
        let mut events = demand.events.max(1);
        if let Some(allowed) = demand.fires_per_minute {
            events = events.min(self.rate_room(own, Rate::Fires, allowed, 0)?);
        }
        if demand.invocations == 0 {
            return Ok(events);
        }
        // An event is admitted if its first invocation is, or a trigger with many rules would wait forever.
        if let Some(allowed) = demand.invocations_per_minute {
            let of_maps = counted_use(shard.items_per_minute, allowed);
            events = events.min(self.rate_room(own, Rate::Invocations, allowed, of_maps)?.div_ceil(demand.invocations));
        }
        if let Some(allowed) = demand.concurrent {
            events = events.min(self.free_slots(own, allowed, shard.backlog, now_ms)?.div_ceil(demand.invocations));
        }
        Ok(events)
    }

    /// Each feed claims what it used in the previous minute, up to an equal part. One that was refused claims all of that.
    fn rate_room(&self, own: &FeedUse, rate: Rate, allowed: u32, of_maps: u32) -> Result<u32, Throttled> {
        let share = ((allowed - of_maps) / 2).max(allowed.min(1));
        let part = (share / (self.feeds.len() as u32 + 1)).max(1);
        let claim = |feed: &FeedUse| {
            let wanted = if feed.throttled_minute.is_some() { part } else { feed.previous[rate as usize].min(part) };
            wanted.saturating_sub(feed.count(rate))
        };
        let count = self.sum(|feed| feed.count(rate)).saturating_add(own.count(rate));
        let left = share.saturating_sub(count);
        let is_ahead = |feed: &FeedUse| (feed.count(rate), feed.served) < (own.count(rate), own.served);
        match left.saturating_sub(self.sum(claim)) {
            // The claims can exceed the share, so the first in the order gets one event anyway.
            0 if left > self.sum(|feed| if is_ahead(feed) { claim(feed) } else { 0 }) => Ok(1),
            // A schedule that is due rarely has no claim, so a feed's first event of a minute may exceed the half.
            0 if own.count(rate) == 0 && count.saturating_add(of_maps) < allowed - allowed.div_ceil(4) => Ok(1),
            0 => Err(Throttled::Rate { count, allowed: share }),
            room => Ok(room),
        }
    }

    /// Each feed that waits claims an equal part. As with maps, a feed's first activation may exceed the half, because the
    /// others may be stuck.
    fn free_slots(&self, own: &FeedUse, allowed: u32, backlog: u32, now_ms: u64) -> Result<u32, Throttled> {
        let share = (allowed / 2).max(allowed.min(1));
        let count = self.sum(FeedUse::slots).saturating_add(own.slots());
        let backlog = backlog.saturating_add(self.sum(|feed| feed.granted[Rate::Invocations as usize]));
        let free = |for_feeds: u32, for_all: u32| for_feeds.saturating_sub(count).min(for_all.saturating_sub(backlog));
        let is_ahead = |feed: &FeedUse| (feed.slots(), feed.served) < (own.slots(), own.served);
        let is_waiting = |feed: &FeedUse| feed.claims_slot_until_ms > now_ms;
        // Maps have a half too, so the last quarter of the limit is left to callers.
        let slots = free(share, allowed - allowed / 4);
        let part = (count.saturating_add(slots) / (self.sum(|feed| is_waiting(feed).into()) + 1)).max(1);
        let claims = self.sum(|feed| if is_waiting(feed) { part.saturating_sub(feed.slots()) } else { 0 });
        let ahead = self.sum(|feed| (is_waiting(feed) && is_ahead(feed)).into());
        let for_one = if own.slots() == 0 { free(share.max(allowed - allowed.div_ceil(4)), allowed) } else { slots };
        match slots.saturating_sub(claims) {
            // The claims can exceed the free slots, so the first in the order get one anyway.
            0 if for_one > ahead => Ok(1),
            0 => Err(Throttled::Concurrency { count, allowed: share }),
            slots => Ok(slots),
        }
    }

    fn sum(&self, of: impl Fn(&FeedUse) -> u32) -> u32 {
        self.feeds.values().map(of).fold(0, u32::saturating_add)
    }
}

impl FeedUse {
    fn count(&self, rate: Rate) -> u32 {
        self.used[rate as usize].saturating_add(self.granted[rate as usize])
    }

    fn slots(&self) -> u32 {
        (self.running.len() as u32).saturating_add(self.granted[Rate::Invocations as usize])
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(Default)]
    struct Outcome {
        fires: BTreeMap<&'static str, u32>,
        most_running: usize,
    }

    /// Two streams always have events, and ask every 100 ms. A schedule ticks every 10 s, and asks every 500 ms.
    fn simulate(limits: Demand, run_ms: u64, others: u32) -> Outcome {
        let (mut shares, mut outcome) = (FeedShares::default(), Outcome::default());
        let mut ends: BTreeMap<ActivationId, u64> = BTreeMap::new();
        for now_ms in (0..10 * MINUTE_MS).step_by(100) {
            ends.retain(|_, end_ms| *end_ms > now_ms);
            shares.remove_ended(|id| !ends.contains_key(id));
            let ticks = (now_ms / 10_000) as u32 - outcome.fires.get("tick").unwrap_or(&0);
            for (feed, events) in [("a", 100), ("b", 100), ("tick", if now_ms % 500 == 0 { ticks } else { 0 })] {
                let shard = ShardUse { backlog: ends.len() as u32 + others, items_per_minute: 0 };
                let demand = Demand { events, invocations: 1, ..limits };
                let Some(Ok(granted)) = (events > 0).then(|| shares.grant(feed, demand, shard, now_ms)) else {
                    continue;
                };
                let ids: Vec<_> = (0..granted).map(|_| ActivationId::new(now_ms)).collect();
                ends.extend(ids.iter().map(|id| (*id, now_ms + if feed == "tick" { 100 } else { run_ms })));
                shares.commit(feed, [granted; 2], ids, now_ms);
                *outcome.fires.entry(feed).or_default() += granted;
                outcome.most_running = outcome.most_running.max(ends.len());
            }
        }
        outcome
    }

    fn assert_fair(outcome: &Outcome) {
        let Outcome { fires, .. } = outcome;
        // The stream that asks first gets all of the first minute, and what the schedule leaves of its part.
        assert!(fires["tick"] >= 50 && fires["a"].abs_diff(fires["b"]) * 5 <= fires["a"] * 2, "{fires:?}");
    }

    #[test]
    fn feeds_take_turns_in_half_of_the_concurrency() {
        for (allowed, others, most_running) in [(1, 0, 1), (2, 0, 1), (8, 0, 6), (100, 0, 52), (100, 50, 27)] {
            let outcome = simulate(Demand { concurrent: Some(allowed), ..Demand::default() }, 4000, others);
            assert_fair(&outcome);
            assert!((most_running / 2..=most_running).contains(&outcome.most_running), "{}", outcome.most_running);
        }
    }

    #[test]
    fn feeds_take_turns_in_half_of_each_rate() {
        let none = Demand::default();
        for limits in
            [Demand { fires_per_minute: Some(60), ..none }, Demand { invocations_per_minute: Some(60), ..none }]
        {
            let outcome = simulate(limits, 100, 0);
            assert_fair(&outcome);
            assert!((250..=310).contains(&outcome.fires.values().sum::<u32>()), "{:?}", outcome.fires);
        }
    }

    #[test]
    fn more_feeds_than_the_rate_allows_still_get_a_turn_each() {
        let outcome = simulate(Demand { fires_per_minute: Some(1), ..Demand::default() }, 100, 0);
        assert!(outcome.fires.len() == 3 && outcome.fires.values().all(|fires| *fires >= 2), "{:?}", outcome.fires);
    }

    #[test]
    fn a_rare_schedule_fires_at_once_after_a_stream_has_used_the_half() {
        let (mut shares, shard) = (FeedShares::default(), ShardUse::default());
        let demand = Demand { events: 100, invocations: 1, invocations_per_minute: Some(60), ..Demand::default() };
        assert_eq!(shares.grant("stream", demand, shard, 0), Ok(30));
        shares.commit("stream", [30; 2], Vec::new(), 0);
        assert!(shares.grant("stream", demand, shard, 1).is_err());
        assert_eq!(shares.grant("nightly", demand, shard, 2), Ok(1));
    }

    #[test]
    fn a_limit_of_zero_grants_nothing() {
        let none = Demand::default();
        for limits in [Demand { concurrent: Some(0), ..none }, Demand { fires_per_minute: Some(0), ..none }] {
            assert!(simulate(limits, 100, 0).fires.is_empty());
        }
    }
}

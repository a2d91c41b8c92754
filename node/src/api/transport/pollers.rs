//! Tracks who polls `/ready`, so that a stopping node waits for load balancers only if there are any.

use std::{
    collections::HashMap,
    net::IpAddr,
    ops::RangeInclusive,
    time::{Duration, Instant},
};

use actix_web::http::Method;

/// Maximum number of tracked pollers.
const MAX_POLLERS: usize = 64;
/// Number of recent intervals kept for each poller.
const HISTORY: usize = 4;
/// The polling intervals of a load balancer. Faster polling is a script that waits for the node. Slower polling is
/// monitoring or a container engine's probe, and waiting for it would outlast the usual grace period of 30 s.
const BALANCER_INTERVALS: RangeInclusive<Duration> = Duration::from_millis(400)..=Duration::from_secs(6);
/// The shortest interval that is assumed, which is HAProxy's default. Several checks from one balancer look like one
/// faster check.
const MIN_INTERVAL: Duration = Duration::from_secs(2);
/// Intervals from a balancer's last successful check until it has stopped using the node: three failed checks, and one
/// interval as a margin.
const INTERVALS_TO_NOTICE: u32 = 4;

/// Identifies a poller. The method and the user agent separate a balancer from scripts on the same host.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PollerId {
    pub address: IpAddr,
    pub method: Method,
    /// A hash of the `User-Agent` header.
    pub user_agent: Option<u64>,
    pub is_http_10: bool,
}

/// The recent polls of `/ready`. Reads no clock.
#[derive(Debug, Default)]
pub struct Pollers(HashMap<PollerId, Polls>);

#[derive(Debug)]
struct Polls {
    last: Instant,
    last_success: Option<Instant>,
    /// Newest first; zero until known.
    intervals: [Duration; HISTORY],
}

impl Pollers {
    /// Records a poll and whether its answer was "ready".
    pub fn record(&mut self, poller: PollerId, is_ready: bool, now: Instant) {
        if self.0.len() >= MAX_POLLERS && !self.0.contains_key(&poller) {
            // Evict balancers last, so that a burst of other clients does not displace them.
            let evicted = self
                .0
                .iter()
                .min_by_key(|(id, polls)| (polls.noticed_at(id).is_some_and(|noticed| noticed > now), polls.last));
            if let Some(id) = evicted.map(|(id, _)| id.clone()) {
                self.0.remove(&id);
            }
        }
        let first = Polls { last: now, last_success: None, intervals: [Duration::ZERO; HISTORY] };
        let polls = self.0.entry(poller).or_insert(first);
        polls.intervals.rotate_right(1);
        polls.intervals[0] = now.saturating_duration_since(polls.last);
        polls.last = now;
        if is_ready {
            polls.last_success = Some(now);
        }
    }

    /// The time from `now` until every balancer has stopped using the node, if `/ready` fails from now on.
    pub fn time_to_notice(&self, now: Instant) -> Duration {
        let noticed = self.0.iter().filter_map(|(id, polls)| polls.noticed_at(id)).max();
        noticed.map_or(Duration::ZERO, |noticed| noticed.saturating_duration_since(now))
    }
}

impl Polls {
    /// `None` unless the poller behaves like a balancer and has seen the node ready.
    fn noticed_at(&self, poller: &PollerId) -> Option<Instant> {
        // HAProxy uses a node after two checks. Its default request is unusual enough to be recognized that early.
        let required = if poller.is_http_10 && poller.user_agent.is_none() { 1 } else { 2 };
        let intervals = self.intervals.iter().filter(|interval| BALANCER_INTERVALS.contains(*interval));
        if intervals.clone().count() < required {
            return None;
        }
        let interval = intervals.copied().fold(MIN_INTERVAL, Duration::max);
        Some(self.last_success? + INTERVALS_TO_NOTICE * interval)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn haproxy() -> PollerId {
        PollerId { address: [10, 0, 0, 1].into(), method: Method::OPTIONS, user_agent: None, is_http_10: true }
    }

    fn client(user_agent: u64) -> PollerId {
        PollerId { method: Method::GET, user_agent: Some(user_agent), is_http_10: false, ..haproxy() }
    }

    /// Pollers with times in milliseconds.
    struct Timeline {
        start: Instant,
        pollers: Pollers,
    }

    impl Timeline {
        fn new() -> Self {
            Self { start: Instant::now(), pollers: Pollers::default() }
        }

        fn poll(&mut self, poller: &PollerId, is_ready: bool, times_ms: &[u64]) {
            for time_ms in times_ms {
                self.pollers.record(poller.clone(), is_ready, self.start + Duration::from_millis(*time_ms));
            }
        }

        fn wait_ms(&self, now_ms: u64) -> u128 {
            self.pollers.time_to_notice(self.start + Duration::from_millis(now_ms)).as_millis()
        }
    }

    #[test]
    fn only_repeated_and_recent_polling_delays_a_stop() {
        for (poller, polls_ms, stop_ms, expected_ms) in [
            (haproxy(), &[][..], 0, 0),
            (haproxy(), &[0], 100, 0),
            (haproxy(), &[0, 2000], 2500, 7500),
            (haproxy(), &[0, 2000, 4000], 12_000, 0),
            // Two checks of 2 s each.
            (haproxy(), &[0, 1000, 2000, 3000], 3000, 8000),
            (client(1), &[0, 3000], 3000, 0),
            (client(1), &[0, 3000, 3010, 3030], 3030, 0),
            (client(1), &[0, 100, 200, 900, 1000], 1000, 0),
            (client(1), &[0, 1000, 2000, 2100, 2200, 2300], 2300, 0),
            (client(1), &[0, 5000, 10_000], 11_000, 19_000),
            (client(1), &[0, 6000, 12_000], 12_000, 24_000),
            (client(1), &[0, 10_000, 20_000, 30_000], 30_000, 0),
        ] {
            let mut timeline = Timeline::new();
            timeline.poll(&poller, true, polls_ms);
            assert_eq!(timeline.wait_ms(stop_ms), expected_ms, "{poller:?} at {polls_ms:?}");
        }
    }

    #[test]
    fn the_wait_counts_from_the_last_successful_poll() {
        let mut timeline = Timeline::new();
        timeline.poll(&client(1), false, &[0, 2000, 4000]);
        assert_eq!(timeline.wait_ms(4000), 0, "this balancer never used the node");
        timeline.poll(&haproxy(), true, &[4000]);
        timeline.poll(&haproxy(), false, &[6000]);
        assert_eq!(timeline.wait_ms(6000), 6000);
        timeline.poll(&haproxy(), false, &[8000, 10_000, 12_000]);
        assert_eq!(timeline.wait_ms(12_000), 0, "a node that was drained earlier need not wait");
    }

    #[test]
    fn other_clients_neither_hide_a_balancer_nor_grow_the_table() {
        let mut timeline = Timeline::new();
        timeline.poll(&haproxy(), true, &[0, 2000]);
        for number in 0..1000 {
            timeline.poll(&client(number), true, &[2000 + number]);
        }
        assert_eq!((timeline.wait_ms(3000), timeline.pollers.0.len()), (7000, MAX_POLLERS));
    }
}

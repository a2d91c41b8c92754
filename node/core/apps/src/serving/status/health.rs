//! Decides an app's health. The API, the dashboard and the metric all show this one decision.

use serde::{Deserialize, Serialize};
use whisp_public_api::bodies::apps::AppHealth;

use crate::{
    launch::events::{EventSummary, FAILED_REQUESTS},
    serving::stats::{RECENT_MS, RecentRequests},
};

/// Failed requests make an app down for this long. It is shorter than the alert's delay, so that one burst of errors
/// on an app without other visitors raises no alert.
const DOWN_WINDOW_MS: u64 = 3 * 60_000;
/// An app is degraded if one in this many recent requests has failed.
const DEGRADED_RATIO: u64 = 10;

/// What nodes have observed of the version that serves.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Observations {
    pub events: EventSummary,
    pub requests: RecentRequests,
    /// Includes those that are starting.
    pub servers: usize,
    /// Servers that have started and wait for a request.
    pub idle_servers: usize,
}

/// What an app should run, besides the servers that requests start.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Expectations {
    pub is_static: bool,
    pub has_only_workers: bool,
    pub workers: usize,
    pub missing_workers: usize,
}

impl Observations {
    pub fn merge(&mut self, other: Self) {
        self.events.merge(other.events);
        self.requests.merge(other.requests);
        self.servers += other.servers;
        self.idle_servers += other.idle_servers;
    }

    /// The health, and the reason if the app is down or degraded.
    pub fn health(&self, expected: Expectations, now_ms: u64) -> (AppHealth, Option<&'static str>) {
        let why_down = if expected.has_only_workers {
            let are_all_missing = expected.workers > 0 && expected.missing_workers == expected.workers;
            are_all_missing.then_some("none of its workers runs")
        } else {
            self.why_down(now_ms)
        };
        if let Some(reason) = why_down {
            (AppHealth::Down, Some(reason))
        } else if let Some(reason) = self.why_degraded(expected, now_ms) {
            (AppHealth::Degraded, Some(reason))
        } else if self.servers > 0 || expected.workers > 0 || expected.is_static {
            (AppHealth::Up, None)
        } else {
            (AppHealth::Idle, None)
        }
    }

    /// Why requests fail, if they do.
    pub fn why_down(&self, now_ms: u64) -> Option<&'static str> {
        if self.has_failed_start() && self.idle_servers == 0 {
            return Some("its server does not start");
        }
        let since_ms = self.requests.last_success_ms.max(now_ms.saturating_sub(DOWN_WINDOW_MS));
        self.have_requests_failed(since_ms).then_some("all of its latest requests failed")
    }

    /// Whether nothing has succeeded since a server failed to start.
    pub fn has_failed_start(&self) -> bool {
        self.events.server_failed_to_start_ms > self.last_success_ms()
    }

    /// When a server last started, or answered without a server error.
    pub fn last_success_ms(&self) -> u64 {
        self.events.server_started_ms.max(self.requests.last_success_ms)
    }

    fn why_degraded(&self, expected: Expectations, now_ms: u64) -> Option<&'static str> {
        let since_ms = now_ms.saturating_sub(RECENT_MS);
        if expected.missing_workers > 0 {
            Some("not all of its workers run")
        } else if self.events.process_failed_ms > since_ms {
            Some("a process failed in the last 5 minutes")
        } else if self.have_requests_failed(since_ms) && self.requests.errors * DEGRADED_RATIO >= self.requests.total {
            Some("at least 10% of its requests failed in the last 5 minutes")
        } else {
            None
        }
    }

    fn have_requests_failed(&self, since_ms: u64) -> bool {
        self.events.requests_failed_ms.iter().filter(|time| **time >= since_ms).count() == FAILED_REQUESTS
    }
}

#[cfg(test)]
mod tests {
    use super::{AppHealth::*, *};

    const NOW: u64 = 100 * RECENT_MS;
    const LONG_AGO: u64 = NOW - 2 * RECENT_MS;

    fn node(observe: impl FnOnce(&mut Observations)) -> Observations {
        let mut observed = Observations::default();
        observe(&mut observed);
        observed
    }

    fn failed_start(time: u64) -> Observations {
        node(|it| (it.events.server_failed_to_start_ms, it.events.process_failed_ms) = (time, time))
    }

    fn failures(count: u64, time: u64) -> Observations {
        node(|it| {
            it.events.requests_failed_ms = vec![time; count as usize];
            it.requests = RecentRequests { total: count, errors: count, last_success_ms: 0 };
        })
    }

    fn successes(total: u64, last_success_ms: u64) -> Observations {
        node(|it| (it.servers, it.requests) = (1, RecentRequests { total, errors: 0, last_success_ms }))
    }

    #[test]
    fn health_follows_the_latest_observations_of_all_nodes() {
        let started = |time| node(|it| it.events.server_started_ms = time);
        for (case, nodes, expected) in [
            ("never visited", vec![], Idle),
            ("scaled to zero", vec![started(LONG_AGO)], Idle),
            ("no visitor since a failed start", vec![started(1), failed_start(LONG_AGO)], Down),
            ("another start is under way", vec![failed_start(NOW), node(|it| it.servers = 1)], Down),
            ("started later elsewhere", vec![failed_start(1), started(2)], Idle),
            ("only a second server failed", vec![failed_start(NOW), node(|it| it.idle_servers = 1)], Degraded),
            ("a busy server still answers", vec![failed_start(NOW - 1), successes(1, NOW)], Degraded),
            ("a few errors", vec![successes(1, NOW - 1), failures(4, NOW)], Up),
            ("only errors", vec![successes(999, NOW - 1), failures(3, NOW), failures(2, NOW)], Down),
            ("restarts do not help", vec![failures(5, NOW - 1), started(NOW)], Down),
            ("one burst", vec![failures(5, NOW - DOWN_WINDOW_MS - 1)], Degraded),
            ("old errors", vec![failures(5, LONG_AGO)], Idle),
            ("a tenth fails", vec![failures(5, NOW - 1), successes(45, NOW)], Degraded),
            ("less fails", vec![failures(5, NOW - 1), successes(46, NOW)], Up),
        ] {
            let all = node(|all| nodes.into_iter().for_each(|node| all.merge(node)));
            assert_eq!(all.health(Expectations::default(), NOW).0, expected, "{case}");
        }
    }

    #[test]
    fn an_app_without_a_web_process_is_down_if_no_worker_runs() {
        for (workers, missing_workers, health) in [(0, 0, Idle), (2, 0, Up), (2, 1, Degraded), (2, 2, Down)] {
            let expected = Expectations { is_static: false, has_only_workers: true, workers, missing_workers };
            assert_eq!(Observations::default().health(expected, NOW).0, health, "{expected:?}");
        }
    }

    #[test]
    fn static_sites_and_workers_need_no_server() {
        for (is_static, workers, missing_workers, health) in
            [(true, 0, 0, Up), (false, 2, 0, Up), (false, 2, 2, Degraded)]
        {
            let expected = Expectations { is_static, has_only_workers: false, workers, missing_workers };
            assert_eq!(Observations::default().health(expected, NOW).0, health, "{expected:?}");
        }
    }
}

//! One node's state of one counter. No I/O and no clock.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Limit;

/// A node asks for one spare permit per this many requests that it has admitted in the window. Unused spares are
/// lost, so this bounds how far below its rate a limit can begin to refuse: by 5%.
const ADMITTED_PER_SPARE: u32 = 20;
/// A window that ends sooner is not reported to the home, where it could be mistaken for the next one.
const MIN_REPORTED: Duration = Duration::from_secs(1);

/// A counter's current window, which begins with its first request.
#[derive(Debug)]
pub(super) struct Window {
    pub ends: Instant,
    /// Permits granted to all nodes: exact at the home, the last known number elsewhere.
    granted: u32,
    /// Permits that this node holds.
    spare: u32,
    /// Requests admitted on this node.
    admitted: u32,
    /// Until when a request for spares may be in flight. Concurrent requests ask only for their own permit.
    restocking_until: Option<Instant>,
}

/// What a node knows of a window.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    pub granted: u32,
    pub remaining: Duration,
}

/// The home's answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Grant {
    /// 0 if the window is used up.
    pub permits: u32,
    pub progress: Progress,
}

impl Window {
    pub fn new(ends: Instant) -> Self {
        Self { ends, granted: 0, spare: 0, admitted: 0, restocking_until: None }
    }

    /// Decides on a request if the home is not needed for it. The error is the time until the window ends.
    pub fn try_take(&mut self, limit: &Limit, now: Instant) -> Option<Result<(), Duration>> {
        if self.spare > 0 {
            self.spare -= 1;
            self.admitted = self.admitted.saturating_add(1);
            return Some(Ok(()));
        }
        (self.granted >= limit.rate).then(|| Err(self.ends - now))
    }

    /// Returns the permit of a request that another limit refused.
    pub fn put_back(&mut self) {
        if self.admitted > 0 {
            self.admitted -= 1;
            self.spare += 1;
        }
    }

    /// How many permits to ask for, in a call that ends by `deadline`.
    pub fn demand(&mut self, now: Instant, deadline: Instant) -> u32 {
        let spares = self.admitted / ADMITTED_PER_SPARE;
        if spares == 0 || self.restocking_until.is_some_and(|until| now < until) {
            return 1;
        }
        self.restocking_until = Some(deadline);
        1 + spares
    }

    /// What to tell the home, which may be new or restarted.
    pub fn report(&self, now: Instant) -> Option<Progress> {
        let remaining = self.ends - now;
        (remaining >= MIN_REPORTED).then_some(Progress { granted: self.granted, remaining })
    }

    /// At the home: grants up to `wanted` permits.
    pub fn grant(&mut self, rate: u32, wanted: u32, known: Option<Progress>, now: Instant) -> Grant {
        if let Some(known) = known.filter(|known| known.granted > self.granted) {
            // The caller knows of grants by an earlier home, so that home's window continues.
            self.granted = known.granted;
            self.ends = now + known.remaining.min(self.ends - now);
        }
        let permits = wanted.min(rate.saturating_sub(self.granted));
        self.granted += permits;
        Grant { permits, progress: Progress { granted: self.granted, remaining: self.ends - now } }
    }

    /// Records the answer to a call for `wanted` permits. The calling request takes one of those granted.
    pub fn receive(&mut self, wanted: u32, grant: Grant, ends: Instant) {
        if wanted > 1 {
            self.restocking_until = None;
        }
        self.ends = self.ends.min(ends);
        self.granted = self.granted.max(grant.progress.granted);
        if grant.permits > 0 {
            self.admitted = self.admitted.saturating_add(1);
            self.spare = self.spare.saturating_add(grant.permits - 1);
        }
    }
}

//! Counts of lease, session and retry events, which [`crate::metrics`] exports.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use protocol::peer::lease::Renewed;

/// Counters since process start that no other component tracks.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub leases_granted: AtomicU64,
    pub leases_refused: AtomicU64,
    pub leases_unanswered: AtomicU64,
    pub without_lease_ns: AtomicU64,
    pub stale_requests: AtomicU64,
    pub sessions_expired: AtomicU64,
    pub fences: AtomicU64,
    pub retries: AtomicU64,
}

impl Counts {
    /// Counts a read lease request. `None`: no response.
    pub fn asked_for_lease(&self, answer: Option<&Renewed>) {
        let count = match answer {
            Some(Renewed::Granted(_)) => &self.leases_granted,
            Some(Renewed::Heard | Renewed::Ended | Renewed::NotLeading) => &self.leases_refused,
            None => &self.leases_unanswered,
        };
        count.fetch_add(1, Relaxed);
    }

    /// Adds to the time spent without a read lease.
    pub fn was_without_lease(&self, time: Duration) {
        self.without_lease_ns.fetch_add(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX), Relaxed);
    }

    /// Counts a request served from local state because no leader was reachable.
    pub fn stale_request(&self) {
        self.stale_requests.fetch_add(1, Relaxed);
    }

    /// Counts a session that this node expired as leader of `meta`.
    pub fn session_expired(&self) {
        self.sessions_expired.fetch_add(1, Relaxed);
    }

    /// Counts retries whose backoff this node ended as their shard's leader.
    pub fn retries_woken(&self, count: u64) {
        self.retries.fetch_add(count, Relaxed);
    }

    /// An earlier session is fenced in one more shard.
    pub fn fenced(&self) {
        self.fences.fetch_add(1, Relaxed);
    }
}

//! Limits the bytes of records and large requests that one proposer has in flight, so that a write behind them waits only
//! briefly. On the leader, the large ops that other nodes forward take turns in the same window.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};
use whisp_base::task;

use crate::raft::latency::Latency;

/// These bytes may add this much to the time of a commit.
const TARGET_DELAY: Duration = Duration::from_millis(250);
/// A shorter delay says nothing about the link. This also limits the window's growth to four times per commit.
const NEGLIGIBLE_DELAY: Duration = Duration::from_micros(62_500);
/// A leader with 10 Mbit/s sends this to two followers within the target. A smaller window would starve small records
/// while commits are slow for another reason.
const MIN_BYTES: usize = 128 << 10;
const MAX_BYTES: usize = 32 << 20;
/// The window returns to its minimum after this long without a measurement that supports it, because links change.
const VALID_FOR: Duration = Duration::from_secs(2);
/// An entry waits for the append in progress and for its own, however small it is.
const APPENDS_PER_COMMIT: u32 = 2;
/// Between two forwarded entries that had to wait, the leader's own proposer gets this long to take a turn.
const OWN_TURN: Duration = Duration::from_millis(2);

#[derive(Default)]
pub(super) struct BulkWindow {
    usage: Mutex<WindowUsage>,
    /// Notified when bytes leave the window.
    pub freed: Notify,
    /// Keeps forwarded entries in the order of their arrival. Only its holder waits for `freed_for_peer`.
    peer_turn: tokio::sync::Mutex<()>,
    freed_for_peer: Notify,
}

#[derive(Default)]
struct WindowUsage {
    in_flight: usize,
    /// The bytes that a commit has shown to fit the target, and when.
    measured: Option<(usize, Instant)>,
    is_peer_waiting: bool,
    was_last_forwarded: bool,
}

/// One entry's part of the window. Dropping it frees those bytes.
pub(in crate::raft) struct BulkInFlight {
    window: Arc<BulkWindow>,
    bytes: usize,
    /// All bytes in flight when the entry was sent, including its own.
    queued_bytes: usize,
    sent: Instant,
}

impl WindowUsage {
    /// A single op always fits.
    fn fits(&self, taken: usize, size: usize) -> bool {
        let before: usize = self.in_flight + taken;
        before == 0 || before + size <= self.limit(Instant::now())
    }

    fn limit(&self, now: Instant) -> usize {
        self.measured.filter(|(_, at)| now < *at + VALID_FOR).map_or(MIN_BYTES, |(bytes, _)| bytes)
    }
}

impl BulkWindow {
    /// Whether an op of `size` may join an entry of this node that has `taken` bytes of the window.
    pub fn admits(&self, taken: usize, size: usize) -> bool {
        let usage = self.usage.lock();
        usage.fits(taken, size) && (!usage.is_peer_waiting || usage.was_last_forwarded)
    }

    pub fn send(self: &Arc<Self>, bytes: usize) -> BulkInFlight {
        self.occupy(&mut self.usage.lock(), bytes, false)
    }

    /// Waits until a forwarded entry may enter the log. The caller must not cancel this while the proposer runs.
    pub async fn admit_forwarded(self: &Arc<Self>, bytes: usize) -> BulkInFlight {
        let _turn = self.peer_turn.lock().await;
        loop {
            {
                let mut usage = self.usage.lock();
                usage.is_peer_waiting = !usage.fits(0, bytes);
                if !usage.is_peer_waiting {
                    return self.occupy(&mut usage, bytes, true);
                }
            }
            self.freed_for_peer.notified().await;
            if self.usage.lock().was_last_forwarded {
                sleep(OWN_TURN).await;
            }
        }
    }

    fn occupy(self: &Arc<Self>, usage: &mut WindowUsage, bytes: usize, is_forwarded: bool) -> BulkInFlight {
        usage.in_flight += bytes;
        usage.was_last_forwarded = is_forwarded;
        BulkInFlight { window: Arc::clone(self), bytes, queued_bytes: usage.in_flight, sent: Instant::now() }
    }
}

impl BulkInFlight {
    /// Adapts the window to this commit, and frees the entry's bytes. `replicated` completes when the followers outside
    /// the quorum have the entry too.
    ///
    /// Followers share the leader's link unevenly, so a window that followed only the quorum would leave one of them
    /// further behind with each entry. The bytes therefore stay in the window until `replicated`, but for no longer than
    /// they have delayed the commit, because a follower may be slow for a reason of its own.
    pub fn committed(self, latency: &Latency, replicated: impl Future<Output = ()> + Send + 'static) {
        let delay: Duration = self.adapt_window(latency.appends(APPENDS_PER_COMMIT));
        if delay > NEGLIGIBLE_DELAY {
            task::spawn(async move {
                let _ = timeout(delay, replicated).await;
                drop(self);
            });
        }
    }

    /// Returns the time that the bytes in flight have added to the commit. An empty entry would have taken `base_latency`.
    fn adapt_window(&self, base_latency: Duration) -> Duration {
        let now = Instant::now();
        let delay: Duration = (now - self.sent).saturating_sub(base_latency).max(NEGLIGIBLE_DELAY);
        let fitting = (self.queued_bytes as f64 * TARGET_DELAY.div_duration_f64(delay)) as usize;
        let mut usage = self.window.usage.lock();
        // A quick commit of a few bytes says nothing about a larger window.
        if delay > TARGET_DELAY || fitting >= usage.limit(now) {
            usage.measured = Some((fitting.clamp(MIN_BYTES, MAX_BYTES), now));
        }
        delay
    }
}

impl Drop for BulkInFlight {
    fn drop(&mut self) {
        self.window.usage.lock().in_flight -= self.bytes;
        self.window.freed.notify_one();
        self.window.freed_for_peer.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::time::advance;

    use super::*;

    const MB: usize = 1 << 20;

    async fn limit_after(window: &Arc<BulkWindow>, bytes: usize, took_ms: u64, base_ms: u64) -> usize {
        let records = window.send(bytes);
        advance(Duration::from_millis(took_ms)).await;
        records.adapt_window(Duration::from_millis(base_ms));
        window.usage.lock().limit(Instant::now())
    }

    #[tokio::test(start_paused = true)]
    async fn the_window_follows_the_time_that_bytes_add_to_a_commit() {
        let window = Arc::default();
        assert_eq!(limit_after(&window, MB, 5, 0).await, 4 * MB);
        assert_eq!(limit_after(&window, 100, 5, 0).await, 4 * MB);
        assert_eq!(limit_after(&window, 4 * MB, 500, 0).await, 2 * MB);
        assert_eq!(limit_after(&window, 2 * MB, 1125, 1000).await, 4 * MB, "a slow disk is no narrow link");
        assert_eq!(limit_after(&window, MB, 8000, 0).await, MIN_BYTES);
        assert_eq!(limit_after(&window, 16 * MB, 5, 0).await, MAX_BYTES);
        assert_eq!(limit_after(&window, 100, 2000, 2000).await, MIN_BYTES, "the measurement is too old");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_commit_waits_for_the_last_follower_at_most_as_long_again() {
        let ms = Duration::from_millis;
        for (commit, follower, expected) in [(5, 900, 0), (400, 100, 100), (400, 60_000, 400)] {
            let window: Arc<BulkWindow> = Arc::default();
            let entry = window.send(MB);
            advance(ms(commit)).await;
            let committed = Instant::now();
            entry.committed(&Latency::default(), sleep(ms(follower)));
            window.freed.notified().await;
            assert_eq!(committed.elapsed(), ms(expected), "{commit} ms, {follower} ms");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn forwarded_entries_take_turns_with_those_of_the_leader() {
        let window: Arc<BulkWindow> = Arc::default();
        let own = window.send(MB);
        let mut first = Box::pin(window.admit_forwarded(MB));
        let mut second = Box::pin(window.admit_forwarded(MB));
        assert!((&mut first).now_or_never().is_none() && (&mut second).now_or_never().is_none());
        drop(own);
        assert!(!window.admits(0, MB));
        let first = first.await;
        assert!((&mut second).now_or_never().is_none());
        drop(first);
        assert!((&mut second).now_or_never().is_none() && window.admits(0, MB));
        second.await;
    }

    #[test]
    fn a_record_that_exceeds_the_window_goes_alone() {
        let window: Arc<BulkWindow> = Arc::default();
        assert!(window.admits(0, MB) && !window.admits(1, MB));
        let records = window.send(MB);
        assert!(!window.admits(0, 1));
        drop(records);
        assert!(window.admits(1, 1));
    }
}

//! Limits the bytes of records and large requests that one proposer has in flight, so that a write behind them waits only
//! briefly.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

/// These bytes may add this much to the time of a commit.
const TARGET_DELAY: Duration = Duration::from_millis(250);
/// A leader with 10 Mbit/s sends this to two followers within the target. A smaller window would starve small records
/// while commits are slow for another reason.
const MIN_BYTES: usize = 128 << 10;
const MAX_BYTES: usize = 32 << 20;
/// The window returns to its minimum after this long without a measurement that supports it, because links change.
const VALID_FOR: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct BulkWindow {
    usage: Mutex<WindowUsage>,
    /// Notified when bytes leave the window.
    pub freed: Notify,
}

#[derive(Default)]
struct WindowUsage {
    in_flight: usize,
    /// The bytes that a commit has shown to fit the target, and when.
    measured: Option<(usize, Instant)>,
}

/// One entry's part of the window. Dropping it frees those bytes.
pub(super) struct BulkInFlight {
    window: Arc<BulkWindow>,
    bytes: usize,
    /// All bytes in flight when the entry was sent, including its own.
    queued_bytes: usize,
    sent: Instant,
}

impl WindowUsage {
    fn limit(&self, now: Instant) -> usize {
        self.measured.filter(|(_, at)| now < *at + VALID_FOR).map_or(MIN_BYTES, |(bytes, _)| bytes)
    }
}

impl BulkWindow {
    /// Whether an op of `size` may join an entry that has `taken` bytes of the window. A single op always fits.
    pub fn admits(&self, taken: usize, size: usize) -> bool {
        let usage = self.usage.lock();
        let before: usize = usage.in_flight + taken;
        before == 0 || before + size <= usage.limit(Instant::now())
    }

    pub fn send(self: &Arc<Self>, bytes: usize) -> BulkInFlight {
        let mut usage = self.usage.lock();
        usage.in_flight += bytes;
        BulkInFlight { window: Arc::clone(self), bytes, queued_bytes: usage.in_flight, sent: Instant::now() }
    }
}

impl BulkInFlight {
    /// Adapts the window to this commit. An empty entry would have taken `base_latency`.
    pub fn committed(self, base_latency: Duration) {
        let now = Instant::now();
        let delay: Duration = (now - self.sent).saturating_sub(base_latency).max(TARGET_DELAY / 4);
        let fitting = (self.queued_bytes as f64 * TARGET_DELAY.div_duration_f64(delay)) as usize;
        let mut usage = self.window.usage.lock();
        // A quick commit of a few bytes says nothing about a larger window.
        if delay > TARGET_DELAY || fitting >= usage.limit(now) {
            usage.measured = Some((fitting.clamp(MIN_BYTES, MAX_BYTES), now));
        }
    }
}

impl Drop for BulkInFlight {
    fn drop(&mut self) {
        self.window.usage.lock().in_flight -= self.bytes;
        self.window.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const MB: usize = 1 << 20;

    async fn limit_after(window: &Arc<BulkWindow>, bytes: usize, took_ms: u64, base_ms: u64) -> usize {
        let records = window.send(bytes);
        advance(Duration::from_millis(took_ms)).await;
        records.committed(Duration::from_millis(base_ms));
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

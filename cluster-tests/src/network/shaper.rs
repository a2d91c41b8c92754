//! A link with limited bandwidth and a tail-drop queue.

use std::time::{Duration, Instant};

/// A packet that would wait longer is dropped.
const MAX_QUEUE_TIME: Duration = Duration::from_millis(100);

#[derive(Clone, Copy)]
pub(super) struct Shaper {
    bits_per_second: u32,
    /// When the last queued packet has been transmitted.
    idle_at: Instant,
}

impl Shaper {
    pub fn new(bits_per_second: u32) -> Self {
        Self { bits_per_second, idle_at: Instant::now() }
    }

    /// When a packet of `length` bytes has been transmitted, or `None` if the queue is full.
    pub fn enqueue(&mut self, length: usize, arrival: Instant) -> Option<Instant> {
        if self.idle_at > arrival + MAX_QUEUE_TIME {
            return None;
        }
        let transmission = Duration::from_secs(8 * length as u64) / self.bits_per_second;
        self.idle_at = self.idle_at.max(arrival) + transmission;
        Some(self.idle_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_wait_for_each_other_until_the_queue_is_full() {
        let mut shaper = Shaper::new(1_000_000);
        let start = Instant::now();
        let mut send = |at_ms| shaper.enqueue(5000, start + Duration::from_millis(at_ms));
        let ends = [0, 0, 0, 0, 500].map(|at_ms| send(at_ms).map(|end| (end - start).as_millis()));
        assert_eq!(ends, [Some(40), Some(80), Some(120), None, Some(540)]);
    }
}

//! Limits how fast an app's output is read, and thereby the CPU time that a flood of it costs the node. The app's writes
//! block once its pipes are full.

use std::{
    future::poll_fn,
    pin::pin,
    sync::atomic::{AtomicU64, Ordering},
    task::Poll,
    time::Duration,
};

use tokio::sync::watch;

const BYTES_PER_SECOND: u64 = 16 << 20;
/// The reader pauses after this much, which is what a pipe holds.
const BATCH_BYTES: u64 = 64 << 10;
/// A small read counts as this many bytes.
const MIN_READ: u64 = 256;

#[derive(Debug, Default)]
pub(super) struct Pacer {
    /// The bytes that were read since the last pause.
    bytes: AtomicU64,
    /// A pause lasts for as long as this is set.
    is_held: watch::Sender<bool>,
}

impl Pacer {
    pub fn hold(&self, is_held: bool) {
        self.is_held.send_replace(is_held);
    }

    pub fn count(&self, bytes: usize) {
        self.bytes.fetch_add(MIN_READ.max(bytes as u64), Ordering::Relaxed);
    }

    /// Runs `reader`, which calls [`Self::count`], and does not poll it during pauses.
    pub async fn run<T>(&self, reader: impl Future<Output = T>) -> T {
        let mut reader = pin!(reader);
        loop {
            let batch = poll_fn(|context| match reader.as_mut().poll(context) {
                Poll::Pending if self.bytes.load(Ordering::Relaxed) >= BATCH_BYTES => Poll::Ready(None),
                polled => polled.map(Some),
            });
            if let Some(output) = batch.await {
                return output;
            }
            let bytes = self.bytes.swap(0, Ordering::Relaxed);
            tokio::time::sleep(Duration::from_micros(bytes * 1_000_000 / BYTES_PER_SECOND)).await;
            // The sender is in `self`.
            let _ = self.is_held.subscribe().wait_for(|is_held| !is_held).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_flood_is_read_at_the_limit_and_little_output_at_once() {
        for (bytes, seconds) in [(1 << 20, 3), (100, 0)] {
            let (pacer, began) = (Pacer::default(), tokio::time::Instant::now());
            let reader = async {
                for _ in 0..48 {
                    pacer.count(bytes);
                    tokio::task::yield_now().await;
                }
            };
            pacer.run(reader).await;
            assert_eq!((began.elapsed().as_secs(), began.elapsed().is_zero()), (seconds, seconds == 0));
        }
    }
}

//! One answer of a leader for all who wait for it.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Mutex;

/// An index that is asked for once for everybody who was there before the question.
#[derive(Debug, Default)]
pub struct SharedIndex {
    /// Questions that have begun.
    begun: AtomicU64,
    /// The number of the last question that had an answer, and that answer.
    last: Mutex<(u64, u64)>,
}

impl SharedIndex {
    /// How many questions have begun. The answer to a later one covers all that has happened by now.
    pub fn begun(&self) -> u64 {
        self.begun.load(Ordering::SeqCst)
    }

    /// The answer to a question that began after the first `begun`: somebody else's, or one that `ask` asks.
    ///
    /// Cancel safe: the next who waits asks.
    ///
    /// # Errors
    /// Those of `ask`.
    pub async fn after<R, E>(&self, begun: u64, ask: impl FnOnce() -> R) -> Result<u64, E>
    where
        R: Future<Output = Result<u64, E>>,
    {
        let mut last = self.last.lock().await;
        if last.0 <= begun {
            let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
            *last = (number, ask().await?);
        }
        Ok(last.1)
    }
}

//! Coalesces concurrent read index requests.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Mutex;

/// Shares the result of one request among all callers that arrived before it started.
#[derive(Debug, Default)]
pub struct SharedIndex {
    /// Number of requests started.
    begun: AtomicU64,
    /// Sequence number and result of the last successful request.
    last: Mutex<(u64, u64)>,
}

impl SharedIndex {
    /// Number of requests started. The result of any later request covers everything up to now.
    pub fn begun(&self) -> u64 {
        self.begun.load(Ordering::SeqCst)
    }

    /// The result of a request that started after the first `begun`. Calls `ask` unless another caller got one.
    ///
    /// Cancel safe: the next waiter sends its own request.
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

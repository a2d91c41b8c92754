//! Which failed requests are repeated, and when.

use std::time::Duration;

use tokio::time::Instant;

use super::client::ClientError;

/// Error codes that are transient whatever their status, which may be 400 or even 200.
///
/// Source: botocore `retries/standard.py` and `data/_retry.json`, and S3's codes for the statuses 500 and 503.
const TRANSIENT_CODES: [&str; 9] = [
    "BadDigest",
    "InternalError",
    "PriorRequestNotComplete",
    "RequestLimitExceeded",
    "RequestTimeout",
    "ServiceUnavailable",
    "SlowDown",
    "Throttling",
    "ThrottlingException",
];

#[derive(Clone, Copy)]
pub struct RetrySchedule {
    /// Before each retry. Each grows by up to a half at random, so that throttled callers do not return together.
    delays: [Duration; 2],
    /// A failure later than this after the first attempt began is final.
    window: Duration,
}

impl RetrySchedule {
    /// One failure must not restart a listing of a thousand pages.
    pub const FEED: Self = Self { delays: [Duration::from_millis(200), Duration::from_secs(1)], window: Duration::MAX };
    /// The last attempt must time out before the action does, so that the error names the cause.
    pub const ACTION: Self = Self { window: Duration::from_secs(25), ..Self::FEED };
    pub const BACKUP: Self = Self { delays: [Duration::from_secs(1), Duration::from_secs(3)], window: Duration::MAX };

    pub async fn run<T, F: Future<Output = Result<T, ClientError>>>(
        self,
        attempt: impl Fn() -> F,
    ) -> Result<T, ClientError> {
        let began = Instant::now();
        for delay in self.delays {
            match attempt().await {
                Err(error) if is_transient(&error) && began.elapsed() < self.window => {
                    tracing::debug!(%error, "S3 request failed; retrying");
                }
                outcome => return outcome,
            }
            tokio::time::sleep(delay.mul_f64(1.0 + rand::random::<f64>() / 2.0)).await;
        }
        attempt().await
    }
}

pub(super) fn is_transient(error: &ClientError) -> bool {
    match error {
        ClientError::Connection(_) | ClientError::Status { status: 408 | 429 | 500 | 502.., .. } => true,
        ClientError::Status { code, .. } => TRANSIENT_CODES.contains(&code.as_str()),
        ClientError::TooLarge(_) | ClientError::Other(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn transient_failures_are_repeated_while_there_is_time() {
        for (status, code, seconds, expected) in [
            (503, "SlowDown", 0, 3),
            (400, "RequestTimeout", 0, 3),
            (200, "InternalError", 0, 3),
            (504, "Gateway Timeout", 15, 2),
            (504, "Gateway Timeout", 30, 1),
            (403, "AccessDenied", 0, 1),
            (501, "NotImplemented", 0, 1),
        ] {
            let attempts = &Cell::new(0);
            let attempt = || async move {
                attempts.set(attempts.get() + 1);
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                Err::<(), _>(ClientError::Status { status, code: code.to_owned(), message: String::new() })
            };
            assert!(RetrySchedule::ACTION.run(attempt).await.is_err());
            assert_eq!(attempts.get(), expected, "{code} after {seconds} s");
        }
    }
}

//! Which failures of a registry are retried, and when.

use std::time::Duration;

/// Why a request failed. The cause is shown to users, so it has no URL, which may be signed.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub cause: String,
    pub kind: Kind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Permanent,
    /// No connection could be made. Retried only to save a partial download, since it usually means a wrong address.
    Unreachable,
    /// A broken connection, or status 429 or 5xx with its `Retry-After`.
    Transient(Option<Duration>),
}

impl Failure {
    pub fn permanent(cause: impl Into<String>) -> Self {
        Self { cause: cause.into(), kind: Kind::Permanent }
    }
}

/// The retries that one request has left.
pub(super) struct Retries {
    delays: &'static [Duration],
    max_retry_after: Duration,
    used: usize,
    has_progressed: bool,
}

impl Retries {
    pub fn for_download() -> Self {
        const DELAYS: [Duration; 4] =
            [Duration::from_millis(250), Duration::from_secs(1), Duration::from_secs(2), Duration::from_secs(4)];
        Self { delays: &DELAYS, max_retry_after: Duration::from_secs(30), used: 0, has_progressed: false }
    }

    /// A cold start waits for the check of its tag, even if it can fall back on the cached image.
    pub fn for_tag_check() -> Self {
        let download = Self::for_download();
        Self { delays: &download.delays[..1], max_retry_after: Duration::from_secs(1), ..download }
    }

    /// New bytes arrived, which restores all retries. The node's timeout bounds the whole.
    pub fn progress(&mut self) {
        (self.used, self.has_progressed) = (0, true);
    }

    /// The delay before the next attempt.
    ///
    /// # Errors
    /// The final cause, if there is to be none.
    pub fn delay(&mut self, Failure { cause, kind }: Failure) -> Result<Duration, String> {
        let requested = match kind {
            Kind::Transient(retry_after) => retry_after.unwrap_or_default(),
            Kind::Unreachable if self.has_progressed => Duration::ZERO,
            Kind::Unreachable | Kind::Permanent => return Err(cause),
        };
        if requested > self.max_retry_after {
            return Err(format!("{cause} (retry after {} s)", requested.as_secs()));
        }
        let delay = self.delays.get(self.used).ok_or_else(|| format!("{cause} ({} attempts)", self.used + 1))?;
        self.used += 1;
        Ok(requested.max(*delay))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delay_ms(retries: &mut Retries, kind: Kind) -> Result<u128, String> {
        retries.delay(Failure { cause: "no".to_owned(), kind }).map(|delay| delay.as_millis())
    }

    #[test]
    fn retries_are_limited_until_there_is_progress() {
        let mut retries = Retries::for_download();
        assert_eq!(delay_ms(&mut retries, Kind::Unreachable), Err("no".to_owned()));
        for kind in [Kind::Transient(None), Kind::Unreachable] {
            let delays = [(); 5].map(|()| delay_ms(&mut retries, kind));
            assert_eq!(delays, [Ok(250), Ok(1000), Ok(2000), Ok(4000), Err("no (5 attempts)".to_owned())]);
            retries.progress();
        }
        assert_eq!(delay_ms(&mut retries, Kind::Permanent), Err("no".to_owned()));
    }

    #[test]
    fn retry_after_is_awaited_or_reported() {
        let after = |seconds| Kind::Transient(Some(Duration::from_secs(seconds)));
        let mut retries = Retries::for_download();
        let delays = [0, 30, 31].map(|seconds| delay_ms(&mut retries, after(seconds)));
        assert_eq!(delays, [Ok(250), Ok(30_000), Err("no (retry after 31 s)".to_owned())]);

        let mut retries = Retries::for_tag_check();
        let delays = [2, 1, 1].map(|seconds| delay_ms(&mut retries, after(seconds)));
        assert_eq!(delays, [Err("no (retry after 2 s)".to_owned()), Ok(1000), Err("no (2 attempts)".to_owned())]);
    }
}

//! Decides whether a failed step of an order is repeated. A request itself cannot be, because its nonce is used up.

use std::time::Duration;

use tokio::time::Instant;
use whisp_base::backoff::Backoff;

use super::{
    ORDER_TIMEOUT,
    transport::{LastFault, problem_type},
};
use crate::TlsError;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(8));
/// Retries end before the order's timeout, so that the operator sees the CA's error instead.
const LAST_RETRY: Duration = ORDER_TIMEOUT.saturating_sub(Duration::from_secs(10));
/// Until the CA has the order, giving up loses nothing, and reports a wrong setting quickly.
const RETRIES_BEFORE_PLACING: u32 = 3;
const NONCE_RETRIES: u32 = 20;

#[derive(Clone)]
pub(super) struct Retries {
    last_fault: LastFault,
    deadline: Instant,
    failures: u32,
    bad_nonces: u32,
    /// The CA has the order, so retries continue until the deadline.
    pub is_placed: bool,
}

impl Retries {
    pub fn new(last_fault: LastFault) -> Self {
        Self { last_fault, deadline: Instant::now() + LAST_RETRY, failures: 0, bad_nonces: 0, is_placed: false }
    }

    /// Waits until the step may be repeated, or else returns its `error`.
    pub async fn after(&mut self, error: TlsError) -> Result<(), TlsError> {
        let Some(delay) = self.next_delay(&error) else { return Err(error) };
        tracing::info!(error = ?error.to_string(), ?delay, "repeating a step of an ACME order");
        tokio::time::sleep(delay).await;
        Ok(())
    }

    /// Whether the CA's last response asked for a pause.
    pub fn is_paused(&self) -> bool {
        self.last_fault.lock().retry_after.is_some()
    }

    fn next_delay(&mut self, error: &TlsError) -> Option<Duration> {
        let fault = *self.last_fault.lock();
        let is_transient = match problem_type(error) {
            Some("badNonce") => {
                self.bad_nonces += 1;
                return (self.bad_nonces <= NONCE_RETRIES).then_some(Duration::ZERO);
            }
            // The order was ready when it was read, so the CA's replicas disagree.
            Some("orderNotReady") => true,
            _ => fault.is_transient && matches!(error, TlsError::Acme(_)),
        };
        self.failures += 1;
        let delay = BACKOFF.delay_after(self.failures).max(fault.retry_after.unwrap_or_default());
        let has_attempts = self.is_placed || self.failures <= RETRIES_BEFORE_PLACING;
        let has_time = delay < self.deadline.saturating_duration_since(Instant::now());
        (is_transient && has_attempts && has_time).then_some(delay)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::acme::transport::Fault;

    #[test]
    fn only_transient_failures_are_repeated() {
        for (status, kind, retry_after, is_placed, expected_ms) in [
            (404_u16, "malformed", None, true, vec![250, 500, 1000, 2000, 4000]),
            (500, "serverInternal", None, false, vec![250, 500, 1000]),
            (503, "rateLimited", Some(2), false, vec![2000; 3]),
            (400, "badNonce", None, false, vec![0; 5]),
            (429, "rateLimited", Some(u64::MAX), true, vec![]),
            (429, "rateLimited", None, true, vec![]),
            (403, "unauthorized", Some(2), true, vec![]),
            // The order itself is invalid.
            (200, "serverInternal", None, true, vec![]),
        ] {
            let mut retries = Retries { is_placed, ..Retries::new(LastFault::default()) };
            *retries.last_fault.lock() = Fault::of(status.try_into().unwrap(), retry_after.map(Duration::from_secs));
            let problem = json!({ "type": format!("urn:ietf:params:acme:error:{kind}") });
            let error = TlsError::Acme(instant_acme::Error::Api(serde_json::from_value(problem).unwrap()));
            let delays = (0..5).map_while(|_| retries.next_delay(&error)).map(|delay| delay.as_millis());
            assert_eq!(delays.collect::<Vec<_>>(), expected_ms, "{status} {kind}");
        }
    }
}

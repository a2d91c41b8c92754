//! The node's readiness state, from startup to shutdown.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::pollers::{PollerId, Pollers};

// The phases after startup, which is 0, in order. A node never goes back.
const READY: u8 = 1;
/// `/ready` fails and responses close their connections, but every request is served.
const LEAVING: u8 = 2;
/// Invocations are refused as well.
const DRAINING: u8 = 3;

/// The node's shared readiness state.
#[derive(Debug, Clone, Default)]
pub struct Serving(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    phase: AtomicU8,
    pollers: Mutex<Pollers>,
}

impl Serving {
    /// Marks startup as complete.
    pub fn ready(&self) {
        self.advance(READY);
    }

    /// Tells clients and load balancers to use other nodes, without refusing any request.
    pub(crate) fn leave(&self) {
        self.advance(LEAVING);
    }

    /// Refuses new invocations.
    pub fn drain(&self) {
        self.advance(DRAINING);
    }

    pub fn is_ready(&self) -> bool {
        self.phase() == READY
    }

    /// Whether shutdown has begun.
    pub(crate) fn is_stopping(&self) -> bool {
        self.phase() >= LEAVING
    }

    pub fn is_draining(&self) -> bool {
        self.phase() == DRAINING
    }

    /// Keeps a node that is [leaving](Self::leave) in service for `configured`, or else until the load balancers that
    /// poll `/ready` have noticed; in either case for at least `minimum`.
    pub(crate) async fn shutdown_delay(&self, configured: Option<Duration>, minimum: Duration) {
        let began = Instant::now();
        tokio::time::sleep(minimum).await;
        let delay = match configured {
            // A node that refuses invocations has nothing to offer while it waits.
            _ if self.is_draining() => Duration::ZERO,
            Some(configured) => configured.saturating_sub(began.elapsed()),
            // Computed only now, because a balancer that has just started may have polled again meanwhile.
            None => self.0.pollers.lock().time_to_notice(Instant::now()),
        };
        if !delay.is_zero() {
            tracing::info!(?delay, "serving until load balancers have noticed the shutdown (http.shutdown_delay)");
            tokio::time::sleep(delay).await;
        }
    }

    pub(crate) fn record_poll(&self, poller: PollerId, is_ready: bool) {
        self.0.pollers.lock().record(poller, is_ready, Instant::now());
    }

    fn advance(&self, phase: u8) {
        self.0.phase.fetch_max(phase, Ordering::SeqCst);
    }

    fn phase(&self) -> u8 {
        self.0.phase.load(Ordering::SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn phases_only_advance() {
        let serving = Serving::default();
        let state = || (serving.is_ready(), serving.is_stopping(), serving.is_draining());
        assert_eq!(state(), (false, false, false));
        serving.ready();
        assert_eq!(state(), (true, false, false));
        serving.leave();
        serving.ready();
        assert_eq!(state(), (false, true, false));
        serving.clone().drain();
        serving.leave();
        serving.ready();
        assert_eq!(state(), (false, true, true));
    }
}

//! Limits and ends long-lived responses and WebSockets.

use std::{cell::Cell, time::Duration};

use protocol::FullyQualifiedName;
use tokio::time::Instant;

use super::{Admission, Apps, Failure, FailureKind, Location, Target, sticky::StreamPlacement};
use crate::launch::replaced::is_replaced;

/// How often a stream checks whether it must end.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Counts a WebSocket or event stream as open.
pub struct StreamPermit {
    apps: Apps,
    app: FullyQualifiedName,
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        self.apps.0.streams.close(&self.app);
        self.apps.0.metrics.streams.dec();
    }
}

/// Whether a stream has carried data since its supervisor last looked.
#[derive(Debug, Default)]
pub struct Activity(Cell<bool>);

impl Activity {
    pub fn note(&self) {
        self.0.set(true);
    }
}

impl Apps {
    /// # Errors
    /// If the node or the app's namespace has its limit of streams.
    pub fn open_stream(&self, target: &Target) -> Result<StreamPermit, Failure> {
        let app = target.action.action.fqn();
        if !self.0.streams.open(&app, self.0.limits.max_streams) {
            return Err(Failure::unavailable("The node has as many open streams as apps.max_streams allows."));
        }
        self.0.metrics.streams.inc();
        Ok(StreamPermit { apps: self.clone(), app })
    }

    /// Returns when a response body or WebSocket must be closed: it is idle, its app is gone, its caller has lost its
    /// access, its sticky app has moved, or the grace period after a drain or a replacement has ended. The last three
    /// wait for a body that is not `open_ended`.
    pub async fn supervise(
        &self,
        target: &Target,
        admission: &Admission,
        location: Location,
        open_ended: bool,
        activity: &Activity,
    ) {
        let (context, limits) = (&self.0.context, &self.0.limits);
        let is_draining = || match location {
            Location::Here => context.is_draining(),
            Location::Peer(node) => context.members.live().iter().any(|peer| peer.node == node && peer.load.draining),
        };
        // If a draining node got the stream, no other could take it.
        let mut is_last_resort = is_draining();
        let (mut active_at, mut draining_since, mut superseded_since) = (Instant::now(), None, None);
        let mut placement = StreamPlacement::new(self, target, location);
        loop {
            tokio::time::sleep(CHECK_INTERVAL.min(limits.idle_timeout / 2)).await;
            let now = Instant::now();
            if activity.0.take() {
                active_at = now;
            }
            is_last_resort &= is_draining();
            let is_leaving = open_ended && (context.is_stopping() || is_draining() && !is_last_resort);
            draining_since = is_leaving.then(|| draining_since.unwrap_or(now));
            if now - active_at >= limits.idle_timeout
                || draining_since.is_some_and(|since| now - since >= limits.drain_grace)
            {
                return;
            }
            // A grace period would only prolong the time in which the app's clients cannot reach each other.
            if open_ended && placement.is_left_behind(self, target) {
                return;
            }
            // Boxed, because thousands of idle streams hold this future.
            if Box::pin(self.has_lost_access(target, admission)).await {
                return;
            }
            let current = Box::pin(self.target(&target.action.action.fqn(), None)).await;
            let closes_streams = match current {
                Ok(current) => open_ended && (target.closes_streams() || current.closes_streams()),
                Err(failure) if failure.kind == FailureKind::NotFound => return,
                Err(_) => continue,
            };
            let is_superseded = closes_streams && Box::pin(self.is_superseded(target)).await;
            superseded_since = is_superseded.then(|| superseded_since.unwrap_or(now));
            if superseded_since.is_some_and(|since| now - since >= target.action.processes.stop_grace()) {
                return;
            }
        }
    }

    /// Whether new requests no longer reach the servers of `target`.
    async fn is_superseded(&self, target: &Target) -> bool {
        is_replaced(&self.0.context, &target.pool_id()).await
    }
}

impl Target {
    /// Whether streams must follow the requests to other servers.
    fn closes_streams(&self) -> bool {
        self.app.sticky || self.action.processes.close_streams
    }
}

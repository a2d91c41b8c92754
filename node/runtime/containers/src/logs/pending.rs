//! Logs that are still arriving while their container runs the next activation.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::sync::OwnedSemaphorePermit;

use super::CollectedLogs;

/// Resolves to the logs of one activation. Poll it to completion: the container's later logs wait for it.
///
/// It counts against the container's limit of pending logs until it is dropped, so keeping it applies backpressure.
pub struct PendingLogs {
    logs: BoxFuture<'static, CollectedLogs>,
    _permit: OwnedSemaphorePermit,
}

impl PendingLogs {
    pub(crate) fn new(
        logs: impl Future<Output = CollectedLogs> + Send + 'static,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        Self { logs: logs.boxed(), _permit: permit }
    }
}

impl Future for PendingLogs {
    type Output = CollectedLogs;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<CollectedLogs> {
        self.logs.poll_unpin(context)
    }
}

//! Waits for a local container, moving work that is waiting for memory to another node when one has capacity.
//!
//! Each load update wakes one waiter, and the next is woken when that one has left. Waking all would send them all to
//! the same node.

use std::time::Duration;

use protocol::command::AcceptedWork;

use super::Invoker;
use crate::entities::resolved::ResolvedAction;

/// How long a waiter keeps its queue position while trying another node. Long enough for a rejection, and it bounds how
/// long a container is held for a waiter that has left.
const POSITION_TIMEOUT: Duration = Duration::from_millis(20);
/// Delay before a new waiter considers other nodes. It doubles after each failed attempt, so work that no other node
/// can run eventually gets a local container.
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(600);

/// The outcome of waiting for a container.
pub(super) enum Waited<C, L> {
    /// With a container of this node, or the reason why there is none.
    Here(C),
    Left(L),
}

impl Invoker {
    /// Awaits `acquire`, which must be cancel safe, and calls `leave` whenever another node appears to have capacity.
    /// `leave` always runs to completion and returns `None` if no node took the work.
    pub(super) async fn acquire_or_forward<A: Future, F: Future<Output = Option<L>>, L>(
        &self,
        work: &AcceptedWork,
        action: &ResolvedAction,
        acquire: impl Fn() -> A,
        leave: impl Fn() -> F,
    ) -> Waited<A::Output, L> {
        let load_changed = &self.0.parts.remote.load_changed;
        let (mut place, mut stay) = (Box::pin(acquire()), MIN_BACKOFF);
        loop {
            tokio::select! {
                biased;
                acquired = &mut place => return Waited::Here(acquired),
                () = self.vacancy(work, action, stay) => {}
            }
            let mut leaving = Box::pin(leave());
            let left = match tokio::time::timeout(POSITION_TIMEOUT, &mut leaving).await {
                Ok(left) => left,
                Err(_elapsed) => {
                    // Give up the queue position; the new future joins the queue only when polled.
                    place.set(acquire());
                    load_changed.notify_one();
                    leaving.await
                }
            };
            if let Some(left) = left {
                if self.is_draining() {
                    // Wake the next waiter: all should leave a draining node.
                    load_changed.notify_one();
                }
                return Waited::Left(left);
            }
            stay = (2 * stay).min(MAX_BACKOFF);
        }
    }

    /// Sleeps for `stay`, then waits for a load update that shows capacity for `work` elsewhere.
    async fn vacancy(&self, work: &AcceptedWork, action: &ResolvedAction, stay: Duration) {
        tokio::time::sleep(stay).await;
        loop {
            self.0.parts.remote.load_changed.notified().await;
            if self.sees_vacancy(work, action) {
                return;
            }
        }
    }
}

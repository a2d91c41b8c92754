//! Waiting for a container here, with an eye on the other nodes: who waits for memory leaves when there is some elsewhere.
//!
//! One waiter looks with each piece of news, and the next when that one has left. If all did, they would all go to the same
//! vacancy.

use std::time::Duration;

use protocol::command::AcceptedWork;

use super::Invoker;
use crate::entities::resolved::ResolvedAction;

/// Who asks another node keeps its place here for so long: a refusal comes at once. No container waits longer for who has left.
const PLACE_KEPT: Duration = Duration::from_millis(20);
/// Who has just joined a line does not look round for so long, and for twice as long after each attempt to leave that failed: work that
/// no other node can run gets its container here in the end.
const FIRST_STAY: Duration = Duration::from_millis(100);
const LONGEST_STAY: Duration = Duration::from_secs(600);

/// How standing in line ended.
pub(super) enum Waited<C, L> {
    /// With a container of this node, or the reason why there is none.
    Here(C),
    Left(L),
}

impl Invoker {
    /// Waits for what `acquire` gets, which must be cancel safe, and tries to `leave` whenever another node seems to have a
    /// vacancy for `work`. `leave` is awaited to its end; `None`: nobody took the work.
    pub(super) async fn stand_in_line<A: Future, F: Future<Output = Option<L>>, L>(
        &self,
        work: &AcceptedWork,
        action: &ResolvedAction,
        acquire: impl Fn() -> A,
        leave: impl Fn() -> F,
    ) -> Waited<A::Output, L> {
        let news = &self.0.parts.remote.news;
        let (mut place, mut stay) = (Box::pin(acquire()), FIRST_STAY);
        loop {
            tokio::select! {
                biased;
                acquired = &mut place => return Waited::Here(acquired),
                () = self.vacancy(work, action, stay) => {}
            }
            let mut leaving = Box::pin(leave());
            let left = match tokio::time::timeout(PLACE_KEPT, &mut leaving).await {
                Ok(left) => left,
                Err(_elapsed) => {
                    // This gives up the place; the new one is taken only when it is awaited.
                    place.set(acquire());
                    news.notify_one();
                    leaving.await
                }
            };
            if let Some(left) = left {
                if self.is_draining() {
                    // All are to leave.
                    news.notify_one();
                }
                return Waited::Left(left);
            }
            stay = (2 * stay).min(LONGEST_STAY);
        }
    }

    /// Waits for `stay`, and then until there is news of a vacancy for `work`.
    async fn vacancy(&self, work: &AcceptedWork, action: &ResolvedAction, stay: Duration) {
        tokio::time::sleep(stay).await;
        loop {
            self.0.parts.remote.news.notified().await;
            if self.sees_vacancy(work, action) {
                return;
            }
        }
    }
}

//! Keeps the accepted work of a shard from taking containers and memory while it cannot start.

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::task::TaskTracker;
use whisp_cluster::raft::PROPOSE_TIMEOUT;

use super::queueing::{ReservedContainer, release};

/// Each dispatch has a payload in memory. This many keep a shard's commits batched.
const MAX_DISPATCHES: usize = 16;

pub(super) struct ShardGate {
    /// Bounds the work that is dispatched without a container or a place in a queue.
    dispatches: Semaphore,
    /// Has a token for each request to a leader that is overdue.
    overdue: TaskTracker,
}

impl ShardGate {
    pub fn new() -> Self {
        let overdue = TaskTracker::new();
        // Only a closed tracker reports that it has become empty.
        overdue.close();
        Self { dispatches: Semaphore::new(MAX_DISPATCHES), overdue }
    }

    /// Whether more work would only hold its container while it waits for a leader.
    pub fn is_stalled(&self) -> bool {
        !self.overdue.is_empty()
    }

    /// Waits until the shard is not stalled, and for a permit to dispatch.
    pub async fn permit(&self) -> SemaphorePermit<'_> {
        self.overdue.wait().await;
        self.dispatches.acquire().await.expect("the semaphore is never closed")
    }

    /// Awaits the `answer` of a leader. If that is overdue, it releases the container `held`, and the shard is stalled.
    pub async fn await_leader<T>(&self, held: &mut Option<ReservedContainer>, answer: impl Future<Output = T>) -> T {
        let mut answer = std::pin::pin!(answer);
        if held.is_none() {
            return answer.await;
        }
        if let Ok(answer) = tokio::time::timeout(PROPOSE_TIMEOUT, &mut answer).await {
            return answer;
        }
        let _stall = self.overdue.token();
        release(held.take());
        answer.await
    }
}

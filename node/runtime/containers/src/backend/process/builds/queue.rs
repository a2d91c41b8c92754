//! Limits the builds that run and wait on a node. First come, first served.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{sync::OwnedSemaphorePermit, time::Instant};
use whisp_base::fair_permits::FairSemaphore;

use super::BuildError;

/// Builds that may wait on a node, and builds that one namespace may have running or waiting. Each holds its source.
const MAX_WAITING: usize = 8;
const MAX_PER_NAMESPACE: usize = 4;

pub(super) struct Queue {
    running: FairSemaphore,
    capacity: usize,
    /// For the wait, and again for the build.
    timeout: Duration,
    /// The namespace of each build that runs or waits.
    admitted: Mutex<Vec<String>>,
}

/// A build's place in the queue.
pub struct QueuedBuild {
    queue: Arc<Queue>,
    namespace: String,
}

/// Lets a build run. Keep it until the output is stored.
pub struct BuildPermit {
    pub(super) deadline: Instant,
    _place: QueuedBuild,
    _running: OwnedSemaphorePermit,
}

impl Queue {
    pub fn new(concurrency: usize, timeout: Duration) -> Arc<Self> {
        let running = FairSemaphore::new(concurrency);
        Arc::new(Self { running, capacity: concurrency + MAX_WAITING, timeout, admitted: Mutex::default() })
    }

    pub fn enter(self: &Arc<Self>, namespace: &str) -> Result<QueuedBuild, BuildError> {
        let mut admitted = self.admitted.lock();
        if admitted.iter().filter(|other| *other == namespace).count() >= MAX_PER_NAMESPACE {
            return Err(BuildError::Busy(format!("a namespace may have {MAX_PER_NAMESPACE} on a node")));
        }
        if admitted.len() >= self.capacity {
            return Err(BuildError::Busy(format!("a node queues {MAX_WAITING}")));
        }
        admitted.push(namespace.to_owned());
        Ok(QueuedBuild { queue: Arc::clone(self), namespace: namespace.to_owned() })
    }
}

impl QueuedBuild {
    pub fn must_wait(&self) -> bool {
        self.queue.running.available_permits() == 0
    }

    /// # Errors
    /// [`BuildError::Busy`] after the timeout.
    pub async fn wait(self) -> Result<BuildPermit, BuildError> {
        let timeout = self.queue.timeout;
        let running = tokio::time::timeout(timeout, self.queue.running.acquire(&self.namespace)).await;
        let running = running.map_err(|_| BuildError::Busy(format!("this one waited {} s", timeout.as_secs())))?;
        Ok(BuildPermit {
            deadline: Instant::now() + timeout,
            _running: running.map_err(BuildError::platform)?,
            _place: self,
        })
    }
}

impl Drop for QueuedBuild {
    fn drop(&mut self) {
        let mut admitted = self.queue.admitted.lock();
        if let Some(index) = admitted.iter().position(|other| *other == self.namespace) {
            admitted.swap_remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal<T>(outcome: Result<T, BuildError>) -> String {
        outcome.err().expect("it is refused").to_string()
    }

    #[tokio::test(start_paused = true)]
    async fn the_queue_is_bounded_per_namespace_per_node_and_in_time() {
        let queue = Queue::new(1, Duration::from_secs(60));
        let running = queue.enter("a").unwrap().wait().await.unwrap();
        assert!(refusal(queue.enter("b").unwrap().wait().await).contains("waited 60 s"));

        let mut waiting: Vec<_> = ["a", "a", "a"].map(|namespace| queue.enter(namespace).unwrap()).into();
        assert!(refusal(queue.enter("a")).contains("a namespace may have 4"));
        waiting.extend(["b", "b", "b", "b", "c"].map(|namespace| queue.enter(namespace).unwrap()));
        assert!(refusal(queue.enter("d")).contains("a node queues 8"));

        drop(running);
        assert!(queue.enter("a").unwrap().wait().await.is_ok());
    }
}

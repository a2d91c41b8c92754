//! A concurrency limit that serves namespaces in turn.
//!
//! A plain semaphore serves requests in the order of their arrival, so a burst from one namespace delays all others.
//! Here a request first waits behind those of its own namespace, and only then for a permit. A namespace therefore
//! holds or awaits at most one permit, and a request waits for at most one request of each other namespace.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard, Semaphore, SemaphorePermit};

#[derive(Debug)]
pub struct FairPermits {
    permits: Semaphore,
    /// The queue of each namespace that holds or awaits a permit.
    queues: Mutex<HashMap<String, Weak<AsyncMutex<()>>>>,
}

#[derive(Debug)]
pub struct FairPermit<'a> {
    _permit: Option<SemaphorePermit<'a>>,
    _turn: OwnedMutexGuard<()>,
}

impl FairPermits {
    pub fn new(permits: usize) -> Self {
        Self { permits: Semaphore::new(permits), queues: Mutex::default() }
    }

    /// Cancel safe.
    pub async fn acquire(&self, namespace: &str) -> FairPermit<'_> {
        let turn = self.queue_of(namespace).lock_owned().await;
        // The semaphore is never closed.
        FairPermit { _permit: self.permits.acquire().await.ok(), _turn: turn }
    }

    fn queue_of(&self, namespace: &str) -> Arc<AsyncMutex<()>> {
        let mut queues = self.queues.lock();
        if let Some(queue) = queues.get(namespace).and_then(Weak::upgrade) {
            return queue;
        }
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = Arc::default();
        queues.insert(namespace.to_owned(), Arc::downgrade(&queue));
        queue
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, future::join_all};

    use super::*;

    #[tokio::test]
    async fn a_request_does_not_wait_behind_the_burst_of_another_namespace() {
        let (permits, order) = (FairPermits::new(1), Mutex::new(String::new()));
        let request = async |namespace: &str| {
            let _permit = permits.acquire(namespace).await;
            tokio::task::yield_now().await;
            order.lock().push_str(namespace);
        };
        join_all(["a", "a", "a", "a", "b", "c"].map(request)).await;
        assert_eq!(*order.lock(), "abcaaa");
    }

    #[tokio::test]
    async fn the_limit_holds_and_idle_namespaces_are_forgotten() {
        let permits = FairPermits::new(2);
        let held = (permits.acquire("a").await, permits.acquire("b").await);
        assert!(permits.acquire("c").now_or_never().is_none());
        drop(held);
        let _permit = permits.acquire("d").await;
        assert_eq!(Vec::from_iter(permits.queues.lock().keys()), ["d"]);
    }
}

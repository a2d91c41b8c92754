//! Concurrency limits that no namespace can take from the others.
//!
//! A plain semaphore serves requests in the order of their arrival, so a burst from one namespace delays all others.
//!
//! | Type | A namespace | Use it for |
//! | --- | --- | --- |
//! | [`FairPermits`] | holds or awaits one permit at a time | a few permits that are held for long |
//! | [`FairSemaphore`] | awaits one permit at a time | requests that can wait for their turn |
//! | [`SharedBudget`] | holds at most three quarters | requests that are refused instead |

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tokio::sync::{
    AcquireError, Mutex as AsyncMutex, OwnedMutexGuard, OwnedSemaphorePermit, Semaphore, SemaphorePermit,
};

/// A value for each namespace, which lasts while somebody uses it.
#[derive(Debug)]
pub struct PerNamespace<T>(Mutex<HashMap<String, Weak<T>>>);

impl<T> Default for PerNamespace<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> PerNamespace<T> {
    pub fn get_or_create(&self, namespace: &str, create: impl FnOnce() -> T) -> Arc<T> {
        let mut values = self.0.lock();
        if let Some(value) = values.get(namespace).and_then(Weak::upgrade) {
            return value;
        }
        values.retain(|_, value| value.strong_count() > 0);
        let value = Arc::new(create());
        values.insert(namespace.to_owned(), Arc::downgrade(&value));
        value
    }
}

/// A request first waits behind those of its own namespace, and then for at most one request of each other namespace.
#[derive(Debug)]
pub struct FairPermits {
    permits: Semaphore,
    queues: PerNamespace<AsyncMutex<()>>,
}

#[derive(Debug)]
pub struct FairPermit<'a> {
    _permit: Option<SemaphorePermit<'a>>,
    _turn: OwnedMutexGuard<()>,
}

impl FairPermits {
    pub fn new(permits: usize) -> Self {
        Self { permits: Semaphore::new(permits), queues: PerNamespace::default() }
    }

    /// Cancel safe.
    pub async fn acquire(&self, namespace: &str) -> FairPermit<'_> {
        let turn = self.queues.get_or_create(namespace, AsyncMutex::default).lock_owned().await;
        // The semaphore is never closed.
        FairPermit { _permit: self.permits.acquire().await.ok(), _turn: turn }
    }
}

/// One namespace may hold all permits. Those that wait get the returned permits in turn.
#[derive(Debug)]
pub struct FairSemaphore {
    permits: Arc<Semaphore>,
    queues: PerNamespace<AsyncMutex<()>>,
}

impl FairSemaphore {
    pub fn new(permits: usize) -> Self {
        Self { permits: Arc::new(Semaphore::new(permits)), queues: PerNamespace::default() }
    }

    /// Cancel safe.
    ///
    /// # Errors
    /// If the semaphore is closed.
    pub async fn acquire(&self, namespace: &str) -> Result<OwnedSemaphorePermit, AcquireError> {
        if let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() {
            return Ok(permit);
        }
        let _turn = self.queues.get_or_create(namespace, AsyncMutex::default).lock_owned().await;
        Arc::clone(&self.permits).acquire_owned().await
    }

    pub fn available_permits(&self) -> usize {
        self.permits.available_permits()
    }

    pub fn close(&self) {
        self.permits.close();
    }
}

/// The first quarter is open to all, so that light use costs no lookup. Of the rest, a namespace gets two thirds.
#[derive(Debug)]
pub struct SharedBudget {
    all: Arc<Semaphore>,
    total: usize,
    shares: PerNamespace<Semaphore>,
}

#[derive(Debug)]
pub struct BudgetPermit {
    _all: OwnedSemaphorePermit,
    _share: Option<OwnedSemaphorePermit>,
}

impl SharedBudget {
    pub fn new(total: usize) -> Self {
        Self { all: Arc::new(Semaphore::new(total)), total, shares: PerNamespace::default() }
    }

    /// `None` if the budget or the namespace's share lacks `amount`. An amount above the share takes all of that.
    pub fn try_reserve(&self, namespace: &str, amount: usize) -> Option<BudgetPermit> {
        let take =
            |from: Arc<Semaphore>, most: usize| from.try_acquire_many_owned(amount.min(most).try_into().ok()?).ok();
        let all = take(Arc::clone(&self.all), self.total)?;
        if self.total - self.available() <= self.total / 4 {
            return Some(BudgetPermit { _all: all, _share: None });
        }
        let most = self.total.div_ceil(2);
        let share = take(self.shares.get_or_create(namespace, || Semaphore::new(most)), most)?;
        Some(BudgetPermit { _all: all, _share: Some(share) })
    }

    pub fn available(&self) -> usize {
        self.all.available_permits()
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
        assert_eq!(Vec::from_iter(permits.queues.0.lock().keys()), ["d"]);
    }

    #[tokio::test]
    async fn a_namespace_that_holds_all_permits_then_takes_turns() {
        let (permits, order) = (FairSemaphore::new(2), Mutex::new(String::new()));
        let run = async |namespace: char| {
            let _permit = permits.acquire(&namespace.to_string()).await.unwrap();
            order.lock().push(namespace);
            tokio::task::yield_now().await;
        };
        join_all("aaaaaaaabb".chars().map(run)).await;
        assert!(order.lock().starts_with("aaab") && order.lock().ends_with("aaa"), "{order:?}");
    }

    #[test]
    fn a_namespace_leaves_a_quarter_of_a_budget() {
        let budget = SharedBudget::new(100);
        let take = |namespace| Vec::from_iter(std::iter::from_fn(|| budget.try_reserve(namespace, 1)));
        let (first, second) = (take("a"), take("b"));
        assert_eq!((first.len(), second.len()), (75, 25));
        drop((first, second));
        assert_eq!(take("b").len(), 75);
    }
}

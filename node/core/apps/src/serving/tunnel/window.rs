//! Limits the data that a link has sent and the other end's reader has not taken yet.
//!
//! Every link has a base window, so stalled links cannot stop others. For more, it borrows from its node's budget. The
//! sender borrows rather than the receiver, because credit granted to a link that then idles could not be taken back.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

/// Part of the peer protocol, like the next two: both ends must agree.
pub(super) const BASE_WINDOW: usize = 256 << 10;
pub(super) const MAX_WINDOW: usize = 2 << 20;
/// Charged for each message beside its data, so that tiny ones are bounded too.
const MESSAGE_COST: usize = 256;
/// The receiver returns credit once it owes this much.
pub(super) const MIN_CREDIT: usize = BASE_WINDOW / 2;
/// The data of one message. It must fit the base window beside the credit that the receiver may withhold.
pub(super) const MAX_DATA: usize = BASE_WINDOW - MIN_CREDIT - MESSAGE_COST;
const NODE_BUDGET: usize = 64 << 20;

/// How much of the window a message with `data` takes.
pub(super) fn cost(data: &[u8]) -> usize {
    data.len() + MESSAGE_COST
}

/// The bytes by which the links of a node may together exceed their base windows.
#[derive(Clone)]
pub(super) struct Budget(Arc<Semaphore>);

impl Budget {
    pub fn new(bytes: usize) -> Self {
        Self(Arc::new(Semaphore::new(bytes)))
    }
}

impl Default for Budget {
    fn default() -> Self {
        Self::new(NODE_BUDGET)
    }
}

pub(super) struct Window {
    used: Mutex<usize>,
    budget: Budget,
    released: Notify,
}

impl Window {
    pub fn new(budget: Budget) -> Self {
        Self { used: Mutex::new(0), budget, released: Notify::new() }
    }

    pub async fn acquire(&self, cost: usize) {
        while !self.try_acquire(cost) {
            self.released.notified().await;
        }
    }

    fn try_acquire(&self, cost: usize) -> bool {
        let mut used = self.used.lock();
        let wanted = *used + cost;
        if wanted > MAX_WINDOW {
            return false;
        }
        let missing = borrowed(wanted) - borrowed(*used);
        let Ok(permits) = self.budget.0.try_acquire_many(missing as u32) else { return false };
        permits.forget();
        *used = wanted;
        true
    }

    pub fn release(&self, credit: usize) {
        let mut used = self.used.lock();
        let left = used.saturating_sub(credit);
        self.budget.0.add_permits(borrowed(*used) - borrowed(left));
        *used = left;
        self.released.notify_one();
    }
}

impl Drop for Window {
    fn drop(&mut self) {
        self.release(MAX_WINDOW);
    }
}

fn borrowed(used: usize) -> usize {
    used.saturating_sub(BASE_WINDOW)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Acquires all that `window` allows, and returns how much that was.
    fn fill(window: &Window) -> usize {
        (0..10_000).take_while(|_| window.try_acquire(1024)).count() * 1024
    }

    #[test]
    fn links_share_the_budget_and_keep_their_base_windows() {
        let budget = Budget::new(MAX_WINDOW);
        let [first, second, third] = [(); 3].map(|()| Window::new(budget.clone()));
        assert_eq!([&first, &second, &third].map(fill), [MAX_WINDOW, 2 * BASE_WINDOW, BASE_WINDOW]);

        first.release(MIN_CREDIT);
        assert_eq!(fill(&third), MIN_CREDIT);
        assert_eq!(fill(&first), 0);

        drop((first, second));
        third.release(usize::MAX);
        assert_eq!(budget.0.available_permits(), MAX_WINDOW, "closed and idle links borrow nothing");
    }
}

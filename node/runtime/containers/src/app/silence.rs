//! What the requests to one server share in order to tell whether it is hung.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use tokio::sync::{Notify, Semaphore, SemaphorePermit};

/// The abandoned connections to one server that are kept open for a late response.
const MAX_ABANDONED: usize = 100;

/// The requests that a server has left unanswered since it last sent data.
#[derive(Debug)]
pub struct Silence {
    unanswered: AtomicU32,
    ended: Notify,
    is_being_checked: AtomicBool,
    abandoned: Semaphore,
}

impl Default for Silence {
    fn default() -> Self {
        Self {
            unanswered: AtomicU32::new(0),
            ended: Notify::new(),
            is_being_checked: AtomicBool::new(false),
            abandoned: Semaphore::new(MAX_ABANDONED),
        }
    }
}

impl Silence {
    /// Counts a request that has ended without a response, and returns the new count.
    pub fn add_unanswered(&self) -> u32 {
        self.unanswered.fetch_add(1, Ordering::SeqCst).saturating_add(1)
    }

    /// Records that the server has sent data. This runs for every read, so it usually writes no shared memory.
    pub fn end(&self) {
        if self.unanswered.load(Ordering::Relaxed) > 0 {
            self.unanswered.store(0, Ordering::SeqCst);
            self.ended.notify_waiters();
        }
    }

    /// Waits for [`Self::end`].
    pub async fn ended(&self) {
        let ended = self.ended.notified();
        if self.unanswered.load(Ordering::SeqCst) > 0 {
            ended.await;
        }
    }

    /// False if another task is checking the server, or if the server has failed a check.
    pub fn begin_check(&self) -> bool {
        !self.is_being_checked.swap(true, Ordering::SeqCst)
    }

    pub fn pass_check(&self) {
        self.is_being_checked.store(false, Ordering::SeqCst);
    }

    /// A permit to keep one abandoned connection open.
    pub fn permit_abandoned(&self) -> Option<SemaphorePermit<'_>> {
        self.abandoned.try_acquire().ok()
    }
}

//! The free disk space that each kind of work needs, and how work asks for it. The node's `reclaim` module answers.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout},
};
use whisp_base::task::boxed;

/// What builds, toolchains and scratch disks leave free above `min_free_disk`.
pub(crate) const CACHE_MARGIN: u64 = 256 << 20;
/// State stops growing at this multiple of `min_free_disk`, which leaves the rest to records and entities.
const STATE_FACTOR: u64 = 4;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an unmet request answers for others, so that a disk that stays low does not delay each of them.
const UNMET_EXPIRY: Duration = Duration::from_secs(1);
const MAX_REQUESTS: usize = 1024;

/// The free bytes below which a node refuses each kind of work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskLevels {
    /// Writes, non-blocking invocations, and the unpacked code and images without which no container starts.
    pub writes: u64,
    /// Installations, toolchains and scratch disks.
    pub caches: u64,
    /// The growth of state.
    pub state: u64,
}

impl DiskLevels {
    /// Reclaiming begins this far above a level.
    pub const HEADROOM: u64 = 256 << 20;

    pub fn new(min_free_bytes: u64) -> Self {
        Self {
            writes: min_free_bytes,
            caches: min_free_bytes.saturating_add(CACHE_MARGIN),
            state: min_free_bytes.saturating_mul(STATE_FACTOR),
        }
    }

    /// The store accepts writes again from this level.
    pub fn writes_resume(self) -> u64 {
        self.writes.saturating_add(self.writes / 8)
    }

    /// Below this level, the node reclaims without being asked.
    pub fn reclaim(self) -> u64 {
        self.state.max(self.caches).saturating_add(Self::HEADROOM)
    }
}

/// Work that is refused unless the disk gets `free_bytes`.
#[derive(Debug)]
pub struct SpaceRequest {
    pub free_bytes: u64,
    pub is_met: oneshot::Sender<bool>,
}

/// Sends [`SpaceRequest`]s. Cheap to clone.
#[derive(Debug, Clone)]
pub struct SpaceRequester {
    requests: mpsc::Sender<SpaceRequest>,
    /// The level and the time of the latest unmet request.
    unmet: Arc<Mutex<Option<(u64, Instant)>>>,
}

impl SpaceRequester {
    pub fn channel() -> (Self, mpsc::Receiver<SpaceRequest>) {
        let (requests, receiver) = mpsc::channel(MAX_REQUESTS);
        (Self { requests, unmet: Arc::default() }, receiver)
    }

    /// Waits up to 5 s while the node tries to get `free_bytes` free. The caller then checks the disk again.
    #[boxed]
    pub async fn make_room(&self, free_bytes: u64) {
        let unmet = *self.unmet.lock();
        if unmet.is_some_and(|(level, at)| free_bytes >= level && at.elapsed() < UNMET_EXPIRY) {
            return;
        }
        let (is_met, answer) = oneshot::channel();
        if self.requests.try_send(SpaceRequest { free_bytes, is_met }).is_err() {
            return;
        }
        if !matches!(timeout(REQUEST_TIMEOUT, answer).await, Ok(Ok(true))) {
            *self.unmet.lock() = Some((free_bytes, Instant::now()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_unmet_request_briefly_answers_for_those_that_need_as_much() {
        let (requester, mut requests) = SpaceRequester::channel();
        for free_bytes in [10, 10, 11, 9] {
            requester.make_room(free_bytes).await;
        }
        tokio::time::advance(UNMET_EXPIRY).await;
        requester.make_room(12).await;
        let sent: Vec<u64> = std::iter::from_fn(|| Some(requests.try_recv().ok()?.free_bytes)).collect();
        assert_eq!(sent, [10, 9, 12]);
    }
}

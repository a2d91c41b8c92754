//! Reserves the host's disk space for running sandboxes. Their files are sparse, so nothing else keeps them from filling
//! the store's disk together.

use std::{
    fmt, io,
    path::PathBuf,
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// How long a start or a resume waits for garbage to be removed.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(2);
/// How long nobody waits for that after it has not helped.
const RECLAIM_BACKOFF: Duration = Duration::from_secs(5);

/// Removes garbage until the disk has the given number of free bytes, if it can.
pub type Reclaim = Box<dyn Fn(u64) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;

pub(super) struct Space {
    directory: PathBuf,
    /// Free bytes that must remain if all running sandboxes fill their quotas.
    floor: u64,
    /// In bytes.
    reserved: Arc<AtomicU64>,
    pub reclaim: OnceLock<Reclaim>,
    reclaim_failed_at: Mutex<Option<Instant>>,
}

/// Adds an amount to a counter until it is dropped.
#[derive(Debug)]
pub(super) struct CountGuard {
    counter: Arc<AtomicU64>,
    amount: u64,
    /// The value to which it raised the counter.
    position: u64,
}

impl Space {
    pub fn new(directory: PathBuf, floor: u64) -> Self {
        Self {
            directory,
            floor,
            reserved: Arc::default(),
            reclaim: OnceLock::new(),
            reclaim_failed_at: Mutex::default(),
        }
    }

    /// The free bytes above the floor, whether reserved or not.
    pub fn room(&self) -> io::Result<u64> {
        let stat = rustix::fs::statvfs(&self.directory)?;
        let free = stat.f_bavail * stat.f_frsize;
        Ok(free.saturating_sub(self.floor))
    }

    pub fn unreserved(&self) -> io::Result<u64> {
        Ok(self.room()?.saturating_sub(self.reserved.load(Ordering::SeqCst)))
    }

    /// `None` if there is no room for `bytes` even without the garbage.
    pub async fn reserve(&self, bytes: u64) -> io::Result<Option<CountGuard>> {
        // Counted before the check, so that concurrent callers need room for each other.
        let reservation = CountGuard::new(&self.reserved, bytes);
        if self.fits(&reservation)? {
            return Ok(Some(reservation));
        }
        if self.reclaim_failed_at.lock().is_some_and(|at| at.elapsed() < RECLAIM_BACKOFF) {
            return Ok(None);
        }
        self.make_room(0).await;
        if self.fits(&reservation)? {
            return Ok(Some(reservation));
        }
        *self.reclaim_failed_at.lock() = Some(Instant::now());
        Ok(None)
    }

    /// Removes garbage until there is room for all reservations and `extra` bytes.
    pub async fn make_room(&self, extra: u64) {
        let Some(reclaim) = self.reclaim.get() else { return };
        let needed = self.floor.saturating_add(self.reserved.load(Ordering::SeqCst)).saturating_add(extra);
        // It continues after the timeout, for the sandboxes that follow.
        let _ = tokio::time::timeout(RECLAIM_TIMEOUT, tokio::spawn(reclaim(needed))).await;
    }

    fn fits(&self, reservation: &CountGuard) -> io::Result<bool> {
        let needed = reservation.position.min(self.reserved.load(Ordering::SeqCst));
        Ok(needed <= self.room()?)
    }
}

impl fmt::Debug for Space {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Space").field("reserved", &self.reserved).finish_non_exhaustive()
    }
}

impl CountGuard {
    pub fn new(counter: &Arc<AtomicU64>, amount: u64) -> Self {
        let position = counter.fetch_add(amount, Ordering::SeqCst) + amount;
        Self { counter: Arc::clone(counter), amount, position }
    }
}

impl Drop for CountGuard {
    fn drop(&mut self) {
        self.counter.fetch_sub(self.amount, Ordering::SeqCst);
    }
}

//! Reserves the host's disk space for running sandboxes. Their files are sparse, so nothing else keeps them from filling
//! the store's disk together.

use std::{
    fmt, io,
    path::PathBuf,
    pin::Pin,
    sync::OnceLock,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::ledger::{Ledger, LedgerEntry};

/// How long a start or a resume waits for idle containers to be paused.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(1);
/// About the duration of a pause. One more container is paused after each interval.
const PAUSE_INTERVAL: Duration = Duration::from_millis(1);
/// How long it then waits for garbage to be removed.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(2);
/// How long nobody waits for either after they have not helped.
const RECLAIM_BACKOFF: Duration = Duration::from_secs(5);

/// Removes garbage until the disk has the given number of free bytes, if it can.
pub type Reclaim = Box<dyn Fn(u64) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;

/// Begins to pause a container that has been idle since the given time. Returns whether any pause is in progress.
pub(super) type PauseIdle = Box<dyn Fn(Instant) -> bool + Send + Sync>;

pub(super) struct Space {
    directory: PathBuf,
    /// Free bytes that must remain if all running sandboxes fill their quotas.
    floor: u64,
    /// In bytes.
    reserved: Ledger,
    pub pause_idle: OnceLock<PauseIdle>,
    pub reclaim: OnceLock<Reclaim>,
    reclaim_failed_at: Mutex<Option<Instant>>,
}

impl Space {
    pub fn new(directory: PathBuf, floor: u64) -> Self {
        Self {
            directory,
            floor,
            reserved: Ledger::default(),
            pause_idle: OnceLock::new(),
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
        Ok(self.room()?.saturating_sub(self.reserved.total()))
    }

    /// `None` if there is no room for `bytes`, even after pausing idle containers and removing garbage.
    pub async fn reserve(&self, bytes: u64) -> io::Result<Option<LedgerEntry>> {
        // Counted before the check, so that concurrent callers need room for each other.
        let reservation = self.reserved.add(bytes);
        if self.fits(&reservation)? {
            return Ok(Some(reservation));
        }
        if self.reclaim_failed_at.lock().is_some_and(|at| at.elapsed() < RECLAIM_BACKOFF) {
            return Ok(None);
        }
        self.make_room_for(|| reservation.running_total()).await;
        if self.fits(&reservation)? {
            return Ok(Some(reservation));
        }
        *self.reclaim_failed_at.lock() = Some(Instant::now());
        Ok(None)
    }

    /// Tries to make room for all reservations and `extra` bytes.
    pub async fn make_room(&self, extra: u64) {
        self.make_room_for(|| self.reserved.total().saturating_add(extra)).await;
    }

    /// Pauses idle containers, which releases their reservations and lowers the `needed` bytes. Removes garbage if that
    /// is not enough.
    async fn make_room_for(&self, needed: impl Fn() -> u64) {
        let is_short = || self.room().is_ok_and(|room| room < needed());
        if let Some(pause_idle) = self.pause_idle.get() {
            let began = Instant::now();
            while is_short() && began.elapsed() < PAUSE_TIMEOUT && pause_idle(began) {
                tokio::time::sleep(PAUSE_INTERVAL).await;
            }
        }
        if let Some(reclaim) = self.reclaim.get()
            && is_short()
        {
            let free_bytes = self.floor.saturating_add(needed());
            // It continues after the timeout, for the sandboxes that follow.
            let _ = tokio::time::timeout(RECLAIM_TIMEOUT, tokio::spawn(reclaim(free_bytes))).await;
        }
    }

    fn fits(&self, reservation: &LedgerEntry) -> io::Result<bool> {
        Ok(reservation.running_total() <= self.room()?)
    }
}

impl fmt::Debug for Space {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Space").field("reserved", &self.reserved).finish_non_exhaustive()
    }
}

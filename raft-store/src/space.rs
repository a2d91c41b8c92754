//! Monitors free disk space and decides whether new writes may be accepted.
//!
//! If the disk fills up during a write, RocksDB no longer knows what is durable, and the node stops. The node therefore
//! applies backpressure early: with less than `min_free` available the disk is *short*, and the callers of
//! [`Space::is_short`] reject new writes and work. Work that is already accepted finishes in the remaining space, after
//! which writes cease. The store's own flushes and compactions continue, so the margin is never less than what they need,
//! however small `min_free` is.
//!
//! Other processes can still fill the disk completely. For that case a file holds a reserve, which is released when
//! they do and reallocated when space returns. A node that starts on a full disk needs the reserve to recover its
//! write-ahead log. Released space is only for that recovery and for accepted work, never for new work.

use std::{
    convert::Infallible,
    fmt,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
        mpsc::{self, RecvTimeoutError},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use tokio::sync::watch;

/// Interval between background checks.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Maximum age of a check that admits a new write. No disk writes more than a small part of `min_free` in this time.
const LOOK_COUNTS: Duration = Duration::from_millis(5);
/// Size of the reserve in bytes: 1.5 times the write-ahead log, which recovery flushes at startup.
const RESERVE: u64 = 96 << 20;
/// With more free bytes, the working space of the store cannot matter, so it is not measured.
const PLENTY: u64 = 1 << 30;
/// The name of the reserve file.
pub(crate) const RESERVE_FILE: &str = "reserve";

/// The free space on the disk of the data directory.
#[derive(Debug)]
pub struct Space {
    disk: Arc<Disk>,
    /// Dropped to end the thread.
    running: Option<mpsc::Sender<Infallible>>,
    watcher: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Disk {
    dir: PathBuf,
    /// 0 means that the disk is never short.
    min_free: u64,
    /// Size of the reserve in bytes.
    reserve: u64,
    /// Measures `working_space`.
    meter: OnceLock<WorkingSpaceMeter>,
    /// What the store needs for its flushes and compactions.
    working_space: AtomicU64,
    free: AtomicU64,
    began: Instant,
    /// When the last check began, in microseconds after `began`; 0 before the first.
    looked: AtomicU64,
    /// The part of `free` that belongs to the released reserve.
    owed: AtomicU64,
    short: watch::Sender<bool>,
}

struct WorkingSpaceMeter(Box<dyn Fn() -> u64 + Send + Sync>);

impl fmt::Debug for WorkingSpaceMeter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WorkingSpaceMeter")
    }
}

/// The state of the reserve file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reserve {
    Held,
    Given,
    /// The reserve cannot be allocated or released on this file system.
    Impossible,
}

impl Space {
    /// Starts monitoring the disk of `dir`, and releases an existing reserve if less than its size is free. `min_free`
    /// is in bytes; 0 disables monitoring, so that the disk is never short.
    ///
    /// # Errors
    /// If the thread cannot be spawned or the file system cannot be queried.
    pub(crate) fn watch(dir: &Path, min_free: u64) -> io::Result<Self> {
        let disk = Arc::new(Disk::new(dir, min_free, RESERVE));
        if min_free == 0 {
            return Ok(Self { disk, running: None, watcher: None });
        }
        let mut reserve = disk.found();
        disk.look()?;
        if disk.free.load(Ordering::Relaxed) < disk.reserve {
            reserve = disk.give(reserve);
        }
        disk.look()?;
        let (running, ends) = mpsc::channel();
        let watcher = thread::Builder::new().name("disk-watch".to_owned()).spawn({
            let disk = Arc::clone(&disk);
            move || {
                while ends.recv_timeout(LOOK_EVERY) == Err(RecvTimeoutError::Timeout) {
                    disk.measure_working_space();
                    if disk.look().is_ok() {
                        reserve = disk.keep(reserve);
                    }
                }
            }
        })?;
        Ok(Self { disk, running: Some(running), watcher: Some(watcher) })
    }

    /// From now on, the margin is at least the bytes that `working_space` returns.
    pub(crate) fn keep_room_for(&self, working_space: impl Fn() -> u64 + Send + Sync + 'static) {
        self.disk.meter.get_or_init(|| WorkingSpaceMeter(Box::new(working_space)));
    }

    /// The free bytes below which the disk is short now.
    pub fn margin_bytes(&self) -> u64 {
        self.disk.margin()
    }

    /// Whether there is too little free space to accept new writes or work.
    pub fn is_short(&self) -> bool {
        if self.disk.min_free == 0 || self.disk.looked_within(LOOK_COUNTS) {
            return self.was_short();
        }
        // If the query fails, the previous result stands.
        self.disk.look().unwrap_or_else(|_| self.was_short())
    }

    /// Like [`Self::is_short`], but returns the result of the latest check.
    pub fn was_short(&self) -> bool {
        *self.disk.short.borrow()
    }

    /// Whether, at the latest check, the remaining space was needed for work that this node has already accepted. The
    /// node then accepts no data from other nodes.
    pub fn is_full(&self) -> bool {
        let left = self.disk.free.load(Ordering::Relaxed).saturating_sub(self.disk.owed.load(Ordering::Relaxed));
        left < (self.disk.min_free / 2).max(self.disk.working_space().saturating_sub(self.disk.reserve))
    }

    /// Waits until the disk is not short.
    pub async fn room(&self) {
        if self.was_short() {
            // `self` keeps the sender alive, so the wait cannot fail.
            let _ = self.disk.short.subscribe().wait_for(|short| !short).await;
        }
    }

    /// Waits until the disk is short.
    pub async fn shortage(&self) {
        // `self` keeps the sender alive, so the wait cannot fail.
        let _ = self.disk.short.subscribe().wait_for(|short| *short).await;
    }

    /// The free space in bytes.
    pub fn free_bytes(&self) -> u64 {
        // If the query fails, the previous value is returned.
        let _ = self.disk.look();
        self.last_free_bytes()
    }

    /// The free space at the latest check.
    pub fn last_free_bytes(&self) -> u64 {
        self.disk.free.load(Ordering::Relaxed)
    }

    /// The free bytes below which the disk is short; 0 if it never is.
    pub fn min_free_bytes(&self) -> u64 {
        self.disk.min_free
    }
}

impl Drop for Space {
    fn drop(&mut self) {
        self.running = None;
        if let Some(watcher) = self.watcher.take()
            && watcher.join().is_err()
        {
            tracing::error!("disk monitor thread panicked");
        }
    }
}

impl Disk {
    fn new(dir: &Path, min_free: u64, reserve: u64) -> Self {
        let (free, owed, short) = (AtomicU64::new(0), AtomicU64::new(0), watch::Sender::new(false));
        let (began, looked) = (Instant::now(), AtomicU64::new(0));
        let (meter, working_space) = (OnceLock::new(), AtomicU64::new(0));
        Self { dir: dir.to_owned(), min_free, reserve, meter, working_space, free, began, looked, owed, short }
    }

    fn measure_working_space(&self) {
        if let Some(meter) = self.meter.get()
            && self.free.load(Ordering::Relaxed) < PLENTY
        {
            self.working_space.store(meter.0(), Ordering::Relaxed);
        }
    }

    fn working_space(&self) -> u64 {
        self.working_space.load(Ordering::Relaxed)
    }

    fn margin(&self) -> u64 {
        self.min_free.max(self.working_space())
    }

    fn looked_within(&self, time: Duration) -> bool {
        let looked = self.looked.load(Ordering::Relaxed);
        looked > 0 && self.began.elapsed().saturating_sub(Duration::from_micros(looked)) < time
    }

    /// Queries the free space and returns whether the disk is short.
    fn look(&self) -> io::Result<bool> {
        let now = self.began.elapsed();
        let stat = statvfs(&self.dir)?;
        let free = stat.f_bavail.saturating_mul(stat.f_frsize);
        self.free.store(free, Ordering::Relaxed);
        self.short.send_if_modified(|short| {
            let needed = if *short { self.enough() } else { self.margin() };
            let is_short = free.saturating_sub(self.owed.load(Ordering::Relaxed)) < needed;
            let changed = *short != is_short;
            *short = is_short;
            if changed && is_short {
                tracing::warn!(
                    free_bytes = free,
                    needed,
                    "the disk is almost full: refusing writes and non-blocking invocations until space is freed"
                );
            } else if changed {
                tracing::info!(free_bytes = free, "disk space recovered: accepting writes again");
            }
            changed
        });
        self.looked.store(now.as_micros() as u64, Ordering::Relaxed);
        Ok(*self.short.borrow())
    }

    /// The free bytes needed to leave the short state. The margin above `min_free` prevents flapping.
    fn enough(&self) -> u64 {
        self.margin() + self.margin() / 8
    }

    fn reserve_file(&self) -> PathBuf {
        self.dir.join(RESERVE_FILE)
    }

    /// The state of the reserve that an earlier process left. A partial reserve file is deleted.
    fn found(&self) -> Reserve {
        match fs::metadata(self.reserve_file()) {
            Ok(found) if found.len() == self.reserve => Reserve::Held,
            Ok(_) => self.give(Reserve::Held),
            Err(_) => self.now(Reserve::Given),
        }
    }

    /// Releases or allocates the reserve, depending on the free space.
    fn keep(&self, reserve: Reserve) -> Reserve {
        let free = self.free.load(Ordering::Relaxed);
        match reserve {
            Reserve::Held if free < (self.reserve.min(self.min_free) / 2).max(self.working_space() / 2) => {
                self.give(reserve)
            }
            Reserve::Given if free >= self.reserve + self.enough() => self.take(),
            _ => reserve,
        }
    }

    fn give(&self, reserve: Reserve) -> Reserve {
        if reserve != Reserve::Held {
            return reserve;
        }
        // Account for the reserve before deleting it, or a concurrent check would offer its space to new writes.
        let given = self.now(Reserve::Given);
        match fs::remove_file(self.reserve_file()) {
            Ok(()) => {
                tracing::info!("released reserved disk space");
                given
            }
            Err(error) => {
                tracing::error!(%error, "failed to release reserved disk space");
                self.now(Reserve::Impossible)
            }
        }
    }

    fn take(&self) -> Reserve {
        let path = self.reserve_file();
        let taken = File::create(&path).and_then(|file| Ok(fallocate(file, FallocateFlags::empty(), 0, self.reserve)?));
        let Err(error) = taken else { return self.now(Reserve::Held) };
        // A partially allocated reserve is useless.
        let _ = fs::remove_file(&path);
        if error.kind() == io::ErrorKind::StorageFull {
            return Reserve::Given;
        }
        tracing::warn!(%error, "failed to reserve disk space; the node may be unable to restart on a full disk");
        self.now(Reserve::Impossible)
    }

    fn now(&self, reserve: Reserve) -> Reserve {
        let owed = if reserve == Reserve::Given { self.reserve } else { 0 };
        self.owed.store(owed, Ordering::Relaxed);
        reserve
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_is_allocated_and_released_by_free_space() {
        const MIN: u64 = 1 << 20;
        let dir = tempfile::tempdir().expect("a folder");
        let disk = Disk::new(dir.path(), MIN, 2 * MIN);
        let with = |free, reserve| {
            disk.free.store(free, Ordering::Relaxed);
            let reserve = disk.keep(reserve);
            assert_eq!(disk.reserve_file().exists(), reserve == Reserve::Held);
            assert_eq!(disk.owed.load(Ordering::Relaxed), if reserve == Reserve::Held { 0 } else { 2 * MIN });
            reserve
        };
        assert_eq!(disk.found(), Reserve::Given);
        assert_eq!(with(3 * MIN, Reserve::Given), Reserve::Given, "it would make the disk short");
        assert_eq!(with(4 * MIN, Reserve::Given), Reserve::Held);
        assert_eq!(fs::metadata(disk.reserve_file()).expect("a file").len(), 2 * MIN);
        assert_eq!(with(MIN / 2, Reserve::Held), Reserve::Held, "accepted work still has space");
        assert_eq!(disk.found(), Reserve::Held, "a later process finds the reserve");
        assert_eq!(with(MIN / 2 - 1, Reserve::Held), Reserve::Given);
        fs::write(disk.reserve_file(), b"a part").expect("a file");
        assert_eq!(disk.found(), Reserve::Given);
        assert!(!disk.reserve_file().exists());
    }

    #[test]
    fn the_margin_is_at_least_the_working_space_of_the_store() {
        let dir = tempfile::tempdir().expect("a folder");
        let space = Space { disk: Arc::new(Disk::new(dir.path(), 1, 0)), running: None, watcher: None };
        space.keep_room_for(|| u64::MAX / 4);
        space.disk.measure_working_space();
        assert!(space.is_short() && space.is_full());
        assert_eq!(space.margin_bytes(), u64::MAX / 4);
    }

    #[test]
    fn a_released_reserve_does_not_count_as_free_space() {
        let dir = tempfile::tempdir().expect("a folder");
        let disk = Disk::new(dir.path(), 1, u64::MAX / 2);
        assert!(!disk.look().expect("a disk"), "more than one byte is free");
        disk.now(Reserve::Given);
        assert!(disk.look().expect("a disk"), "the released reserve is not free space");
        disk.now(Reserve::Impossible);
        assert!(!disk.look().expect("a disk"));
    }

    #[tokio::test]
    async fn a_disk_is_short_below_min_free_and_never_if_that_is_zero() {
        let dir = tempfile::tempdir().expect("a folder");
        let space = Space::watch(dir.path(), 0).expect("a disk");
        assert!(!space.is_short() && space.free_bytes() > 0);
        space.room().await;
        let space = Space::watch(dir.path(), u64::MAX / 4).expect("a disk");
        assert!(space.is_short() && space.was_short());
    }

    #[tokio::test]
    async fn a_waiter_resumes_when_space_is_available() {
        let dir = tempfile::tempdir().expect("a folder");
        let disk = Arc::new(Disk::new(dir.path(), 1, 0));
        disk.short.send_replace(true);
        let space = Space { disk: Arc::clone(&disk), running: None, watcher: None };
        let mut waiting = std::pin::pin!(space.room());
        assert!(futures_util::poll!(&mut waiting).is_pending());
        assert!(!disk.look().expect("a disk"), "more than one byte is free");
        waiting.await;
    }
}

//! Group commit. One thread collects the waiters of all groups, fsyncs the write-ahead log once and notifies them, so
//! the number of fsyncs does not grow with the number of writers or groups.

use std::{
    collections::VecDeque,
    io,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use protocol::codec;
use rocksdb::{DB, ErrorKind, WriteBatch, WriteOptions};
use tokio::sync::oneshot;

use crate::{blocking::leaving, error::StoreError, options::Faults, types::TypeConfig};

/// Key in the `default` family. Its value is a RocksDB sequence number up to which all writes were durable. It lets
/// `wal/` distinguish a torn tail from corruption of durable data.
pub(crate) const SYNCED_KEY: &[u8] = b"synced";

/// Size in bytes above which a batch is not copied for a first, non-blocking write attempt.
const LARGE: usize = 64 << 10;

/// Number of recent flushes whose median is the fsync latency.
const LATENCY_SAMPLES: usize = 9;

/// A waiter for a flush.
enum Waiter {
    /// Appended entries, with openraft's callback.
    Entries {
        callback: IOFlushed<TypeConfig>,
        entries: u64,
    },
    Task(oneshot::Sender<Result<(), StoreError>>),
    Thread(mpsc::SyncSender<Result<(), StoreError>>),
}

/// Counters since the store was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FlushStats {
    /// Syncs of the write-ahead log.
    pub flushes: u64,
    /// Log entries that those syncs made durable.
    pub entries: u64,
}

#[derive(Default)]
struct Shared {
    flushes: AtomicU64,
    entries: AtomicU64,
    /// Durations of the last [`LATENCY_SAMPLES`] flushes.
    latencies: Mutex<VecDeque<Duration>>,
    /// The first failure. Nothing is written after it: which cached pages reached the disk is unknown, and a later
    /// successful fsync would not prove that they did.
    failed: OnceLock<String>,
}

pub(crate) struct Flusher {
    waiters: Option<mpsc::Sender<Waiter>>,
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Flusher {
    /// Starts the thread. Dropping the flusher stops it after a final flush.
    pub fn start(db: Arc<DB>, faults: Faults) -> io::Result<Self> {
        let (waiters, receiver) = mpsc::channel();
        let shared = Arc::new(Shared::default());
        let thread = thread::Builder::new().name("wal-flusher".to_owned()).spawn({
            let shared = shared.clone();
            move || run(&db, &receiver, &shared, &faults)
        })?;
        Ok(Self { waiters: Some(waiters), shared, thread: Mutex::new(Some(thread)) })
    }

    /// Calls `callback` once everything written before is durable.
    pub fn entries_written(&self, callback: IOFlushed<TypeConfig>, entries: u64) {
        if let Err(Waiter::Entries { callback, .. }) = self.push(Waiter::Entries { callback, entries }) {
            callback.io_completed(Err(self.failure().into()));
        }
    }

    /// Waits until everything written before is durable.
    pub async fn sync(&self) -> Result<(), StoreError> {
        let (sender, receiver) = oneshot::channel();
        self.push(Waiter::Task(sender)).map_err(|_| self.failure())?;
        receiver.await.unwrap_or_else(|_| Err(self.failure()))
    }

    /// Like [`Self::sync`], but blocks the thread.
    pub fn sync_blocking(&self) -> Result<(), StoreError> {
        let (sender, receiver) = mpsc::sync_channel(1);
        self.push(Waiter::Thread(sender)).map_err(|_| self.failure())?;
        receiver.recv().unwrap_or_else(|_| Err(self.failure()))
    }

    /// Writes to the memtable and the WAL buffer; the next flush makes the write durable. If RocksDB stalls the write
    /// because compaction is behind, this thread's other tasks move away, so that heartbeats continue.
    ///
    /// # Errors
    /// [`StoreError::Failed`], permanently after the first failure.
    pub fn write(&self, db: &DB, batch: WriteBatch) -> Result<(), StoreError> {
        if self.shared.failed.get().is_some() {
            return Err(self.failure());
        }
        let written = if batch.size_in_bytes() > LARGE {
            leaving(|| db.write(batch))
        } else {
            let mut at_once = WriteOptions::default();
            at_once.set_no_slowdown(true);
            match db.write_opt(WriteBatch::from_data(batch.data()), &at_once) {
                Err(error) if error.kind() == ErrorKind::Incomplete => leaving(|| db.write(batch)),
                written => written,
            }
        };
        written.map_err(|error| {
            self.shared.fail(error.as_ref());
            self.failure()
        })
    }

    pub fn stats(&self) -> FlushStats {
        FlushStats {
            flushes: self.shared.flushes.load(Ordering::Relaxed),
            entries: self.shared.entries.load(Ordering::Relaxed),
        }
    }

    /// Median duration of the recent flushes; zero before the first.
    pub fn latency(&self) -> Duration {
        let mut latencies = Vec::from(self.shared.latencies.lock().clone());
        latencies.sort_unstable();
        latencies.get(latencies.len().saturating_sub(1) / 2).copied().unwrap_or_default()
    }

    #[allow(clippy::result_large_err)] // The waiter is returned so that the caller can notify it.
    fn push(&self, waiter: Waiter) -> Result<(), Waiter> {
        match &self.waiters {
            Some(waiters) => waiters.send(waiter).map_err(|mpsc::SendError(waiter)| waiter),
            None => Err(waiter),
        }
    }

    fn failure(&self) -> StoreError {
        StoreError::Failed(self.shared.failed.get().cloned().unwrap_or_else(|| "the flusher has stopped".to_owned()))
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        self.waiters = None;
        if let Some(thread) = self.thread.lock().take()
            && thread.join().is_err()
        {
            tracing::error!("the flusher of the write-ahead log panicked");
        }
    }
}

impl Shared {
    fn record_latency(&self, latency: Duration) {
        let mut latencies = self.latencies.lock();
        latencies.truncate(LATENCY_SAMPLES - 1);
        latencies.push_front(latency);
    }

    fn fail(&self, cause: &str) {
        if self.failed.set(cause.to_owned()).is_ok() {
            tracing::error!(cause, "disk write failed; all Raft groups on this node have stopped writing");
        }
    }
}

fn run(db: &DB, receiver: &mpsc::Receiver<Waiter>, shared: &Shared, faults: &Faults) {
    let mut next = receiver.recv().ok();
    while let Some(first) = next {
        let began = Instant::now();
        if !faults.flush_delay.is_zero() {
            thread::sleep(faults.flush_delay);
        }
        while faults.stalled.load(Ordering::Relaxed) {
            thread::sleep(Duration::from_millis(1));
        }
        let waiters: Vec<Waiter> = std::iter::once(first).chain(receiver.try_iter()).collect();
        // Read before the flush, which may not cover concurrent writes.
        let sequence = db.latest_sequence_number();
        let result = flush(db, shared, faults);
        shared.record_latency(began.elapsed());
        tell(waiters, &result, shared);
        if result.is_ok() {
            note_synced(db, sequence, shared);
        }
        next = receiver.try_recv().ok();
        if next.is_none() {
            // No waiter is queued, so pass the sync marker to the operating system now, where it survives a kill.
            // Otherwise the next flush writes it.
            hand_over(db, shared);
            next = receiver.recv().ok();
        }
    }
    if shared.failed.get().is_none()
        && let Err(error) = db.flush_wal(!faults.no_sync)
    {
        tracing::error!(%error, "final flush of the write-ahead log failed");
    }
}

/// Performs one fsync, or returns the earlier failure.
fn flush(db: &DB, shared: &Shared, faults: &Faults) -> Result<(), String> {
    let number = shared.flushes.fetch_add(1, Ordering::Relaxed) + 1;
    if let Some(cause) = shared.failed.get() {
        return Err(cause.clone());
    }
    let flushed = if faults.fail_flush == Some(number) {
        Err("a test asked for a failure".to_owned())
    } else {
        db.flush_wal(!faults.no_sync).map_err(|error| error.to_string())
    };
    flushed.inspect_err(|cause| shared.fail(cause))
}

fn tell(waiters: Vec<Waiter>, result: &Result<(), String>, shared: &Shared) {
    for waiter in waiters {
        let result = result.clone().map_err(StoreError::Failed);
        match waiter {
            Waiter::Entries { callback, entries } => {
                shared.entries.fetch_add(entries, Ordering::Relaxed);
                callback.io_completed(result.map_err(io::Error::from));
            }
            // A send fails only if the waiter has gone.
            Waiter::Task(sender) => drop(sender.send(result)),
            Waiter::Thread(sender) => drop(sender.send(result)),
        }
    }
}

/// Writes the sync marker, which records how far the WAL is durable. The marker itself is not synced.
fn note_synced(db: &DB, sequence: u64, shared: &Shared) {
    if let Err(error) = db.put(SYNCED_KEY, codec::encode(&sequence)) {
        shared.fail(error.as_ref());
    }
}

fn hand_over(db: &DB, shared: &Shared) {
    if shared.failed.get().is_none()
        && let Err(error) = db.flush_wal(false)
    {
        shared.fail(error.as_ref());
    }
}

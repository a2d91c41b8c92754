//! One RocksDB with all groups of a node.

use std::{
    collections::HashMap,
    fs::{self, File, TryLockError},
    os::unix::fs::DirBuilderExt,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use protocol::{ShardId, codec};
use rocksdb::{ColumnFamily, DB, ErrorKind, Range, ReadOptions, ReadTier, WriteBatch};
use tokio::sync::Notify;

use crate::{
    access_counts,
    apply::{self, activations::ShardChange, meta::MetaChange},
    change_signals::ChangeSignals,
    checksum::{Checksums, Sum},
    compaction::{self, DeletedRanges},
    data_version::{self, DataVersion},
    error::{OpenError, StoreError},
    flusher::{FlushStats, Flusher},
    key_spaces::{
        Applied, CF_DEFAULT, CF_LOG, CF_STATE, FIRST_GENERATION, KeySpace, LOG_ENTRIES, generation_prefix, log_key,
        log_prefix, prefix_of,
    },
    keys::KeyReader,
    log_bound::{OverdueEntries, SnapshotsInUse},
    log_store::LogStore,
    options::{self, Options},
    outbox::Waiting,
    query::{MetaReader, ShardReader},
    recent::Recent,
    snapshot::SnapshotReceiver,
    space::Space,
    state_machine::StateMachine,
    types::GroupId,
    view::{Frozen, Live, View},
    wal,
};

pub(crate) const LOCK_FILE: &str = "whisp.lock";
/// Timeout for locking the data directory. An exiting process, or a child that it has forked and that has not called
/// `exec` yet, holds the lock briefly.
const LOCK_PATIENCE: Duration = Duration::from_secs(1);

/// Largest value that a non-blocking read decodes, in bytes.
const MAX_CACHED_READ: usize = 64 << 10;

/// Is notified of applied changes after their batch is written and before its replies are sent, so caches are current
/// before a write is acknowledged. Each group makes one call at a time. A small batch makes it on the Raft runtime, so
/// an observer should return quickly.
pub trait Observer: Send + Sync + 'static {
    fn meta_applied(&self, changes: &[MetaChange]);
    fn shard_applied(&self, shard: ShardId, changes: &[ShardChange]);
    fn work_unblocked(&self, _shard: ShardId, _work: &[crate::UnblockedWork]) {}
    fn timer_set(&self, _shard: ShardId) {}
}

/// The store cannot be closed, because other handles exist.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the store is still open: {handles} other handles")]
pub struct StillOpen {
    pub handles: usize,
}

/// Observes nothing.
impl Observer for () {
    fn meta_applied(&self, _changes: &[MetaChange]) {}
    fn shard_applied(&self, _shard: ShardId, _changes: &[ShardChange]) {}
}

/// The data of a node. Cheap to clone; closed when the last clone, log store, state machine and reader is dropped.
#[derive(Clone)]
pub struct Store {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    // Fields drop in this order: the final flush precedes closing the database, and the lock is released last.
    pub flusher: Flusher,
    pub db: Arc<DB>,
    groups: Mutex<HashMap<u32, Arc<Group>>>,
    pub options: Options,
    pub outbox: Waiting,
    pub space: Space,
    pub checksums: Checksums,
    pub change_signals: ChangeSignals,
    pub deleted_ranges: DeletedRanges,
    pub data_version: DataVersion,
    _lock: File,
}

/// A sentinel generation: the group was removed from this node.
pub(crate) const GONE: u32 = 0;

/// The error of a write to a group that is [`GONE`].
pub(crate) fn left() -> StoreError {
    StoreError::Failed("the group's replica was removed from this node".to_owned())
}

/// State shared by all handles of a group.
pub(crate) struct Group {
    /// The current generation, or [`GONE`]. Accessing the state takes the read lock, and switching takes the write
    /// lock.
    pub generation: RwLock<u32>,
    /// The highest generation allocated so far, so that none is used twice.
    pub last_generation: AtomicU32,
    /// Index of the last applied entry, once its changes were observed.
    pub applied: AtomicU64,
    /// Bytes appended to the log since the last step was full.
    pub log_bytes: AtomicU64,
    /// Notified when `log_bytes` reaches the step size.
    pub log_is_long: Notify,
    pub snapshots: SnapshotsInUse,
    pub overdue: OverdueEntries,
    /// Appended and not yet applied.
    pub recent: Recent,
}

impl Store {
    /// Opens the data in `dir`, or creates it. Blocks: reading the write-ahead log may take a second.
    ///
    /// A torn tail of the log (writes that were never acknowledged) is dropped and logged.
    ///
    /// # Errors
    /// [`OpenError`] if another process has it open, its version is unsupported, or durable data is corrupt.
    pub fn open(dir: &Path, options: Options) -> Result<Self, OpenError> {
        Self::open_with_jobs(dir, options, options::DEFAULT_BACKGROUND_JOBS)
    }

    /// Like [`Store::open`], with up to `background_jobs` concurrent flushes and compactions.
    ///
    /// # Errors
    /// As [`Store::open`].
    pub fn open_with_jobs(dir: &Path, options: Options, background_jobs: u16) -> Result<Self, OpenError> {
        let io = |source| OpenError::Io { dir: dir.to_owned(), source };
        #[cfg(target_arch = "x86_64")]
        if !(std::arch::is_x86_feature_detected!("sse4.2") && std::arch::is_x86_feature_detected!("pclmulqdq")) {
            return Err(OpenError::Processor);
        }
        // Only the owner may read the directory, which holds keys, parameters and results.
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(io)?;
        let lock = lock(dir)?;
        refuse_headless(dir)?;
        // This precedes any write, because it releases the reserve that a start on a full disk needs.
        let space = Space::watch(dir, options.min_free).map_err(io)?;
        if let Some(torn) = wal::drop_torn_tail(dir)? {
            tracing::warn!(
                file = %torn.file.display(), offset = torn.offset, dropped_bytes = torn.dropped, cause = torn.cause,
                "dropped the torn tail of the write-ahead log: writes that were never acknowledged"
            );
        }
        let db = open_database(dir, &options, background_jobs)?;
        let data_version = data_version::check(&db, dir)?;
        let db = Arc::new(db);
        let flusher = Flusher::start(db.clone(), options.faults.clone()).map_err(io)?;
        let (groups, outbox, checksums) = (Mutex::default(), Waiting::default(), Checksums::default());
        let change_signals = ChangeSignals::new();
        let deleted_ranges = DeletedRanges::default();
        let database = Arc::downgrade(&db);
        space.keep_room_for(move || database.upgrade().map_or(0, |db| compaction::working_space(&db)));
        let inner = Inner {
            flusher,
            db,
            groups,
            options,
            outbox,
            space,
            checksums,
            change_signals,
            deleted_ranges,
            data_version,
            _lock: lock,
        };
        let unreadable = |source| OpenError::Store { dir: dir.to_owned(), source };
        inner.load_groups().map_err(unreadable)?;
        let store = Self { inner: Arc::new(inner) };
        store.count_kept().map_err(unreadable)?;
        Ok(store)
    }

    /// The log of `group`. One per running group.
    pub fn log(&self, group: GroupId) -> LogStore {
        LogStore::new(self.inner.clone(), group)
    }

    /// The state machine of `group`, which notifies `observer` of applied changes. One per running group.
    pub fn state_machine(&self, group: GroupId, observer: Arc<dyn Observer>) -> StateMachine {
        StateMachine::new(self.inner.clone(), group, observer)
    }

    /// A reader of `meta` as applied on this node.
    pub fn meta(&self) -> MetaReader {
        MetaReader::new(self.inner.clone())
    }

    /// A reader of a shard as applied on this node.
    pub fn shard(&self, shard: ShardId) -> ShardReader {
        ShardReader::new(self.inner.clone(), shard)
    }

    /// Begins to receive a leader's snapshot, chunk by chunk, before openraft is asked to install it.
    pub fn receive_snapshot(&self, group: GroupId) -> SnapshotReceiver {
        SnapshotReceiver::new(self.inner.clone(), group)
    }

    /// Waits up to `within` for all other handles to be dropped, then closes the store. Blocks. Tasks of groups that
    /// were shut down may hold their handles briefly, and the directory cannot be reopened until all are dropped.
    ///
    /// # Errors
    /// [`StillOpen`] if another handle remains. The store then closes when the last one is dropped.
    pub fn close(self, within: Duration) -> Result<(), StillOpen> {
        let deadline = Instant::now() + within;
        let mut inner = self.inner;
        inner.checksums.stop();
        inner.deleted_ranges.stop(&inner.db);
        loop {
            inner = match Arc::try_unwrap(inner) {
                // Dropping performs the final flush and releases the lock.
                Ok(_last) => return Ok(()),
                Err(shared) => shared,
            };
            if Instant::now() >= deadline {
                return Err(StillOpen { handles: Arc::strong_count(&inner) - 1 });
            }
            thread::sleep(Duration::from_millis(1));
        }
    }

    /// The monitor of free disk space.
    pub fn space(&self) -> &Space {
        &self.inner.space
    }

    /// The numbers of fsyncs and of the entries that they made durable.
    pub fn flush_stats(&self) -> FlushStats {
        self.inner.flusher.stats()
    }

    /// Median duration of the recent syncs of the write-ahead log; zero before the first.
    pub fn fsync_latency(&self) -> Duration {
        self.inner.flusher.latency()
    }

    /// Waits until all earlier writes are durable. Blocks.
    ///
    /// # Errors
    /// [`StoreError::Failed`] if the disk failed.
    pub fn sync(&self) -> Result<(), StoreError> {
        self.inner.flusher.sync_blocking()
    }

    /// Like [`Self::sync`], without blocking the thread.
    ///
    /// # Errors
    /// [`StoreError::Failed`] if the disk failed.
    pub async fn sync_async(&self) -> Result<(), StoreError> {
        self.inner.flusher.sync().await
    }

    /// CRC-32 of all data of a group's state machine, and the index up to which it is applied: equal on all replicas at
    /// the same index. Reads everything.
    ///
    /// # Errors
    /// [`StoreError`] if the disk cannot be read.
    pub fn checksum(&self, group: GroupId) -> Result<(u64, u32), StoreError> {
        let view = self.inner.frozen(group, &self.inner.group(group));
        let applied = apply::get::<Applied>(&view, &())?.map_or(0, |id| id.index);
        let mut sum = Sum::default();
        sum.add_data(&view, || true)?;
        Ok((applied, sum.hasher.finalize()))
    }
}

impl Inner {
    /// The shared state of `id`. A group that did not exist when the database was opened begins empty.
    pub fn group(&self, id: GroupId) -> Arc<Group> {
        let mut groups = self.groups.lock();
        groups.entry(id.number()).or_insert_with(|| Arc::new(Group::new(FIRST_GENERATION, 0))).clone()
    }

    /// Drops the shared state of `id`, so that the next call of [`Self::group`] begins empty.
    pub fn forget_group(&self, id: GroupId) {
        self.groups.lock().remove(&id.number());
    }

    pub fn live(&self) -> Live<'_> {
        Live { db: &self.db, family: self.state() }
    }

    /// A snapshot of the group's state, which later applies and installations do not change.
    pub fn frozen(&self, id: GroupId, group: &Group) -> View<Frozen<'_>> {
        let generation = group.generation.read();
        let reads = Frozen { snapshot: self.db.snapshot(), family: self.state() };
        View { reads, prefix: generation_prefix(id, *generation) }
    }

    /// Reads `key` from the memtables and the block cache, so an async task may call it.
    ///
    /// # Errors
    /// [`StoreError::NotAtHand`] if the read would block, or the value exceeds [`MAX_CACHED_READ`].
    pub fn get_cached<S: KeySpace>(
        &self,
        id: GroupId,
        group: &Group,
        key: &S::Key,
    ) -> Result<Option<S::Value>, StoreError> {
        self.read_cached(id, group, &S::key(key), apply::value::<S>)
    }

    /// Like [`Self::get_cached`], for a value that `decode` reads.
    pub fn read_cached<T>(
        &self,
        id: GroupId,
        group: &Group,
        key: &[u8],
        decode: impl FnOnce(&[u8]) -> Result<T, StoreError>,
    ) -> Result<Option<T>, StoreError> {
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::BlockCache);
        let generation = group.generation.try_read().ok_or(StoreError::NotAtHand)?;
        let view = View { reads: self.live(), prefix: generation_prefix(id, *generation) };
        let value = self.db.get_pinned_cf_opt(self.state(), view.full_key(key), &options);
        access_counts::read(1, key.len() + value.iter().flatten().map(|bytes| bytes.len()).sum::<usize>());
        match value {
            Ok(None) => Ok(None),
            Ok(Some(bytes)) if bytes.len() <= MAX_CACHED_READ => decode(&bytes).map(Some),
            // The caller falls back to a blocking read, which reports any real failure.
            Ok(Some(_)) | Err(_) => Err(StoreError::NotAtHand),
        }
    }

    pub fn log(&self) -> &ColumnFamily {
        self.family(CF_LOG)
    }

    /// The approximate size on disk of a group's log from the index `first`, in bytes.
    pub fn log_size(&self, group: GroupId, first: u64) -> u64 {
        let (from, to) = (log_key(group, first), log_prefix(group, LOG_ENTRIES + 1));
        self.db.get_approximate_sizes_cf(self.log(), &[Range::new(&from, &to)]).iter().sum()
    }

    pub fn state(&self) -> &ColumnFamily {
        self.family(CF_STATE)
    }

    fn family(&self, name: &str) -> &ColumnFamily {
        self.db.cf_handle(name).expect("the database is opened with all column families")
    }

    /// Deletes all keys of a generation.
    pub fn delete_generation(&self, group: u32, generation: u32) -> Result<(), StoreError> {
        let mut batch = WriteBatch::default();
        let from = prefix_of(group, generation);
        batch.delete_range_cf(self.state(), from.to_vec(), apply::after_prefix(&from));
        self.flusher.write(&self.db, batch)
    }

    /// Finds each group's current generation and deletes all others, which a crash left behind: an interrupted snapshot
    /// installation, or the state that a snapshot replaced.
    fn load_groups(&self) -> Result<(), StoreError> {
        let mut current: HashMap<u32, u32> = HashMap::new();
        let mut leftovers = Vec::new();
        let mut iterator = self.db.raw_iterator_cf(self.state());
        iterator.seek_to_first();
        while let Some(key) = iterator.key() {
            let (group, generation) = split_prefix(key)?;
            if generation == 0 {
                // Generation 0 sorts first, so the current number is known before the others are visited.
                let number = codec::decode(iterator.value().unwrap_or_default())
                    .map_err(|error| StoreError::unreadable("the current generation number", &error))?;
                current.insert(group, number);
            } else if *current.entry(group).or_insert(FIRST_GENERATION) != generation {
                leftovers.push((group, generation));
            }
            iterator.seek(apply::after_prefix(&prefix_of(group, generation)));
        }
        iterator.status()?;
        drop(iterator);

        for (group, generation) in leftovers {
            tracing::info!(group, generation, "deleting data left by an interrupted snapshot installation");
            self.delete_generation(group, generation)?;
        }
        for (group, generation) in current {
            let view = View { reads: self.live(), prefix: prefix_of(group, generation) };
            let applied = apply::get::<Applied>(&view, &())?.map_or(0, |applied| applied.index);
            self.groups.lock().insert(group, Arc::new(Group::new(generation, applied)));
        }
        Ok(())
    }
}

fn split_prefix(key: &[u8]) -> Result<(u32, u32), StoreError> {
    let mut reader = KeyReader::new(key);
    reader.u32().zip(reader.u32()).ok_or_else(|| StoreError::Unreadable {
        what: "a state machine key".to_owned(),
        cause: "shorter than its prefix".to_owned(),
    })
}

impl Group {
    /// Returns a guard that prevents the group's removal from this node during a write.
    ///
    /// # Errors
    /// If the group was removed. A late task must not write data that a future replica of the group would find.
    pub fn stay(&self) -> Result<RwLockReadGuard<'_, u32>, StoreError> {
        let generation = self.generation.read();
        if *generation == GONE { Err(left()) } else { Ok(generation) }
    }

    pub(crate) fn new(generation: u32, applied: u64) -> Self {
        Self {
            generation: RwLock::new(generation),
            last_generation: AtomicU32::new(generation),
            applied: AtomicU64::new(applied),
            log_bytes: AtomicU64::new(0),
            log_is_long: Notify::new(),
            snapshots: SnapshotsInUse::default(),
            overdue: OverdueEntries::default(),
            recent: Recent::default(),
        }
    }

    /// Counts appended bytes, and wakes [`crate::keep_log_short`] when a step is full.
    pub fn appended(&self, bytes: u64) {
        let before = self.log_bytes.fetch_add(bytes, Ordering::Relaxed);
        if before + bytes >= crate::config::LOG_STEP_BYTES {
            self.log_is_long.notify_one();
        }
    }
}

/// Locks the directory for this process. RocksDB takes its own lock too late, after the WAL has been checked.
pub(crate) fn lock(dir: &Path) -> Result<File, OpenError> {
    let file = File::options().create(true).truncate(false).write(true).open(dir.join(LOCK_FILE));
    acquire(file.map_err(|source| OpenError::Io { dir: dir.to_owned(), source })?, File::try_lock, dir)
}

/// Locks `file`, the [`LOCK_FILE`] of `dir`.
pub(crate) fn acquire(
    file: File,
    try_lock: fn(&File) -> Result<(), TryLockError>,
    dir: &Path,
) -> Result<File, OpenError> {
    let io = |source| OpenError::Io { dir: dir.to_owned(), source };
    let deadline = Instant::now() + LOCK_PATIENCE;
    loop {
        match try_lock(&file) {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => thread::sleep(Duration::from_millis(10)),
            Err(TryLockError::WouldBlock) => {
                return Err(OpenError::InUse { dir: dir.to_owned(), detail: format!("{LOCK_FILE} is held") });
            }
            Err(TryLockError::Error(source)) => return Err(io(source)),
        }
    }
}

/// Rejects a directory that has data but no `CURRENT`, which RocksDB would overwrite with a new database.
fn refuse_headless(dir: &Path) -> Result<(), OpenError> {
    if dir.join("CURRENT").exists() {
        return Ok(());
    }
    for entry in fs::read_dir(dir).map_err(|source| OpenError::Io { dir: dir.to_owned(), source })? {
        let path = entry.map_err(|source| OpenError::Io { dir: dir.to_owned(), source })?.path();
        // A crash during creation leaves at most a manifest.
        if is_data(&path) {
            return Err(OpenError::Damaged {
                dir: dir.to_owned(),
                detail: format!("the file CURRENT is missing, though there is data such as {}", path.display()),
            });
        }
    }
    Ok(())
}

fn is_data(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "sst" || extension == "log")
}

fn open_database(dir: &Path, options: &Options, background_jobs: u16) -> Result<DB, OpenError> {
    let database = options::database(options, background_jobs);
    if dir.join("CURRENT").exists() {
        let families = DB::list_cf(&database, dir).map_err(|error| open_error(dir, &error))?;
        if families.iter().any(|name| ![CF_DEFAULT, CF_LOG, CF_STATE].contains(&name.as_str())) {
            // Only a newer version has other families. A normal open would fail, so its version is read read-only.
            let found = data_version::peek(dir).map(|(found, _)| found).filter(|found| *found > data_version::NEWEST);
            let found = found.unwrap_or(data_version::NEWEST + 1);
            return Err(OpenError::NewerVersion { dir: dir.to_owned(), found, known: data_version::NEWEST });
        }
    }
    DB::open_cf_descriptors(&database, dir, options::families(options)).map_err(|error| open_error(dir, &error))
}

fn open_error(dir: &Path, error: &rocksdb::Error) -> OpenError {
    let (dir, detail) = (dir.to_owned(), error.to_string());
    match error.kind() {
        ErrorKind::IOError if detail.contains("lock") => OpenError::InUse { dir, detail },
        ErrorKind::IOError if !detail.contains("No such file") => {
            OpenError::Io { dir, source: std::io::Error::other(detail) }
        }
        _ => OpenError::Damaged { dir, detail },
    }
}

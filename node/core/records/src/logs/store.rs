//! The output of the apps that ran on this node, in files outside Raft.
//!
//! Containers only queue lines. One task writes them, and removes the oldest of an app that exceeds its `limits.logs`.
//! When the store is full, the namespace that uses the most gives way, so none loses lines while it is within an equal
//! share. Like records, the lines outlive their app and its user until they expire or are purged.
//!
//! Each generation of a namespace has its own logs, so that a purge hides exactly the earlier ones, whenever they are written.

use std::{
    collections::BTreeMap,
    fs::{DirBuilder, File},
    io,
    os::unix::fs::DirBuilderExt,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use protocol::{ActivationId, ByteSize, EntityName};
use tokio::sync::Notify;
use whisp_base::fair_permits::FairPermits;
use whisp_base::{live::LiveSetting, task};
use whisp_cluster::raft::Groups;
use whisp_containers::{app::OutputSink, logs::Stream};
use whisp_entities::resolved::ResolvedAction;

use super::{
    ProcessLabel,
    intake::{Intake, Loss, Source, Stamps},
    now,
    segments::{Entry, Found, Segments},
};

/// The pause after a write, in which lines accumulate.
const FLUSH_INTERVAL: Duration = Duration::from_millis(100);
/// How often an idle store looks for expired lines.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(600);
/// Searches that read the disk at once.
const CONCURRENT_SEARCHES: usize = 2;
const DISK_SHORT: &str = "its disk is almost full";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreLimits {
    pub max_size: ByteSize,
    pub retention: Duration,
}

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct AppLogs(pub(super) Arc<Store>);

#[derive(Debug)]
pub(super) struct Store {
    pub dir: PathBuf,
    limits: LiveSetting<StoreLimits>,
    stamps: Stamps,
    /// By their [`log_key`]. Never locked during I/O.
    logs: Mutex<BTreeMap<String, Arc<AppLog>>>,
    /// No line up to this stamp is still queued, so readers stop here.
    pub written: AtomicU64,
    /// Why the latest lines were not written.
    pub problem: Mutex<Option<String>>,
    has_output: Notify,
    flushing: Mutex<()>,
    pub searches: FairPermits,
}

#[derive(Debug)]
pub(super) struct AppLog {
    /// Its [`log_key`].
    app: String,
    /// `limits.logs` of the version that started last, in bytes.
    limit: AtomicU64,
    intake: Mutex<Intake>,
    pub segments: Mutex<Segments>,
}

impl AppLog {
    /// The namespace and `[package/]name`.
    pub fn names(&self) -> (&str, &str) {
        self.split_generation().0.split_once('/').unwrap_or_default()
    }

    pub fn generation(&self) -> u64 {
        self.split_generation().1
    }

    fn split_generation(&self) -> (&str, u64) {
        let split = self.app.rsplit_once('#').and_then(|(names, number)| Some((names, number.parse().ok()?)));
        split.unwrap_or((&self.app, 0))
    }
}

/// `NAMESPACE/NAME`, followed by `#GENERATION` unless that is 0.
pub fn log_key(namespace: &EntityName, generation: u64, name: &str) -> String {
    if generation > 0 { format!("{namespace}/{name}#{generation}") } else { format!("{namespace}/{name}") }
}

impl AppLogs {
    /// Opens or creates the store in `dir`. Blocks.
    ///
    /// # Errors
    /// If its files cannot be read.
    pub fn open(dir: PathBuf, limits: LiveSetting<StoreLimits>) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        let store = Store {
            dir,
            limits,
            stamps: Stamps::default(),
            logs: Mutex::default(),
            written: AtomicU64::new(0),
            problem: Mutex::default(),
            has_output: Notify::new(),
            flushing: Mutex::default(),
            searches: FairPermits::new(CONCURRENT_SEARCHES),
        };
        for found in Found::all(&store.dir)? {
            store.log(found.app.clone()).segments.lock().adopt(found);
        }
        for log in store.all() {
            let mut segments = log.segments.lock();
            segments.recover(&store.dir)?;
            store.stamps.advance_to(segments.last());
        }
        store.written.store(store.stamps.last(), Ordering::SeqCst);
        Ok(Self(Arc::new(store)))
    }

    /// The sink for a container that runs `process` of `action`, and writes to the log `key`.
    pub fn sink(&self, key: String, action: &ResolvedAction, process: &str, task: Option<ActivationId>) -> OutputSink {
        let limit = ByteSize::mib(action.action.limits.logs_mb.into());
        let label = ProcessLabel { version: &action.version, process, task };
        self.sink_of(key, label, limit)
    }

    pub fn sink_of(&self, app: String, label: ProcessLabel<'_>, limit: ByteSize) -> OutputSink {
        if limit.bytes() == 0 {
            return Box::new(|_, _| {});
        }
        let log = self.0.log(app);
        log.limit.store(limit.bytes(), Ordering::Relaxed);
        label.version.clone_into(&mut log.intake.lock().version);
        let sources = ["stdout", "stderr"].map(|stream| Source::new(stream, &label.to_string()));
        let mut writer = Writer { store: Arc::clone(&self.0), log, sources };
        Box::new(move |stream, bytes| writer.write(stream, bytes))
    }

    pub fn count(&self, namespace: &str) -> usize {
        self.0.select(namespace, None).len()
    }

    /// Deletes the logs of `namespace`, and discards what its running containers still write. Blocks.
    pub fn purge(&self, namespace: &str) -> io::Result<()> {
        self.purge_before(namespace, u64::MAX)
    }

    /// [`Self::purge`] for the generations before `generation`.
    pub fn purge_before(&self, namespace: &str, generation: u64) -> io::Result<()> {
        let store = &self.0;
        let _no_writes = store.flushing.lock();
        for log in store.select(namespace, None).into_iter().filter(|log| log.generation() < generation) {
            while !log.segments.lock().list.is_empty() {
                log.segments.lock().remove_oldest(&store.dir)?;
            }
            // A power failure must not bring the files back.
            File::open(&store.dir)?.sync_all()?;
            store.logs.lock().remove(&log.app);
        }
        Ok(())
    }

    /// Writes what apps queue, except while the disk of `groups` is short. Never returns.
    pub async fn run(self, groups: Groups) {
        loop {
            let is_settled = self.flush(groups.store().space().was_short()).await;
            tokio::time::sleep(FLUSH_INTERVAL).await;
            if is_settled {
                let _ = tokio::time::timeout(EXPIRY_INTERVAL, self.0.has_output.notified()).await;
            }
        }
    }

    /// See [`Store::flush`].
    pub async fn flush(&self, is_disk_short: bool) -> bool {
        let store = Arc::clone(&self.0);
        task::blocking(move || store.flush(is_disk_short, Instant::now())).await.unwrap_or(true)
    }
}

impl Store {
    fn log(&self, app: String) -> Arc<AppLog> {
        let new = |app: &String| {
            let (limit, intake) = (AtomicU64::new(u64::MAX), Mutex::new(Intake::new(Instant::now())));
            Arc::new(AppLog { app: app.clone(), limit, intake, segments: Mutex::default() })
        };
        Arc::clone(self.logs.lock().entry(app).or_insert_with_key(new))
    }

    /// Sorted by namespace.
    fn all(&self) -> Vec<Arc<AppLog>> {
        self.logs.lock().values().cloned().collect()
    }

    /// The logs of `namespace`, or the one of its app `name`.
    pub fn select(&self, namespace: &str, name: Option<&str>) -> Vec<Arc<AppLog>> {
        let (logs, prefix) = (self.logs.lock(), format!("{namespace}/"));
        let own = logs.range(prefix.clone()..).take_while(|(app, _)| app.starts_with(&prefix)).map(|(_, log)| log);
        own.filter(|log| name.is_none_or(|name| log.names().1 == name)).cloned().collect()
    }

    /// Writes the queued lines and enforces the limits. Returns whether nothing is left to write or report.
    pub fn flush(&self, is_disk_short: bool, at: Instant) -> bool {
        let _only_one = self.flushing.lock();
        if !is_disk_short {
            self.all().iter().for_each(|log| log.intake.lock().report(&self.stamps, at));
        }
        // A line is stamped and queued under one lock, so the loop below finds all lines up to this stamp.
        let upto = self.stamps.last();
        let (logs, mut problem, mut has_written) = (self.all(), None, false);
        for log in &logs {
            let queued = log.intake.lock().take();
            let mut rest = queued.as_slice();
            if !is_disk_short && let Err(error) = log.segments.lock().append(&self.dir, &log.app, &mut rest) {
                problem = Some(error.to_string());
            }
            has_written |= rest.len() < queued.len();
            log.intake.lock().lose(Loss::Disk, Entry::all(rest).map(|entry| entry.lines()).sum());
        }
        self.written.store(upto, Ordering::SeqCst);
        problem = problem.or(self.trim(&logs).err().map(|error| error.to_string()));
        let is_settled = logs.iter().all(|log| log.intake.lock().is_empty());
        if is_disk_short && !is_settled {
            problem = Some(DISK_SHORT.to_owned());
        }
        if problem.is_some() || has_written {
            self.note(problem);
        }
        self.forget_unused(logs);
        is_settled
    }

    fn note(&self, problem: Option<String>) {
        match (std::mem::replace(&mut *self.problem.lock(), problem.clone()), problem) {
            (None, Some(cause)) => tracing::warn!(cause, "failed to store the output of apps"),
            (Some(_), None) => tracing::info!("storing the output of apps again"),
            _ => {}
        }
    }

    /// Removes the oldest segments until every limit holds.
    fn trim(&self, logs: &[Arc<AppLog>]) -> io::Result<()> {
        let expired = now().saturating_sub(self.limits.retention.as_nanos().try_into().unwrap_or(u64::MAX));
        for log in logs {
            let (mut segments, limit) = (log.segments.lock(), log.limit.load(Ordering::Relaxed));
            while segments.list.front().is_some_and(|oldest| segments.bytes > limit || oldest.last < expired) {
                segments.remove_oldest(&self.dir)?;
            }
        }
        let size = |log: &Arc<AppLog>| log.segments.lock().bytes;
        let mut namespaces: Vec<_> = logs
            .chunk_by(|a, b| a.names().0 == b.names().0)
            .map(|apps| (apps.iter().map(size).sum::<u64>(), apps))
            .collect();
        while namespaces.iter().map(|(bytes, _)| bytes).sum::<u64>() > self.limits.max_size.bytes()
            && let Some((bytes, apps)) = namespaces.iter_mut().max_by_key(|(bytes, _)| *bytes)
            && let Some(largest) = apps.iter().max_by_key(|log| size(log))
        {
            largest.segments.lock().remove_oldest(&self.dir)?;
            *bytes = apps.iter().map(size).sum();
        }
        Ok(())
    }

    /// Forgets the apps that have neither lines nor a container.
    fn forget_unused(&self, logs: Vec<Arc<AppLog>>) {
        for log in logs.into_iter().filter(|log| log.segments.lock().list.is_empty()) {
            let mut known = self.logs.lock();
            // The map and this loop hold one reference each, and only the map hands out new ones.
            if Arc::strong_count(&log) == 2 && log.intake.lock().is_empty() {
                known.remove(&log.app);
            }
        }
    }
}

/// The output of one container.
struct Writer {
    store: Arc<Store>,
    log: Arc<AppLog>,
    /// By [`Stream`].
    sources: [Source; 2],
}

impl Writer {
    fn write(&mut self, stream: Stream, bytes: &[u8]) {
        self.log.intake.lock().write(&mut self.sources[stream as usize], bytes, &self.store.stamps, Instant::now());
        self.store.has_output.notify_one();
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.sources.iter_mut().for_each(|source| self.log.intake.lock().finish(source, &self.store.stamps));
        self.store.has_output.notify_one();
    }
}

//! Collects each activation's logs from the Docker engine, continuing where the previous activation ended.
//!
//! The log driver splits, timestamps and orders lines. The file of the `local` driver is read directly if accessible.
//! Otherwise one API log stream is followed for the container's lifetime, which costs the engine far more. Either way no
//! line is duplicated or lost between activations.

use std::{
    collections::VecDeque,
    convert::Infallible,
    path::PathBuf,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bollard::{
    container::LogOutput,
    query_parameters::{KillContainerOptions, LogsOptionsBuilder},
};
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};
use protocol::ByteSize;
use tokio::{
    sync::mpsc,
    time::{self, Instant},
};
use whisp_base::{backoff::Backoff, clock};

use super::{
    engine::{Call, Engine, EngineError},
    log_file::LogFile,
};
use crate::{
    backend::{CollectedLogs, LogRequest},
    logs::{IdleLog, LogBuffer, LogMask, LogWatcher, SILENCE, Stream, longest_wait},
};

/// Delay before reading logs during an activation. Shorter activations cannot fill the files that the engine retains,
/// and nobody follows them.
const DRAIN_DELAY: Duration = Duration::from_millis(300);

/// Without sentinels, logs count as complete after this quiet period, since the engine may still be copying lines. The
/// first value applies if the container will be reused, the second otherwise.
const QUIET_PERIOD: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(200));

/// Capacity of the log stream channel, in entries of at most 16 KiB.
const STREAM_CAPACITY: usize = 64;

/// How much output of later activations may arrive ahead of a sentinel before that sentinel counts as missing.
const MAX_READ_AHEAD: usize = 16 << 20;

/// Entries that are requested again after a log stream has ended.
const FINAL_TAIL: usize = 1000;

/// Initial and maximum interval for polling the log file. Starts short because a write is likely imminent.
const POLL_INTERVAL: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(64));

/// The log of one container.
#[derive(Debug)]
pub(super) struct Logs {
    engine: Engine,
    container: String,
    /// The driver's log file, if accessible. Moves to `entries` on first use.
    file: Option<LogFile>,
    /// The entry source, chosen on first use and read from the beginning.
    entries: Option<Entries>,
    /// Entries of later activations that arrived ahead of an earlier one's sentinel. They are read first.
    read_ahead: VecDeque<Entry>,
    /// The newest entry from the source.
    last: Option<Entry>,
    /// A collection was unreliable, so all later ones are too.
    is_unreliable: bool,
    is_broken: bool,
    /// The container has exited and its log is complete.
    has_exited: bool,
    buffer: LogBuffer,
    pub idle_log: Option<IdleLog>,
}

/// Where entries come from.
#[derive(Debug)]
enum Entries {
    File(LogFile),
    Stream(mpsc::Receiver<Result<Entry, Broken>>),
}

/// Where the lines of an activation end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// At the runtime's sentinel lines.
    Sentinels,
    /// At about the current end of the log; no sentinels are expected.
    Now,
    /// At the end of the log of an exited container.
    OfContainer,
}

/// Reading failed before the end of the log.
#[derive(Debug)]
pub(super) struct Broken;

/// One record of the log driver: a line of output, or 16 KiB of a longer one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub stream: Stream,
    /// RFC 3339, at most 30 characters.
    pub time: String,
    /// Includes the newline if the entry ends a line.
    pub message: Bytes,
}

impl Logs {
    pub fn new(engine: Engine, container: String, capacity: ByteSize) -> Self {
        Self {
            engine,
            container,
            file: None,
            entries: None,
            read_ahead: VecDeque::new(),
            last: None,
            is_unreliable: false,
            is_broken: false,
            has_exited: false,
            buffer: LogBuffer::new(capacity),
            idle_log: None,
        }
    }

    /// Opens the driver's log file if accessible. Done eagerly because it may be rotated before the first read.
    pub fn locate(&mut self, path: PathBuf) {
        self.file = LogFile::open(path).ok();
    }

    pub fn set_mask(&mut self, mask: &Arc<LogMask>) {
        self.buffer.set_mask(mask);
    }

    /// Reads entries into the buffer forever. Cancel safe: each entry is received and buffered in one step.
    pub async fn drain(&mut self, watcher: Option<&dyn LogWatcher>) -> Infallible {
        time::sleep(DRAIN_DELAY).await;
        while let Some(Ok(entry)) = self.next().await {
            self.take(&entry);
            if let Some(watcher) = watcher {
                self.buffer.share(watcher);
            }
        }
        std::future::pending().await
    }

    /// Ends the activation, whose lines are all those up to `end`.
    pub async fn collect(&mut self, request: LogRequest, end: End) -> CollectedLogs {
        if request.limit.bytes() == 0 && self.entries.is_none() {
            return CollectedLogs::default(); // all activations in this container have the same limit
        }
        let longest = longest_wait(request.limit);
        self.has_exited |= end == End::OfContainer;
        let mut complete = match end {
            End::Sentinels => self.read_to_sentinels(longest, || false).await,
            // The log is certain to end, so a quiet period only means that the engine is slow.
            End::OfContainer => time::timeout(longest, self.read_to_end()).await.is_ok_and(|whole| whole),
            End::Now => {
                let settled = if request.developer_error { QUIET_PERIOD.1 } else { QUIET_PERIOD.0 };
                // File contents are readable at once; streamed entries may still be in flight.
                let newest = match self.entries() {
                    Entries::File(_) => Ok(None),
                    Entries::Stream(_) => self.tail(1).await.map(|mut newest| newest.pop()),
                };
                match newest {
                    Ok(newest) => time::timeout(longest, self.read_to(newest, settled)).await.is_ok_and(|whole| whole),
                    Err(_) => false,
                }
            }
        };
        // The engine withholds a line without a newline until the container exits.
        let was_interrupted = end == End::Now && request.developer_error && !self.buffer.is_complete();
        let must_exit = was_interrupted && request.limit.bytes() > 0;
        if must_exit && self.kill().await {
            self.has_exited = true;
            complete &= time::timeout(longest, self.read_to_end()).await.is_ok_and(|whole| whole);
        }
        let mut logs = self.buffer.collect(request, !complete, clock::now());
        logs.unreliable |= must_exit || self.is_unreliable;
        logs
    }

    /// Passes the entries that have arrived to the idle log. No activation may be running.
    pub async fn flush_idle(&mut self, has_exited: bool) {
        self.has_exited |= has_exited;
        // An action without logs has no source, and needs none.
        if self.idle_log.is_none() || self.entries.is_none() {
            return;
        }
        let deadline = Instant::now() + SILENCE;
        if self.has_exited {
            let _ = time::timeout_at(deadline, self.read_to_end()).await;
        }
        while Instant::now() < deadline
            && let Some(Some(Ok(entry))) = tokio::task::unconstrained(self.next()).now_or_never()
        {
            self.take(&entry);
            self.pass_to_idle_log();
            tokio::task::consume_budget().await;
        }
        self.buffer.end_lines(clock::now());
        self.pass_to_idle_log();
    }

    fn pass_to_idle_log(&mut self) {
        if let Some(log) = &mut self.idle_log {
            log.take_from(&mut self.buffer);
        }
    }

    /// Ends an activation at its sentinels. Later activations may write to the log once `has_successor` is set.
    pub async fn collect_overlapped(&mut self, request: LogRequest, has_successor: Arc<AtomicBool>) -> CollectedLogs {
        let has_successor = || has_successor.load(Ordering::SeqCst);
        let complete = self.read_to_sentinels(longest_wait(request.limit), has_successor).await;
        let logs = self.buffer.collect(request, !complete, clock::now());
        self.is_unreliable |= logs.unreliable;
        logs
    }

    /// Kills the container and waits for its exit. Returns false if that failed, for example because it has exited.
    async fn kill(&self) -> bool {
        let container = self.container.clone();
        let killed = self.engine.call(Call::Remove, |docker| async move {
            docker.kill_container(&container, None::<KillContainerOptions>).await
        });
        let killed = killed.await.inspect_err(|error| {
            tracing::debug!(container = self.container, %error, "failed to kill container");
        });
        killed.is_ok()
    }

    /// Reads until both sentinels arrive. Gives up after a quiet period, since they may never come.
    ///
    /// The engine copies the two streams independently, so one may continue with the next activation's output before
    /// the other has had its sentinel. Those entries are kept for the next collection.
    async fn read_to_sentinels(&mut self, longest: Duration, has_successor: impl Fn() -> bool) -> bool {
        let latest = Instant::now() + longest;
        let (mut ahead, mut ahead_bytes) = (VecDeque::new(), 0);
        while !self.buffer.is_complete() && ahead_bytes <= MAX_READ_AHEAD {
            let soon = latest.min(Instant::now() + SILENCE);
            let Ok(Some(Ok(entry))) = time::timeout_at(soon, self.next()).await else { break };
            if self.buffer.has_sentinel(entry.stream) && has_successor() {
                ahead_bytes += size_of::<Entry>() + entry.time.len() + entry.message.len();
                ahead.push_back(entry);
            } else {
                self.take(&entry);
            }
        }
        ahead.append(&mut self.read_ahead);
        self.read_ahead = ahead;
        self.buffer.is_complete()
    }

    async fn read_to_end(&mut self) -> bool {
        while let Some(next) = self.next().await {
            let Ok(entry) = next else { return false };
            self.take(&entry);
        }
        if matches!(self.entries, Some(Entries::File(_))) {
            return true;
        }
        // The engine may end a followed stream before it has sent what the container wrote last.
        let Ok(tail) = self.tail(FINAL_TAIL).await else { return false };
        let seen = tail.iter().rposition(|entry| self.last.as_ref() == Some(entry)).map_or(0, |last| last + 1);
        let has_gap = seen == 0 && tail.len() == FINAL_TAIL;
        tail.iter().skip(seen).for_each(|entry| self.take(entry));
        self.last = tail.into_iter().skip(seen).next_back().or(self.last.take());
        !has_gap
    }

    /// Reads through `newest`, then until the log has been quiet for `settled`.
    async fn read_to(&mut self, newest: Option<Entry>, settled: Duration) -> bool {
        while newest.is_some() && self.last != newest {
            let Some(Ok(entry)) = self.next().await else { return false };
            self.take(&entry);
        }
        while let Ok(Some(next)) = time::timeout(settled, self.next()).await {
            let Ok(entry) = next else { return false };
            self.take(&entry);
        }
        true
    }

    /// The last `count` entries.
    async fn tail(&self, count: usize) -> Result<Vec<Entry>, EngineError> {
        let container = self.container.clone();
        let options =
            LogsOptionsBuilder::new().stdout(true).stderr(true).timestamps(true).tail(&count.to_string()).build();
        let read = self.engine.call(Call::Logs, |docker| async move {
            let mut tail = Vec::new();
            let mut entries = pin!(docker.logs(&container, Some(options)));
            while let Some(entry) = entries.next().await {
                tail.extend(Entry::parse(entry?));
            }
            Ok(tail)
        });
        read.await
    }

    /// The next entry; `None` when there will be no more. Cancel safe.
    async fn next(&mut self) -> Option<Result<Entry, Broken>> {
        if let Some(entry) = self.read_ahead.pop_front() {
            return Some(Ok(entry));
        }
        if self.is_broken {
            return Some(Err(Broken));
        }
        let has_exited = self.has_exited;
        let next = match self.entries() {
            Entries::File(file) => next_of(file, has_exited).await,
            Entries::Stream(entries) => entries.recv().await,
        };
        match &next {
            Some(Ok(entry)) => self.last = Some(entry.clone()),
            Some(Err(Broken)) => self.is_broken = true,
            None => {}
        }
        next
    }

    fn entries(&mut self) -> &mut Entries {
        let Self { engine, container, file, entries, .. } = self;
        entries.get_or_insert_with(|| match file.take() {
            Some(file) => Entries::File(file),
            None => Entries::Stream(follow(engine, container.clone())),
        })
    }

    fn take(&mut self, entry: &Entry) {
        self.buffer.push_entry(entry.stream, &entry.time, &entry.message);
    }
}

/// Waits for the next entry. Returns `None` at the end of the file if the container has exited. Cancel safe.
async fn next_of(file: &mut LogFile, has_exited: bool) -> Option<Result<Entry, Broken>> {
    let mut backoff = POLL_INTERVAL;
    loop {
        // Yield periodically: the file may hold megabytes of entries.
        tokio::task::consume_budget().await;
        match file.next() {
            Ok(None) if !has_exited => backoff.sleep().await,
            Ok(next) => return next.map(Ok),
            Err(error) => {
                tracing::warn!(%error, "failed to read container log file");
                return Some(Err(Broken));
            }
        }
    }
}

/// All entries of `container` from the first one on, as they are written.
pub(super) fn follow(engine: &Engine, container: String) -> mpsc::Receiver<Result<Entry, Broken>> {
    let (sender, entries) = mpsc::channel(STREAM_CAPACITY);
    let client = engine.clone();
    engine.runtime().spawn(async move {
        let reason = tokio::select! {
            reason = forward(&client, &container, &sender) => reason,
            // Nobody listens any more.
            () = sender.closed() => None,
        };
        if let Some(reason) = reason {
            tracing::debug!(container, reason, "container log stream failed");
            // The receiver may have been dropped.
            drop(sender.send(Err(Broken)).await);
        }
    });
    entries
}

/// Forwards entries until the stream ends. Returns the reason if it failed.
async fn forward(engine: &Engine, container: &str, to: &mpsc::Sender<Result<Entry, Broken>>) -> Option<String> {
    let docker = match engine.client().await {
        Ok(docker) => docker,
        Err(error) => return Some(error.to_string()),
    };
    let options = LogsOptionsBuilder::new().follow(true).stdout(true).stderr(true).timestamps(true).build();
    let mut outputs = pin!(docker.logs(container, Some(options)));
    while let Some(output) = outputs.next().await {
        match output.map(Entry::parse) {
            Ok(Some(entry)) => to.send(Ok(entry)).await.ok()?,
            Ok(None) => return Some("the Docker engine sent logs in an unrecognized format".to_owned()),
            Err(error) => return Some(error.to_string()),
        }
    }
    None
}

impl Entry {
    fn parse(output: LogOutput) -> Option<Self> {
        let (stream, line) = match output {
            LogOutput::StdOut { message } => (Stream::Stdout, message),
            LogOutput::StdErr { message } => (Stream::Stderr, message),
            LogOutput::StdIn { .. } | LogOutput::Console { .. } => return None,
        };
        let end = memchr::memchr(b' ', &line)?;
        let time = std::str::from_utf8(&line[..end]).ok()?.to_owned();
        Some(Self { stream, time, message: line.slice(end + 1..) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_taken_apart() {
        let message = Bytes::from_static(b"2019-10-01T12:00:00.123456789Z hello world\n");
        let entry = Entry::parse(LogOutput::StdErr { message }).unwrap();
        assert_eq!((entry.stream, entry.time.as_str()), (Stream::Stderr, "2019-10-01T12:00:00.123456789Z"));
        assert_eq!(entry.message, "hello world\n");
        assert_eq!(Entry::parse(LogOutput::Console { message: Bytes::from_static(b"a b") }), None);
        assert_eq!(Entry::parse(LogOutput::StdOut { message: Bytes::from_static(b"nothing") }), None);
    }
}

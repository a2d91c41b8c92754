//! Lets other threads read the log of an activation while it runs.
//!
//! A container shares its lines only once it has begun to drain its output, so a short activation pays nothing. The
//! lines move instead of being copied, and move back for the record.

use std::{collections::VecDeque, fmt, ops::Range, sync::Arc};

use parking_lot::Mutex;
use protocol::{ActivationId, ByteSize};

use super::{ConcurrentLogs, Line, LogBuffer};

/// Receives the log of one activation, once it can be read.
pub trait LogWatcher: fmt::Debug + Send + Sync {
    fn activation(&self) -> ActivationId;

    /// `log` replaces any earlier one. Must not block.
    fn attach(&self, log: LiveLog);
}

/// The lines of a running activation, as its record will hold them. It is empty after they were collected.
#[derive(Debug, Clone)]
pub struct LiveLog(Source);

#[derive(Debug, Clone)]
enum Source {
    Shared(Arc<Mutex<Shared>>),
    Concurrent(Arc<ConcurrentLogs>, ActivationId),
}

/// The first lines of a [`LogBuffer`].
#[derive(Debug, Default)]
pub(super) struct Shared {
    pub lines: VecDeque<Line>,
    overflowed: bool,
}

impl LiveLog {
    pub(crate) fn concurrent(logs: Arc<ConcurrentLogs>, id: ActivationId) -> Self {
        Self(Source::Concurrent(logs, id))
    }

    /// The number of lines within `limit`, and whether there were more.
    pub fn count(&self, limit: ByteSize) -> (usize, bool) {
        self.with_lines(|lines, overflowed| {
            let mut total = 0;
            let count = lines.iter().position(|line| {
                total += line.driver_bytes;
                total > limit.bytes()
            });
            (count.unwrap_or(lines.len()), overflowed || count.is_some())
        })
    }

    /// The lines of `range`, until they have at least `bytes`.
    pub fn read(&self, range: Range<usize>, bytes: usize) -> Vec<String> {
        self.with_lines(|lines, _| {
            let mut total = 0;
            let within = lines.iter().take(range.end).skip(range.start).take_while(|line| {
                let before = total;
                total += line.text.len();
                before < bytes
            });
            within.map(|line| line.text.clone()).collect()
        })
    }

    fn with_lines<T: Default>(&self, read: impl FnOnce(&VecDeque<Line>, bool) -> T) -> T {
        match &self.0 {
            Source::Shared(shared) => {
                let shared = shared.lock();
                read(&shared.lines, shared.overflowed)
            }
            Source::Concurrent(logs, id) => {
                logs.with_running(*id, |buffer| read(&buffer.lines, buffer.overflowed)).unwrap_or_default()
            }
        }
    }
}

impl LogBuffer {
    /// Makes the lines so far readable for `watcher`, until the next collection.
    pub(crate) fn share(&mut self, watcher: &dyn LogWatcher) {
        if self.lines.is_empty() && !self.overflowed {
            return;
        }
        let shared = self.shared.get_or_insert_with(|| {
            let shared = Arc::default();
            watcher.attach(LiveLog(Source::Shared(Arc::clone(&shared))));
            shared
        });
        let mut shared = shared.lock();
        shared.lines.append(&mut self.lines);
        shared.overflowed = self.overflowed;
    }

    /// Takes the shared lines back.
    pub(super) fn unshare(&mut self) {
        if let Some(shared) = self.shared.take() {
            let mut lines = std::mem::take(&mut *shared.lock()).lines;
            lines.append(&mut self.lines);
            self.lines = lines;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;
    use crate::logs::{LogRequest, Stream};

    const LIMIT: ByteSize = ByteSize(1000);
    const REQUEST: LogRequest = LogRequest { limit: LIMIT, wait_for_sentinels: false, developer_error: false };

    #[derive(Debug, Default)]
    struct Watcher(Mutex<Option<LiveLog>>);

    impl LogWatcher for Watcher {
        fn activation(&self) -> ActivationId {
            ActivationId::from_bytes([1; 16])
        }

        fn attach(&self, log: LiveLog) {
            *self.0.lock() = Some(log);
        }
    }

    fn write(buffer: &mut LogBuffer, text: &str, watcher: &Watcher) -> LiveLog {
        buffer.push(Stream::Stdout, text.as_bytes(), UNIX_EPOCH);
        buffer.share(watcher);
        watcher.0.lock().clone().unwrap()
    }

    #[test]
    fn shared_lines_begin_the_record_and_those_of_the_next_activation_stay_hidden() {
        let mut buffer = LogBuffer::new(LIMIT);
        let log = write(&mut buffer, "one\ntwo\nthr", &Watcher::default());
        let live = log.read(0..9, 1000);
        assert_eq!((live.len(), log.read(1..2, 1000), log.read(0..2, 1)), (2, live[1..].to_vec(), live[..1].to_vec()));
        assert!(buffer.find_recent(|line| line.find("two")).is_some());
        buffer.push(Stream::Stdout, b"ee\n", UNIX_EPOCH);
        let record = buffer.collect(REQUEST, false, UNIX_EPOCH).lines;
        assert!(record.len() == 3 && record.starts_with(&live), "{record:?}");

        assert_eq!(write(&mut buffer, "next\n", &Watcher::default()).count(LIMIT), (1, false));
        assert_eq!(log.count(LIMIT), (0, false));
    }

    #[test]
    fn the_count_ends_where_the_record_is_truncated() {
        let (mut buffer, watcher) = (LogBuffer::new(LIMIT), Watcher::default());
        // As the log driver counts, each line has 76 bytes.
        let log = write(&mut buffer, "hello\nworld\n", &watcher);
        assert_eq!((log.count(ByteSize(152)), log.count(ByteSize(151))), ((2, false), (1, true)));
        assert_eq!(write(&mut buffer, &"hello\n".repeat(20), &watcher).count(LIMIT), (13, true));
    }
}

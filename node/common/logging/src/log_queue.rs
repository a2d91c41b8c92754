//! A bounded queue between the threads that log and the one thread that writes, so that a reader that stalls blocks only
//! that thread.
//!
//! A full queue drops its oldest lines, because the newest ones explain a stop or a panic. Every line is either written,
//! in order, or counted as dropped. The writer reports the count in the log as soon as it can write again. It sleeps
//! without a timer while it has nothing to write or report.

use std::{
    collections::VecDeque,
    io::Write,
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex};

/// The writer reports drops at most this often while it stays behind, or while its writes fail.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct LogQueue {
    max_bytes: usize,
    state: Mutex<State>,
    has_work: Condvar,
    became_idle: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    /// The total length of `lines`.
    bytes: usize,
    drops: Drops,
    last_report: Option<Instant>,
    /// The writer has work that it has not finished.
    is_busy: bool,
    /// How often the writer has finished all of its work.
    idle_count: u64,
    has_write_failed: bool,
    /// A flush has timed out, and no write has returned since.
    is_stalled: bool,
}

/// The lines that did not fit into the queue, or whose write failed.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Drops {
    pub total: u64,
    /// How many of them the log does not mention yet.
    pub unreported: u64,
    pub last: Option<Instant>,
}

enum Work {
    Line(Vec<u8>),
    Report { dropped: u64 },
}

impl LogQueue {
    pub fn new(max_bytes: usize) -> Self {
        Self { max_bytes, state: Mutex::default(), has_work: Condvar::new(), became_idle: Condvar::new() }
    }

    /// Queues a whole line. It never waits for the writer, which does not hold the lock while it writes.
    pub fn push(&self, line: Vec<u8>) {
        let mut state = self.state.lock();
        if line.len() > self.max_bytes {
            state.count_drop();
        } else {
            state.bytes += line.len();
            state.lines.push_back(line);
        }
        while state.bytes > self.max_bytes {
            state.pop();
            state.count_drop();
        }
        state.is_busy = true;
        drop(state);
        self.has_work.notify_one();
    }

    /// Waits until the queued lines are written, for at most `timeout`.
    ///
    /// After a timeout, further flushes return at once until the writer moves again, so a series of panics waits once.
    pub fn flush(&self, timeout: Duration) {
        let mut state = self.state.lock();
        if !state.is_busy || state.is_stalled {
            return;
        }
        let before = state.idle_count;
        let waited = self.became_idle.wait_while_for(&mut state, |state| state.idle_count == before, timeout);
        state.is_stalled = waited.timed_out();
    }

    pub fn drops(&self) -> Drops {
        self.state.lock().drops
    }

    /// The writer's loop. `report` formats the line that says how many lines were dropped.
    pub fn keep_writing(&self, mut output: impl Write, report: impl Fn(u64) -> Vec<u8>) -> ! {
        loop {
            let work = self.next_work();
            // Each line gets its own write, so that it does not mix with those of other processes on the same pipe.
            let written = match &work {
                Work::Line(line) => output.write_all(line),
                Work::Report { dropped } => output.write_all(&report(*dropped)),
            };
            let mut state = self.state.lock();
            state.is_stalled = false;
            state.has_write_failed = written.is_err();
            match (work, written) {
                (Work::Line(_), Err(_)) => state.count_drop(),
                (Work::Report { dropped }, Ok(())) => state.drops.unreported -= dropped,
                (Work::Line(_), Ok(())) | (Work::Report { .. }, Err(_)) => {}
            }
        }
    }

    fn next_work(&self) -> Work {
        let mut state = self.state.lock();
        loop {
            if state.is_report_due() {
                state.last_report = Some(Instant::now());
                return Work::Report { dropped: state.drops.unreported };
            }
            if let Some(line) = state.pop() {
                return Work::Line(line);
            }
            state.is_busy = false;
            state.idle_count += 1;
            self.became_idle.notify_all();
            if state.drops.unreported > 0 {
                self.has_work.wait_for(&mut state, REPORT_INTERVAL);
            } else {
                self.has_work.wait(&mut state);
            }
        }
    }
}

impl State {
    fn pop(&mut self) -> Option<Vec<u8>> {
        let line = self.lines.pop_front()?;
        self.bytes -= line.len();
        Some(line)
    }

    fn count_drop(&mut self) {
        self.drops.total += 1;
        self.drops.unreported += 1;
        self.drops.last = Some(Instant::now());
    }

    fn is_report_due(&self) -> bool {
        let has_caught_up = self.lines.is_empty() && !self.has_write_failed;
        let has_waited = || self.last_report.is_none_or(|last| last.elapsed() >= REPORT_INTERVAL);
        self.drops.unreported > 0 && (has_caught_up || has_waited())
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io,
        sync::{
            Arc,
            mpsc::{Receiver, SyncSender, sync_channel},
        },
        thread,
    };

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    /// An output that announces each write, and blocks until the test supplies its result.
    struct Output {
        writes: SyncSender<String>,
        results: Receiver<io::Result<()>>,
    }

    impl Write for Output {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.writes.send(String::from_utf8_lossy(bytes).into_owned()).map_err(io::Error::other)?;
            self.results.recv().map_err(io::Error::other)??;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    struct Fixture {
        queue: Arc<LogQueue>,
        writes: Receiver<String>,
        results: SyncSender<io::Result<()>>,
    }

    impl Fixture {
        /// A queue of six bytes, whose writer is blocked in the write of a first line.
        fn stalled() -> Self {
            let queue = Arc::new(LogQueue::new(6));
            let ((announce, writes), (results, outcomes)) = (sync_channel(16), sync_channel(16));
            let (writer, output) = (Arc::clone(&queue), Output { writes: announce, results: outcomes });
            thread::spawn(move || writer.keep_writing(output, |count| format!("{count} dropped").into_bytes()));
            let fixture = Self { queue, writes, results };
            fixture.push(&["first"]);
            assert_eq!(fixture.next_write(), "first");
            fixture
        }

        fn push(&self, lines: &[&str]) {
            lines.iter().for_each(|line| self.queue.push(line.as_bytes().to_vec()));
        }

        fn next_write(&self) -> String {
            self.writes.recv_timeout(TIMEOUT).unwrap()
        }

        /// Ends the write in progress with `result`, and returns the text of the next one.
        fn finish_write(&self, result: io::Result<()>) -> String {
            self.results.send(result).unwrap();
            self.next_write()
        }

        /// Lets the writer run, and returns what it has written when a flush returns.
        fn resume(&self) -> Vec<String> {
            (0..16).for_each(|_| self.results.send(Ok(())).unwrap());
            self.queue.flush(TIMEOUT);
            self.writes.try_iter().collect()
        }
    }

    #[test]
    fn a_flush_returns_once_the_lines_are_written_in_order() {
        let log = Fixture::stalled();
        log.push(&["aa", "bb", "cc"]);
        assert_eq!(log.resume(), ["aa", "bb", "cc"]);
        assert_eq!(log.queue.drops().total, 0);
    }

    #[test]
    fn a_full_queue_drops_its_oldest_lines_and_reports_them_at_the_gap() {
        let log = Fixture::stalled();
        log.push(&["aa", "bb", "cc", "last"]);
        assert!(matches!(log.queue.drops(), Drops { total: 2, unreported: 2, last: Some(_) }));
        assert_eq!(log.resume(), ["2 dropped", "cc", "last"]);
        assert!(matches!(log.queue.drops(), Drops { total: 2, unreported: 0, .. }));
    }

    #[test]
    fn a_line_above_the_limit_displaces_no_other() {
        let log = Fixture::stalled();
        log.push(&["aa", "too long"]);
        assert_eq!(log.resume(), ["1 dropped", "aa"]);
    }

    #[test]
    fn drops_that_follow_a_report_are_reported_before_a_flush_returns() {
        let log = Fixture::stalled();
        log.push(&["aaa", "bbb", "ccc"]);
        assert_eq!(log.finish_write(Ok(())), "1 dropped");
        log.push(&["ddd", "eee"]);
        assert_eq!(log.resume(), ["ddd", "eee", "2 dropped"]);
    }

    #[test]
    fn a_failed_write_counts_as_a_drop_and_a_failed_report_is_repeated() {
        let log = Fixture::stalled();
        assert_eq!(log.finish_write(Err(io::ErrorKind::StorageFull.into())), "1 dropped");
        log.push(&["aa"]);
        assert_eq!(log.finish_write(Err(io::ErrorKind::StorageFull.into())), "aa");
        assert_eq!(log.resume(), ["1 dropped"]);
        assert!(matches!(log.queue.drops(), Drops { total: 1, unreported: 0, .. }));
    }

    #[test]
    fn a_stalled_writer_delays_only_the_first_flush_until_it_moves_again() {
        let log = Fixture::stalled();
        log.push(&["aa", "bb"]);
        let (began, short) = (Instant::now(), Duration::from_millis(50));
        log.queue.flush(short);
        log.queue.flush(TIMEOUT);
        assert!((short..TIMEOUT).contains(&began.elapsed()));
        assert_eq!(log.finish_write(Ok(())), "aa");
        assert_eq!(log.resume(), ["bb"]);
    }
}

//! The node's standard error, behind a [`LogQueue`].
//!
//! All output of a node must pass through here. While the reader stalls, the writer holds the lock of [`io::stderr`], so
//! an `eprintln!` would block as well. Code that ends or replaces the process must call [`flush`] first.

use std::{
    cell::RefCell,
    io::{self, Write},
    sync::LazyLock,
    thread,
    time::Duration,
};

use super::log_queue::{Drops, LogQueue};

/// About 20,000 lines.
const MAX_QUEUED_BYTES: usize = 4 << 20;
/// The longest time for which a stalled reader delays an exit or a panic.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Drops remain a problem for this long after the last one.
const PROBLEM_DURATION: Duration = Duration::from_secs(60);

static QUEUE: LazyLock<LogQueue> = LazyLock::new(|| LogQueue::new(MAX_QUEUED_BYTES));
/// The first line starts the writer. If it cannot start, the process writes its lines directly.
static HAS_WRITER: LazyLock<bool> = LazyLock::new(start_writer);

thread_local! {
    /// Takes the place of the queue while the writer formats its report, which must not be dropped itself.
    static REPORT: RefCell<Option<Vec<u8>>> = const { RefCell::new(None) };
}

/// Queues a line, including its line break.
pub fn write_line(line: Vec<u8>) {
    if *HAS_WRITER {
        QUEUE.push(line);
    } else {
        // There is nowhere left to report a failure.
        let _ = io::stderr().write_all(&line);
    }
}

/// Waits until the queued lines are written, but only briefly if the reader has stalled.
pub fn flush() {
    QUEUE.flush(FLUSH_TIMEOUT);
}

/// The number of lines that this process has dropped.
pub fn dropped_lines() -> u64 {
    QUEUE.drops().total
}

/// Whether lines were dropped within the last minute, or the log has been unable to report earlier drops.
pub fn has_recent_drops() -> bool {
    is_recent(QUEUE.drops())
}

fn is_recent(drops: Drops) -> bool {
    drops.unreported > 0 || drops.last.is_some_and(|last| last.elapsed() < PROBLEM_DURATION)
}

fn start_writer() -> bool {
    let writer = thread::Builder::new().name("log-writer".to_owned());
    let Err(error) = writer.spawn(|| QUEUE.keep_writing(io::stderr(), format_report)) else { return true };
    eprintln!("whisp: warning: cannot start the log's thread, so a stalled reader will block the node: {error}");
    false
}

/// Formats the report like any other event, so that it has the configured format.
fn format_report(lines: u64) -> Vec<u8> {
    REPORT.set(Some(Vec::new()));
    tracing::warn!(lines, "dropped log lines that standard error did not accept");
    REPORT.take().unwrap_or_default()
}

/// The output of the formatting layer, which writes each event with one call.
pub(super) struct QueuedStderr;

impl Write for QueuedStderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // `try_with` fails on a thread that logs while it ends, which is never the writer.
        let captured = REPORT.try_with(|report| report.borrow_mut().as_mut().map(|report| report.extend(line)));
        if captured != Ok(Some(())) {
            write_line(line.to_vec());
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn drops_stop_being_a_problem_a_minute_after_the_last_one_once_the_log_has_reported_them() {
        let drops = |unreported, age| Drops { total: 3, unreported, last: Instant::now().checked_sub(age) };
        assert!(!is_recent(Drops::default()));
        assert!(is_recent(drops(0, Duration::ZERO)));
        assert!(is_recent(drops(3, PROBLEM_DURATION)));
        assert!(!is_recent(drops(0, PROBLEM_DURATION)));
    }
}

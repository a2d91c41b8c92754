//! Converts a container's raw output into the log lines of an activation record. [`LogBuffer`] has no I/O or clock.
//!
//! Lengths are counted as Docker's `json-file` driver would write the lines, because the limit is defined by them.
//!
//! Source: apache/openwhisk `DockerToActivationLogStore.scala`, `LogLine`; moby `daemon/logger/jsonfilelog`,
//! `daemon/logger/copier.go`.

mod concurrent;
mod frames;
mod idle;
mod live;
mod mask;
mod pending;
pub(crate) mod pipes;

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use memchr::{memchr, memmem};
use parking_lot::Mutex;
use protocol::{ByteSize, messages};
use time::UtcDateTime;

pub(crate) use self::mask::MaskFilter;
pub use self::{concurrent::ConcurrentLogs, pending::PendingLogs};
pub use self::{
    idle::{IdleLog, OutputSink},
    live::{LiveLog, LogWatcher},
    mask::{LogMask, SecretPatterns},
};

/// How to collect the logs of one activation.
#[derive(Debug, Clone, Copy)]
pub struct LogRequest {
    /// Bytes of the log driver's lines; 0: nothing is collected.
    pub limit: ByteSize,
    /// Wait for the sentinel on both streams (not after a developer error).
    pub wait_for_sentinels: bool,
    /// Adds the line that the action did not run as expected.
    pub developer_error: bool,
}

/// Logs of one activation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CollectedLogs {
    pub lines: Vec<String>,
    /// Truncated, or sentinels missing: the container must not be used again.
    pub unreliable: bool,
}

/// Written by the runtime, with a newline, on both streams after each activation. It shares a line with output that
/// did not end in a newline.
pub const SENTINEL: &str = whisp_jobs::launch_exec::SENTINEL;

/// Size at which a line is split into several messages, in bytes.
const MAX_MESSAGE: usize = 16 << 10;

/// Quiet period after which collection stops waiting for a missing sentinel.
pub const SILENCE: Duration = Duration::from_secs(2);

/// The longest wait for sentinels, however busy the streams are.
pub fn longest_wait(limit: ByteSize) -> Duration {
    Duration::from_secs(2 * limit.as_mib().max(5))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stream {
    Stdout,
    Stderr,
}

impl Stream {
    const fn name(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        }
    }
}

/// A container's output since the last collection. Output beyond the capacity is scanned for sentinels and dropped.
#[derive(Debug)]
pub struct LogBuffer {
    /// Driver bytes that may be kept: the largest log limit of any action.
    capacity: u64,
    /// The lines that precede `lines`, while others may read them.
    shared: Option<Arc<Mutex<live::Shared>>>,
    lines: VecDeque<Line>,
    /// Driver bytes of all these lines.
    kept: u64,
    /// The capacity was exceeded, so all further lines are dropped.
    overflowed: bool,
    /// Each stream passes its filter before it is split into lines.
    filters: [MaskFilter; 2],
    /// The end of each stream that is not in `lines` yet, shorter than [`MAX_MESSAGE`].
    partial: [Vec<u8>; 2],
    /// The stream's last message did not end its line.
    mid_line: [bool; 2],
    sentinels: [bool; 2],
}

#[derive(Debug)]
struct Line {
    text: String,
    /// Bytes that the driver would have written, and one more.
    driver_bytes: u64,
}

impl LogBuffer {
    /// A buffer that keeps up to `capacity` driver bytes.
    pub fn new(capacity: ByteSize) -> Self {
        Self {
            capacity: capacity.bytes(),
            shared: None,
            lines: VecDeque::new(),
            kept: 0,
            overflowed: false,
            filters: Default::default(),
            partial: [Vec::new(), Vec::new()],
            mid_line: [false; 2],
            sentinels: [false; 2],
        }
    }

    /// Masks all further output.
    pub fn set_mask(&mut self, mask: &Arc<LogMask>) {
        self.filters.iter_mut().for_each(|filter| filter.mask = Some(Arc::clone(mask)));
    }

    /// Takes `bytes` of `stream` that arrived at `now`.
    pub fn push(&mut self, stream: Stream, bytes: &[u8], now: SystemTime) {
        self.write(stream, bytes, &mut Stamp { now, text: None });
    }

    /// Appends a complete or partial line that a log driver has already split and timestamped. A character, secret or
    /// sentinel that the driver cut in two is joined again.
    pub fn push_entry(&mut self, stream: Stream, time: &str, message: &[u8]) {
        let mut stamp = Stamp { now: UNIX_EPOCH, text: Some(time.to_owned()) };
        self.write(stream, message, &mut stamp);
        // A short entry may end its line: the log stream of Docker 20.10 omits the newline after a split line.
        if message.len() < MAX_MESSAGE && !message.ends_with(b"\n") {
            let mut rest = self.take_unterminated(stream, &mut stamp);
            self.partial[stream as usize] = rest.split_off(rest.len() - incomplete_character(&rest));
            self.message(stream, &rest, false, &mut stamp);
        }
    }

    fn write(&mut self, stream: Stream, bytes: &[u8], stamp: &mut Stamp) {
        let mut filter = std::mem::take(&mut self.filters[stream as usize]);
        filter.write(bytes, &mut |masked| self.split(stream, masked, stamp));
        self.filters[stream as usize] = filter;
    }

    /// Removes the end of `stream` that is not in a message yet, and returns it masked.
    fn take_unterminated(&mut self, stream: Stream, stamp: &mut Stamp) -> Vec<u8> {
        let mut withheld = Vec::new();
        self.filters[stream as usize].flush(&mut |masked| withheld.extend_from_slice(masked));
        self.split(stream, &withheld, stamp);
        std::mem::take(&mut self.partial[stream as usize])
    }

    /// Splits masked output into messages.
    fn split(&mut self, stream: Stream, bytes: &[u8], stamp: &mut Stamp) {
        let mut partial = std::mem::take(&mut self.partial[stream as usize]);
        let mut rest = bytes;
        while !rest.is_empty() {
            let remaining = MAX_MESSAGE - partial.len();
            match memchr(b'\n', &rest[..rest.len().min(remaining + 1)]) {
                Some(end) if partial.is_empty() => {
                    self.message(stream, &rest[..end], true, stamp);
                    rest = &rest[end + 1..];
                }
                Some(end) => {
                    partial.extend_from_slice(&rest[..end]);
                    self.message(stream, &partial, true, stamp);
                    partial.clear();
                    rest = &rest[end + 1..];
                }
                None => {
                    let take = rest.len().min(remaining);
                    partial.extend_from_slice(&rest[..take]);
                    rest = &rest[take..];
                    if partial.len() == MAX_MESSAGE {
                        let split = split_point(&partial);
                        self.message(stream, &partial[..split], false, stamp);
                        partial.drain(..split);
                    }
                }
            }
        }
        self.partial[stream as usize] = partial;
    }

    /// What `find` returns for the newest of the last 100 uncollected lines that it accepts.
    pub(crate) fn find_recent<T>(&self, find: impl Fn(&str) -> Option<T>) -> Option<T> {
        let shared = self.shared.as_ref().map(|shared| shared.lock());
        let lines = shared.iter().flat_map(|shared| &shared.lines).chain(&self.lines);
        lines.rev().take(100).find_map(|line| find(&line.text))
    }

    /// Whether `stream` has had its sentinel since the last collection.
    pub(crate) fn has_sentinel(&self, stream: Stream) -> bool {
        self.sentinels[stream as usize]
    }

    /// True once both streams have had their sentinel since the last collection.
    pub fn is_complete(&self) -> bool {
        self.sentinels == [true; 2]
    }

    /// Ends the unterminated line of each stream, as its sentinel would.
    pub(crate) fn end_lines(&mut self, now: SystemTime) {
        let mut stamp = Stamp { now, text: None };
        for stream in [Stream::Stdout, Stream::Stderr] {
            let rest = self.take_unterminated(stream, &mut stamp);
            if !rest.is_empty() {
                self.message(stream, &rest, true, &mut stamp);
            }
        }
    }

    /// Returns the activation's lines, limited as in `request`, and resets the buffer.
    ///
    /// `missing`: the sentinels were expected but did not arrive.
    pub fn collect(&mut self, request: LogRequest, missing: bool, now: SystemTime) -> CollectedLogs {
        let mut stamp = Stamp { now, text: None };
        // Output after the sentinels belongs to the next activation, but after a developer error there is none.
        if !self.is_complete() || request.developer_error {
            for stream in [Stream::Stdout, Stream::Stderr] {
                let rest = self.take_unterminated(stream, &mut stamp);
                if !rest.is_empty() {
                    self.message(stream, &rest, false, &mut stamp);
                }
            }
        }
        self.unshare();
        let lines = std::mem::take(&mut self.lines);
        let overflowed = std::mem::take(&mut self.overflowed);
        self.kept = 0;
        self.sentinels = [false; 2];
        self.mid_line = [false; 2];
        let limit = request.limit.bytes();
        if limit == 0 {
            return CollectedLogs::default();
        }

        let mut total = 0;
        let mut collected = Vec::with_capacity(lines.len());
        let mut truncated = false;
        for line in lines {
            total += line.driver_bytes;
            if total > limit {
                truncated = true;
                break;
            }
            collected.push(line.text);
        }
        truncated |= overflowed;
        if truncated {
            collected.push(format_line(Stream::Stderr, &messages::logs_truncated(limit), stamp.text()));
        } else if missing {
            collected.push(format_line(Stream::Stderr, messages::LOG_FAILURE, stamp.text()));
        }
        if request.developer_error {
            collected.push(format_line(Stream::Stderr, messages::LOG_WARNING_DEVELOPER_ERROR, stamp.text()));
        }
        CollectedLogs { lines: collected, unreliable: truncated || missing }
    }

    /// Records a sentinel in `message` and keeps the text around it.
    fn message(&mut self, stream: Stream, mut message: &[u8], ended: bool, stamp: &mut Stamp) {
        let mut is_remainder = std::mem::replace(&mut self.mid_line[stream as usize], !ended);
        while let Some(start) = memmem::find(message, SENTINEL.as_bytes()) {
            self.sentinels[stream as usize] = true;
            if start > 0 {
                self.keep(stream, &message[..start], true, stamp);
            }
            message = &message[start + SENTINEL.len()..];
            is_remainder = true;
        }
        // The newline after a sentinel or after a full message is not an empty line.
        let is_only_line_ending = is_remainder && matches!(message, b"" | b"\r");
        if !is_only_line_ending {
            self.keep(stream, message, ended, stamp);
        }
    }

    fn keep(&mut self, stream: Stream, message: &[u8], ended: bool, stamp: &mut Stamp) {
        if self.overflowed {
            return;
        }
        let driver_bytes = driver_bytes(message, ended);
        if self.kept + driver_bytes > self.capacity {
            self.overflowed = true;
            return;
        }
        self.kept += driver_bytes;
        let message = if ended { message.strip_suffix(b"\r").unwrap_or(message) } else { message };
        let text = format_line(stream, &String::from_utf8_lossy(message), stamp.text());
        self.lines.push_back(Line { text, driver_bytes });
    }
}

/// The text of a collected `line` if it is the heading of an error, such as `TypeError: x is not a function`.
pub(crate) fn error_heading(line: &str) -> Option<String> {
    let (_, text) = line.split_once("stderr: ")?;
    let (kind, _) = text.split_once(": ")?;
    // Node.js adds a code in brackets.
    let kind = kind.split_once(" [").map_or(kind, |(kind, _)| kind);
    let is_name = kind.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.".contains(&byte));
    let is_error = ["Error", "error", "Exception", "panic"].iter().any(|suffix| kind.ends_with(suffix));
    // Go, PHP and the launcher of Ruby.
    let is_fatal = ["fatal error", "PHP Fatal error"].contains(&kind);
    (is_name && is_error || is_fatal).then(|| text.to_owned())
}

/// A line that the node adds to a collected log.
pub fn node_line(message: &str) -> String {
    format_line(Stream::Stderr, message, Stamp { now: whisp_base::clock::now(), text: None }.text())
}

fn format_line(stream: Stream, message: &str, stamp: &str) -> String {
    format!("{stamp:<30} {}: {message}", stream.name())
}

/// Where to split a full message so that neither a character nor a sentinel is separated from its remainder.
fn split_point(message: &[u8]) -> usize {
    let sentinel = (1..=SENTINEL.len()).rev().find(|&length| message.ends_with(&SENTINEL.as_bytes()[..length]));
    message.len() - sentinel.unwrap_or_else(|| incomplete_character(message))
}

/// Bytes at the end of `message` that start a UTF-8 sequence without finishing it.
fn incomplete_character(message: &[u8]) -> usize {
    let is_incomplete =
        |tail| str::from_utf8(tail).is_err_and(|error| error.valid_up_to() == 0 && error.error_len().is_none());
    (1..=message.len().min(3)).find(|length| is_incomplete(&message[message.len() - length..])).unwrap_or(0)
}

/// Length of `{"log":"message\n","stream":"stdout","time":"…"}`, and one more.
fn driver_bytes(message: &[u8], ended: bool) -> u64 {
    const AROUND: usize = r#"{"log":"","stream":"stdout","time":"2019-10-01T12:00:00.123456789Z"}"#.len() + 1;
    let content: usize = message
        .utf8_chunks()
        .map(|chunk| {
            let valid: usize = chunk.valid().chars().map(escaped_length).sum();
            // Each invalid byte becomes `\ufffd`.
            valid + 6 * chunk.invalid().len()
        })
        .sum();
    (AROUND + content + if ended { 2 } else { 0 }) as u64
}

/// Bytes of one character as the driver's JSON writes it.
const fn escaped_length(character: char) -> usize {
    match character {
        '"' | '\\' | '\n' | '\r' => 2,
        '\0'..='\x1f' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => 6,
        other => other.len_utf8(),
    }
}

/// A lazily formatted timestamp.
struct Stamp {
    now: SystemTime,
    text: Option<String>,
}

impl Stamp {
    fn text(&mut self) -> &str {
        self.text.get_or_insert_with(|| rfc3339_nanos(self.now))
    }
}

/// `2019-10-01T12:00:00.123456789Z`: always 30 characters. A time before the epoch reads as the epoch.
pub fn rfc3339_nanos(time: SystemTime) -> String {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    let utc = UtcDateTime::UNIX_EPOCH.saturating_add(since.try_into().unwrap_or(time::Duration::MAX));
    let (hour, minute, second, nanosecond) = utc.as_hms_nano();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{nanosecond:09}Z", utc.date())
}

#[cfg(test)]
mod tests;

//! The output of one task. Followers read its exact bytes by offset, and its last lines go into the record.
//!
//! The app's log cannot serve followers, because it splits long lines and drops what exceeds its rate.
//!
//! Secrets are masked, except in the stdout for the key that started the task, which may be data such as a dump. That
//! view has a buffer and offsets of its own, and exists only in memory.

use std::{
    collections::VecDeque,
    convert::Infallible,
    time::{Duration, SystemTime},
};

use protocol::{ActivationId, codec};
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::Instant};
use whisp_base::clock;
use whisp_containers::{
    app::Tee,
    logs::{Stream, rfc3339_nanos},
};

use whisp_records::logs::{Line, PAGE_BYTES};

/// The memory for the newest output in one view of a task.
const CAPACITY: usize = 8 << 20;
/// The command's writes block while its follower is this far behind.
const MAX_LAG: usize = 1 << 20;
/// A follower that has not read for this long no longer slows the command down.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(30);
/// A follower asks every 2 s, so one that has not for this long will not see the end of its task.
const ATTENDANCE_TIMEOUT: Duration = Duration::from_secs(10);
/// The memory that a chunk takes besides its bytes.
const CHUNK_OVERHEAD: usize = 96;
/// A write is appended to the previous chunk while that is smaller and younger than this.
const CHUNK_BYTES: usize = 16 << 10;
const CHUNK_TIME: Duration = Duration::from_millis(10);
/// A record splits a longer line.
const MAX_LINE: usize = 64 << 10;
/// The first line of a record that has only the end of the output.
const TRUNCATED: &str = "whisp: the earlier output exceeded the log limit";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OutputStream {
    Stdout,
    Stderr,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OutputChunk {
    pub stream: OutputStream,
    #[serde(with = "codec::bytes")]
    pub bytes: Vec<u8>,
}

/// A follower's request.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct OutputRead {
    /// The number of bytes of both streams that the follower has.
    pub offset: u64,
    /// Whether the command waits for this follower.
    pub sets_pace: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct OutputPage {
    pub chunks: Vec<OutputChunk>,
    /// Where the next read continues.
    pub offset: u64,
    /// Some of the output between the requested offset and this one is no longer available.
    pub has_gap: bool,
}

/// Where a follower stands after a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    More,
    Done {
        /// Whether masking has changed the stdout that it got, if the record says.
        is_masked: Option<bool>,
    },
}

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct TaskOutput(watch::Sender<Views>);

struct Views {
    masked: Buffer,
    exact: Option<ExactView>,
    /// The bytes of stdout before and after masking, which shortens all that it replaces.
    stdout_bytes: u64,
    masked_stdout_bytes: u64,
    is_closed: bool,
    /// The start of the task counts as a read, because its follower may not have found the node yet.
    read_at: Instant,
}

struct ExactView {
    /// The UUID of the only key that reads it.
    key: String,
    buffer: Buffer,
    read_at: Option<Instant>,
    /// Whether the command waits for this view instead of the masked one.
    sets_pace: bool,
}

#[derive(Default)]
struct Buffer {
    entries: VecDeque<Entry>,
    written: u64,
    /// The highest offset that a follower has asked for.
    read: u64,
}

struct Entry {
    offset: u64,
    time: SystemTime,
    chunk: OutputChunk,
}

impl TaskOutput {
    /// `caller` is the UUID of the key that may read the exact stdout.
    pub fn open(caller: Option<String>) -> Self {
        Self(watch::Sender::new(Views {
            masked: Buffer::default(),
            exact: caller.map(|key| ExactView { key, buffer: Buffer::default(), read_at: None, sets_pace: true }),
            stdout_bytes: 0,
            masked_stdout_bytes: 0,
            is_closed: false,
            read_at: Instant::now(),
        }))
    }

    pub fn tee(&self) -> Tee {
        let (masked, unmasked) = (self.clone(), self.clone());
        Tee {
            masked: Box::new(move |stream, bytes| masked.write(stream, bytes)),
            unmasked: Box::new(move |stream, bytes| unmasked.write_unmasked(stream, bytes)),
        }
    }

    fn write(&self, stream: Stream, bytes: &[u8]) {
        self.0.send_modify(|views| {
            if stream == Stream::Stdout {
                views.masked_stdout_bytes += bytes.len() as u64;
                views.masked.write(OutputStream::Stdout, bytes);
            } else {
                views.masked.write(OutputStream::Stderr, bytes);
                views.exact.iter_mut().for_each(|exact| exact.buffer.write(OutputStream::Stderr, bytes));
            }
        });
    }

    fn write_unmasked(&self, stream: Stream, bytes: &[u8]) {
        if stream == Stream::Stdout {
            self.0.send_modify(|views| {
                views.stdout_bytes += bytes.len() as u64;
                views.exact.iter_mut().for_each(|exact| exact.buffer.write(OutputStream::Stdout, bytes));
            });
        }
    }

    /// Whether masking has changed stdout. It is valid once the command has ended.
    pub fn is_stdout_masked(&self) -> bool {
        let views = self.0.borrow();
        views.stdout_bytes != views.masked_stdout_bytes
    }

    pub fn close(&self) {
        self.0.send_modify(|views| views.is_closed = true);
    }

    /// The bytes in the masked view.
    pub fn written(&self) -> u64 {
        self.0.borrow().masked.written
    }

    /// Roughly its bytes in memory.
    pub fn size(&self) -> usize {
        let views = self.0.borrow();
        views.masked.size_from(0) + views.exact.as_ref().map_or(0, |exact| exact.buffer.size_from(0))
    }

    pub fn read_at(&self) -> Instant {
        self.0.borrow().read_at
    }

    /// Waits up to `wait` for output, unless the command has ended. Also returns whether the page is of the exact view,
    /// as it is if `key` is the caller's.
    pub async fn read(&self, read: OutputRead, key: Option<&str>, wait: Duration) -> (OutputPage, bool) {
        let OutputRead { offset, sets_pace } = read;
        let is_exact = self.0.borrow().exact.as_ref().is_some_and(|exact| key == Some(exact.key.as_str()));
        if sets_pace {
            self.0.send_modify(|views| views.note_read(is_exact, offset));
        }
        let has_more = |views: &Views| views.is_closed || views.buffer(is_exact).written > offset;
        let _ = tokio::time::timeout(wait, self.until(has_more)).await;
        (self.0.borrow().buffer(is_exact).page(offset), is_exact)
    }

    /// Waits until a follower has all the output so far.
    pub async fn delivered(&self) {
        self.until(|views| views.paced().read == views.paced().written).await;
    }

    /// Ends the output, and returns whether a follower then asks for more. A read in progress proves nothing, because
    /// its client may have left.
    pub async fn close_and_await_follower(&self) -> bool {
        let last_read = self.read_at();
        self.close();
        let next_read = self.until(|views| views.read_at > last_read);
        tokio::time::timeout_at(last_read + ATTENDANCE_TIMEOUT, next_read).await.is_ok()
    }

    /// Calls `hold` with true when the follower falls behind, and with false when it has caught up or left.
    pub async fn pace(&self, hold: impl Fn(bool)) -> Infallible {
        loop {
            self.until(Views::awaits_follower).await;
            hold(true);
            let caught_up = self.until(|views| !views.awaits_follower());
            let _ = tokio::time::timeout_at(self.read_at() + FOLLOWER_TIMEOUT, caught_up).await;
            hold(false);
        }
    }

    async fn until(&self, condition: impl Fn(&Views) -> bool) {
        // The sender is in `self`.
        let _ = self.0.subscribe().wait_for(condition).await;
    }

    /// The last lines, of at most `limit` bytes, in the format of records. Blocks.
    pub fn last_lines(&self, limit: usize) -> Vec<String> {
        let (entries, is_cut) = {
            let views = self.0.borrow();
            let buffer = &views.masked;
            let entries: Vec<_> = buffer.entries.iter().map(|entry| (entry.time, entry.chunk.clone())).collect();
            (entries, buffer.entries.front().is_some_and(|first| first.offset > 0))
        };
        let mut tail = Tail { lines: VecDeque::new(), size: 0, limit, is_cut };
        let mut partial = [Vec::new(), Vec::new()];
        let mut time = String::new();
        for (written_at, OutputChunk { stream, bytes }) in entries {
            time = rfc3339_nanos(written_at);
            let line = &mut partial[stream as usize];
            for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
                line.extend_from_slice(piece);
                if line.pop_if(|last| *last == b'\n').is_some() || line.len() >= MAX_LINE {
                    tail.push(log_line(&time, stream, line));
                    line.clear();
                }
            }
        }
        for (stream, line) in [OutputStream::Stdout, OutputStream::Stderr].into_iter().zip(partial) {
            if !line.is_empty() {
                tail.push(log_line(&time, stream, &line));
            }
        }
        if tail.is_cut {
            tail.lines.push_front(log_line(&time, OutputStream::Stderr, TRUNCATED.as_bytes()));
        }
        tail.lines.into()
    }
}

impl Views {
    fn buffer(&self, is_exact: bool) -> &Buffer {
        self.exact.as_ref().filter(|_| is_exact).map_or(&self.masked, |exact| &exact.buffer)
    }

    /// The buffer whose follower the command waits for.
    fn paced(&self) -> &Buffer {
        self.buffer(self.exact.as_ref().is_some_and(|exact| exact.sets_pace))
    }

    fn note_read(&mut self, is_exact: bool, offset: u64) {
        self.read_at = Instant::now();
        let mut buffer = &mut self.masked;
        if let Some(exact) = &mut self.exact {
            if is_exact {
                exact.read_at = Some(self.read_at);
                buffer = &mut exact.buffer;
            }
            exact.sets_pace = exact.read_at.is_some_and(|time| time.elapsed() < FOLLOWER_TIMEOUT);
        }
        buffer.read = buffer.read.max(offset.min(buffer.written));
    }

    fn awaits_follower(&self) -> bool {
        let buffer = self.paced();
        self.read_at.elapsed() < FOLLOWER_TIMEOUT && buffer.size_from(buffer.index_of(buffer.read)) > MAX_LAG
    }
}

impl Buffer {
    fn write(&mut self, stream: OutputStream, bytes: &[u8]) {
        bytes.chunks(CHUNK_BYTES).for_each(|bytes| self.push(stream, bytes));
    }

    fn push(&mut self, stream: OutputStream, bytes: &[u8]) {
        let time = clock::now();
        let is_open = |last: &&mut Entry| {
            last.chunk.stream == stream && last.chunk.bytes.len() < CHUNK_BYTES && time < last.time + CHUNK_TIME
        };
        match self.entries.back_mut().filter(is_open) {
            Some(last) => last.chunk.bytes.extend_from_slice(bytes),
            None => {
                let chunk = OutputChunk { stream, bytes: bytes.to_vec() };
                self.entries.push_back(Entry { offset: self.written, time, chunk });
            }
        }
        self.written += bytes.len() as u64;
        while self.size_from(0) > CAPACITY {
            self.entries.pop_front();
        }
    }

    /// The index of the first entry that has bytes at or after `offset`.
    fn index_of(&self, offset: u64) -> usize {
        self.entries.partition_point(|entry| entry.offset + entry.chunk.bytes.len() as u64 <= offset)
    }

    fn size_from(&self, index: usize) -> usize {
        let bytes = self.entries.get(index).map_or(0, |first| self.written - first.offset);
        bytes as usize + (self.entries.len() - index) * CHUNK_OVERHEAD
    }

    fn page(&self, offset: u64) -> OutputPage {
        let mut page = OutputPage::empty(offset);
        let mut size = 0;
        for entry in self.entries.range(self.index_of(offset)..) {
            let bytes = entry.chunk.bytes[offset.saturating_sub(entry.offset) as usize..].to_vec();
            size += bytes.len() + CHUNK_OVERHEAD;
            page.has_gap |= entry.offset > page.offset;
            page.offset = entry.offset + entry.chunk.bytes.len() as u64;
            page.chunks.push(OutputChunk { stream: entry.chunk.stream, bytes });
            if size >= PAGE_BYTES {
                break;
            }
        }
        page
    }
}

impl OutputPage {
    pub(crate) fn empty(offset: u64) -> Self {
        Self { chunks: Vec::new(), offset, has_gap: false }
    }

    /// What the `logs` in the record `id` have of an output of `written` bytes.
    pub(crate) fn of_log(id: ActivationId, logs: &[String], written: u64) -> Self {
        let mut page = Self { has_gap: logs.is_empty(), ..Self::empty(written) };
        let lines: Vec<Line> = logs.iter().map(|it| Line::of_activation(it, "", id)).collect();
        // Each stream may end without a line break, and such lines come last. The length tells how many there are.
        let length: u64 = lines.iter().map(|line| line.text.len() as u64 + 1).sum();
        let unended = length.checked_sub(written).filter(|count| *count <= 2);
        page.has_gap |= unended.is_none();
        let ended = lines.len().saturating_sub(unended.unwrap_or(0) as usize);
        for (index, Line { stream, mut text, .. }) in lines.into_iter().enumerate() {
            let stream = if stream == "stdout" { OutputStream::Stdout } else { OutputStream::Stderr };
            // A record holds lines of text, so it does not have the bytes of other output.
            page.has_gap |= text == TRUNCATED || text.len() >= MAX_LINE || text.contains(char::REPLACEMENT_CHARACTER);
            text.extend((index < ended).then_some('\n'));
            match page.chunks.last_mut().filter(|last| last.stream == stream) {
                Some(last) => last.bytes.extend_from_slice(text.as_bytes()),
                None => page.chunks.push(OutputChunk { stream, bytes: text.into_bytes() }),
            }
        }
        page
    }
}

/// The newest lines that fit into `limit` bytes.
struct Tail {
    lines: VecDeque<String>,
    size: usize,
    limit: usize,
    is_cut: bool,
}

impl Tail {
    fn push(&mut self, line: String) {
        self.size += line.len();
        self.lines.push_back(line);
        while self.size > self.limit
            && let Some(oldest) = self.lines.pop_front()
        {
            self.size -= oldest.len();
            self.is_cut = true;
        }
    }
}

fn log_line(time: &str, stream: OutputStream, text: &[u8]) -> String {
    let stream = if stream == OutputStream::Stdout { "stdout" } else { "stderr" };
    format!("{time} {stream}: {}", String::from_utf8_lossy(text))
}

#[cfg(test)]
mod tests;

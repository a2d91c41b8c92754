//! The output of one task. Followers read its exact bytes by offset, and its last lines go into the record.
//!
//! The app's log cannot serve followers, because it splits long lines and drops what exceeds its rate.

use std::{
    collections::VecDeque,
    convert::Infallible,
    time::{Duration, SystemTime},
};

use protocol::{Activation, codec};
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::Instant};
use whisp_base::clock;
use whisp_containers::logs::{Stream, rfc3339_nanos};

use crate::logs::{Line, PAGE_BYTES};

/// The memory for one task's newest output.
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

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct TaskOutput(watch::Sender<Buffer>);

struct Buffer {
    entries: VecDeque<Entry>,
    written: u64,
    is_closed: bool,
    /// The highest offset that a follower has asked for.
    read: u64,
    /// The start of the task counts as a read, because its follower may not have found the node yet.
    read_at: Instant,
}

struct Entry {
    offset: u64,
    time: SystemTime,
    chunk: OutputChunk,
}

impl TaskOutput {
    pub fn open() -> Self {
        let buffer =
            Buffer { entries: VecDeque::new(), written: 0, is_closed: false, read: 0, read_at: Instant::now() };
        Self(watch::Sender::new(buffer))
    }

    pub fn write(&self, stream: Stream, bytes: &[u8]) {
        let stream = if stream == Stream::Stdout { OutputStream::Stdout } else { OutputStream::Stderr };
        self.0.send_modify(|buffer| bytes.chunks(CHUNK_BYTES).for_each(|bytes| buffer.push(stream, bytes)));
    }

    pub fn close(&self) {
        self.0.send_modify(|buffer| buffer.is_closed = true);
    }

    pub fn written(&self) -> u64 {
        self.0.borrow().written
    }

    /// Roughly its bytes in memory.
    pub fn size(&self) -> usize {
        self.0.borrow().size_from(0)
    }

    pub fn read_at(&self) -> Instant {
        self.0.borrow().read_at
    }

    /// Waits up to `wait` for output, unless the command has ended.
    pub async fn read(&self, OutputRead { offset, sets_pace }: OutputRead, wait: Duration) -> OutputPage {
        if sets_pace {
            self.0.send_modify(|buffer| {
                buffer.read = buffer.read.max(offset.min(buffer.written));
                buffer.read_at = Instant::now();
            });
        }
        let _ = tokio::time::timeout(wait, self.until(|buffer| buffer.is_closed || buffer.written > offset)).await;
        self.0.borrow().page(offset)
    }

    /// Waits until a follower has all the output so far.
    pub async fn delivered(&self) {
        self.until(|buffer| buffer.read == buffer.written).await;
    }

    /// Ends the output, and returns whether a follower then asks for more. A read in progress proves nothing, because
    /// its client may have left.
    pub async fn close_and_await_follower(&self) -> bool {
        let last_read = self.read_at();
        self.close();
        let next_read = self.until(|buffer| buffer.read_at > last_read);
        tokio::time::timeout_at(last_read + ATTENDANCE_TIMEOUT, next_read).await.is_ok()
    }

    /// Calls `hold` with true when the follower falls behind, and with false when it has caught up or left.
    pub async fn pace(&self, hold: impl Fn(bool)) -> Infallible {
        loop {
            self.until(Buffer::awaits_follower).await;
            hold(true);
            let caught_up = self.until(|buffer| !buffer.awaits_follower());
            let _ = tokio::time::timeout_at(self.read_at() + FOLLOWER_TIMEOUT, caught_up).await;
            hold(false);
        }
    }

    async fn until(&self, condition: impl Fn(&Buffer) -> bool) {
        // The sender is in `self`.
        let _ = self.0.subscribe().wait_for(condition).await;
    }

    /// The last lines, of at most `limit` bytes, in the format of records. Blocks.
    pub fn last_lines(&self, limit: usize) -> Vec<String> {
        let (entries, is_cut) = {
            let buffer = self.0.borrow();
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

impl Buffer {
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

    fn awaits_follower(&self) -> bool {
        self.read_at.elapsed() < FOLLOWER_TIMEOUT && self.size_from(self.index_of(self.read)) > MAX_LAG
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

    /// What `record` has of an output of `written` bytes.
    pub(crate) fn of_record(record: &Activation, written: u64) -> Self {
        let mut page = Self { has_gap: record.logs.is_empty(), ..Self::empty(written) };
        for line in &record.logs {
            let Line { stream, mut text, .. } = Line::of_activation(line, "", record.activation_id);
            let stream = if stream == "stdout" { OutputStream::Stdout } else { OutputStream::Stderr };
            // A record holds lines of text, so it does not have the bytes of other output.
            page.has_gap |= text == TRUNCATED || text.len() >= MAX_LINE || text.contains(char::REPLACEMENT_CHARACTER);
            text.push('\n');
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

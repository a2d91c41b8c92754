//! Masks an app's output, passes it on, and keeps its end for the report of a failed start.

use std::{collections::VecDeque, sync::Arc};

use super::OutputSink;
use crate::logs::{LogMask, MaskFilter, Stream};

const TAIL_BYTES: usize = 8 << 10;

/// Gets what a process writes, but not the node's notes.
pub struct Tee {
    pub masked: OutputSink,
    /// What it gets has secrets, and must not be stored.
    pub unmasked: OutputSink,
}

#[derive(Default)]
pub(super) struct AppOutput {
    filters: [MaskFilter; 2],
    masked: MaskedOutput,
}

#[derive(Default)]
struct MaskedOutput {
    /// Set while the process runs.
    sink: Option<OutputSink>,
    tee: Option<Tee>,
    tail: VecDeque<u8>,
}

impl AppOutput {
    pub fn set_mask(&mut self, mask: &Arc<LogMask>) {
        self.filters.iter_mut().for_each(|filter| filter.mask = Some(Arc::clone(mask)));
    }

    pub fn open(&mut self, sink: OutputSink, tee: Option<Tee>) {
        self.masked.tee = tee;
        self.masked.sink = Some(sink);
    }

    pub fn write(&mut self, stream: Stream, bytes: &[u8]) {
        if let Some(tee) = &mut self.masked.tee {
            (tee.unmasked)(stream, bytes);
        }
        self.filters[stream as usize].write(bytes, &mut |bytes| self.masked.write(stream, bytes));
    }

    /// Passes on the unterminated lines, then `last_line`, and drops the sinks.
    pub fn close(&mut self, last_line: Option<String>) {
        for stream in [Stream::Stdout, Stream::Stderr] {
            self.filters[stream as usize].flush(&mut |bytes| self.masked.write(stream, bytes));
        }
        if let Some(line) = last_line {
            self.note(&line);
        }
        (self.masked.sink, self.masked.tee) = (None, None);
    }

    /// Adds a line from the node.
    pub fn note(&mut self, line: &str) {
        let is_mid_line = self.masked.tail.back().is_some_and(|last| *last != b'\n');
        self.masked.log(Stream::Stderr, format!("{}{line}\n", if is_mid_line { "\n" } else { "" }).as_bytes());
    }

    pub fn last_lines(&self) -> Vec<String> {
        // Closing a copy adds an unterminated line, such as the prompt at which an app is stuck.
        let masked = MaskedOutput { sink: None, tee: None, tail: self.masked.tail.clone() };
        let mut copy = Self { filters: self.filters.clone(), masked };
        copy.close(None);
        let tail = copy.masked.tail.make_contiguous();
        // The first line of a full buffer has lost its beginning.
        let cut = usize::from(tail.len() == TAIL_BYTES && tail.iter().filter(|byte| **byte == b'\n').count() > 1);
        String::from_utf8_lossy(tail).lines().skip(cut).map(str::to_owned).collect()
    }
}

impl MaskedOutput {
    fn write(&mut self, stream: Stream, bytes: &[u8]) {
        if let Some(tee) = &mut self.tee {
            (tee.masked)(stream, bytes);
        }
        self.log(stream, bytes);
    }

    fn log(&mut self, stream: Stream, bytes: &[u8]) {
        if let Some(sink) = &mut self.sink {
            sink(stream, bytes);
        }
        self.tail.extend(&bytes[bytes.len().saturating_sub(TAIL_BYTES)..]);
        let excess = self.tail.len().saturating_sub(TAIL_BYTES);
        self.tail.drain(..excess);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_is_cut_after_masking_and_has_the_unterminated_line() {
        let (mut output, padding) = (AppOutput::default(), "x".repeat(TAIL_BYTES - 7));
        output.set_mask(&Arc::new(LogMask::new(None, &["hunter22"])));
        output.write(Stream::Stdout, format!("hunter22{padding}").as_bytes());
        assert_eq!(output.last_lines(), [format!("***{padding}")]);
    }
}

//! What a function's container writes between its calls.

use std::fmt;

use super::{LogBuffer, Stream};

/// Receives a container's output, in pieces that need not be lines. It must not block.
pub type OutputSink = Box<dyn FnMut(Stream, &[u8]) + Send>;

/// The destination of the lines that belong to no activation.
pub struct IdleLog(parking_lot::Mutex<OutputSink>);

impl IdleLog {
    pub fn new(sink: OutputSink) -> Self {
        Self(sink.into())
    }

    /// Takes the complete lines out of `buffer`, which has masked them.
    pub(crate) fn take_from(&mut self, buffer: &mut LogBuffer) {
        buffer.unshare();
        for line in std::mem::take(&mut buffer.lines) {
            let Some((prefix, text)) = line.text.split_once(": ") else { continue };
            let stream = if prefix.ends_with(Stream::Stdout.name()) { Stream::Stdout } else { Stream::Stderr };
            self.write(stream, text);
        }
        if std::mem::take(&mut buffer.overflowed) {
            self.write(Stream::Stderr, "Some output between calls was dropped, because it exceeded the log limit.");
        }
        buffer.kept = 0;
    }

    pub(crate) fn write(&mut self, stream: Stream, line: &str) {
        self.0.get_mut()(stream, format!("{line}\n").as_bytes());
    }
}

impl fmt::Debug for IdleLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("IdleLog")
    }
}

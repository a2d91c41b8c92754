//! Streamed results: Whisp's extension of the action-proxy protocol.
//!
//! A proxy opens a stream by answering `/run` with the status 299 and the result without its `body`. Frames follow on
//! the connection, each a kind (one byte), the length of its payload (four bytes, big-endian) and the payload:
//!
//! | Kind | Payload |
//! | --- | --- |
//! | `D` | One chunk of the body |
//! | `E` | The outcome as a JSON object, with the member `error` after a failure. The next request may follow |
//!
//! The node cancels a stream by sending a line feed, and reads on until `E`. If the stream has already ended, the proxy
//! finds an empty line before the next request, which HTTP tells it to ignore. Backpressure is the socket's own.

use std::io;

use protocol::ByteSize;
use rustix::net::SendFlags;
use tokio::time::Instant;

use super::{ProxyConnection, broken, discard};
use crate::runtime::socket::{READ_SIZE, read_some};

/// The status of an answer that opens a stream.
pub(super) const OPENS_STREAM: u16 = 299;

const DATA: u8 = b'D';
const END: u8 = b'E';
const HEADER: usize = 5;
const CANCEL: &[u8] = b"\n";

/// The frames that follow an answer. Dropping it before [`Part::End`] leaves the connection unusable.
#[derive(Debug)]
pub struct BodyStream<'a> {
    connection: &'a mut ProxyConnection,
    decoder: Decoder,
}

/// What a stream delivers.
#[derive(Debug, PartialEq, Eq)]
pub enum Part {
    /// The bytes of one read, which may span chunks or be a part of one.
    Data(Vec<u8>),
    /// The outcome.
    End(Vec<u8>),
}

impl ProxyConnection {
    /// Whether the last answer opened a stream.
    pub fn has_stream(&self) -> bool {
        self.has_stream
    }

    /// The stream that the last answer opened, if it did. `limit` bounds the stream's outcome.
    pub fn take_stream(&mut self, limit: ByteSize) -> Option<BodyStream<'_>> {
        std::mem::take(&mut self.has_stream).then(|| BodyStream { connection: self, decoder: Decoder::new(limit) })
    }
}

impl BodyStream<'_> {
    /// Reads the next part. Cancel safe.
    ///
    /// # Errors
    /// The connection ended, or the proxy broke the protocol.
    pub async fn next(&mut self) -> io::Result<Part> {
        let connection = &mut *self.connection;
        if connection.unread > 0 {
            discard(connection.socket.reader()?, &mut connection.unread).await?;
        }
        loop {
            if let Some(part) = self.decoder.decode(&mut connection.buffer)? {
                if matches!(part, Part::End(_)) {
                    // Trailing bytes would be mistaken for the next response.
                    connection.usable = connection.buffer.is_empty();
                    connection.idle_since = Instant::now();
                }
                return Ok(part);
            }
            read_some(connection.socket.reader()?, &mut connection.buffer, READ_SIZE).await?;
        }
    }

    /// Asks the proxy to end the stream.
    pub fn cancel(&mut self) {
        // The socket's send buffer is empty, so this fails only if the connection has ended, which `next` reports.
        let _ = rustix::net::send(&self.connection.socket, CANCEL, SendFlags::NOSIGNAL | SendFlags::DONTWAIT);
    }

    /// The number of chunks that have begun.
    pub fn chunks(&self) -> u64 {
        self.decoder.chunks
    }
}

/// Decodes frames without buffering a whole chunk.
#[derive(Debug)]
struct Decoder {
    /// Bytes left in the current chunk.
    left: usize,
    chunks: u64,
    max_outcome: ByteSize,
}

impl Decoder {
    fn new(max_outcome: ByteSize) -> Self {
        Self { left: 0, chunks: 0, max_outcome }
    }

    /// Takes the next part out of `input`. `None` if more input is needed.
    fn decode(&mut self, input: &mut Vec<u8>) -> io::Result<Option<Part>> {
        let (mut data, mut rest) = (Vec::new(), &input[..]);
        let part = loop {
            let (of_chunk, after) = rest.split_at(self.left.min(rest.len()));
            data.extend_from_slice(of_chunk);
            self.left -= of_chunk.len();
            rest = after;
            let Some(([kind, length @ ..], payload)) = rest.split_first_chunk::<HEADER>() else { break None };
            let length = u32::from_be_bytes(*length) as usize;
            match *kind {
                DATA => {
                    (self.left, rest) = (length, payload);
                    self.chunks += 1;
                }
                // Deliver the data that precedes the end or an error first.
                _ if !data.is_empty() => break None,
                END if length as u64 > self.max_outcome.bytes() => return Err(broken("stream outcome is too long")),
                END => {
                    let Some((outcome, after)) = payload.split_at_checked(length) else { break None };
                    rest = after;
                    break Some(Part::End(outcome.to_vec()));
                }
                _ => return Err(broken("unknown stream frame")),
            }
        };
        let used = input.len() - rest.len();
        input.drain(..used);
        Ok(part.or_else(|| (!data.is_empty()).then_some(Part::Data(data))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
        [&[kind][..], &(payload.len() as u32).to_be_bytes(), payload].concat()
    }

    #[test]
    fn frames_decode_however_they_are_split() {
        let frames = [frame(DATA, b"one"), frame(DATA, b""), frame(DATA, b"E\0\0\0\0two"), frame(END, b"{}")].concat();
        for step in 1..=frames.len() {
            let (mut decoder, mut input) = (Decoder::new(ByteSize(2)), Vec::new());
            let (mut body, mut outcomes) = (Vec::new(), Vec::new());
            for piece in frames.chunks(step) {
                input.extend_from_slice(piece);
                while let Some(part) = decoder.decode(&mut input).unwrap() {
                    match part {
                        Part::Data(data) => body.extend(data),
                        Part::End(outcome) => outcomes.push(outcome),
                    }
                }
            }
            assert_eq!((body, outcomes), (b"oneE\0\0\0\0two".to_vec(), vec![b"{}".to_vec()]), "{step}");
            assert_eq!((decoder.chunks, input.len()), (3, 0), "{step}");
        }
    }

    #[test]
    fn a_long_chunk_is_delivered_before_it_is_complete() {
        let mut input = [&[DATA, 0xff, 0xff, 0xff, 0xff][..], b"start"].concat();
        assert_eq!(Decoder::new(ByteSize(2)).decode(&mut input).unwrap(), Some(Part::Data(b"start".to_vec())));
        assert!(input.is_empty());
    }

    #[test]
    fn an_invalid_frame_fails_after_the_data_before_it() {
        for invalid in [frame(b'H', b""), frame(END, b"{ }")] {
            let (mut decoder, mut input) = (Decoder::new(ByteSize(2)), [frame(DATA, b"a"), invalid].concat());
            assert_eq!(decoder.decode(&mut input).unwrap(), Some(Part::Data(b"a".to_vec())));
            assert_eq!(decoder.decode(&mut input).unwrap_err().kind(), io::ErrorKind::InvalidData);
        }
    }
}

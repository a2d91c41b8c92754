//! Finds request boundaries in a byte stream and enforces the head size limit, neither of which actix-http exposes.
//!
//! Heads are read with httparse, which actix-http uses too, so both agree on where a head ends and what is invalid.

use std::mem::MaybeUninit;

use httparse::{Header, Status};
use memchr::{memchr, memrchr};
use protocol::ErrorCode;
use whisp_base::http1::ChunkedDecoder;

use super::MAX_URI;

/// Maximum size of a request's head: its line and all its headers.
pub const MAX_HEAD: usize = 32 << 10;
/// Length of the longest request line whose URI is within the limit.
const MAX_FIRST_LINE: usize = "OPTIONS ".len() + MAX_URI + " HTTP/1.1\r".len();
/// actix-http's limit.
const MAX_HEADERS: usize = 96;

/// The framing state of one request.
#[derive(Debug, Default)]
pub struct Request {
    stage: Stage,
    /// Bytes of the head so far, including empty lines before it.
    head_size: usize,
    /// An incomplete head, from its request line on. A head that arrives in one piece is not copied.
    partial: Vec<u8>,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Head,
    Sized(u64),
    Chunked(ChunkedDecoder),
    Whole,
    /// The request is invalid, and actix-http will reject it.
    Invalid,
}

impl Request {
    /// Consumes input and returns how many bytes belong to this request.
    ///
    /// # Errors
    /// The head is too long.
    pub fn take(&mut self, bytes: &[u8]) -> Result<usize, ErrorCode> {
        let of_head = if self.is_in_head() { self.take_head(bytes)? } else { 0 };
        Ok(of_head + self.take_body(&bytes[of_head..]))
    }

    /// Whether the request is complete.
    pub fn is_whole(&self) -> bool {
        matches!(self.stage, Stage::Whole)
    }

    /// Whether the head is incomplete.
    pub fn is_in_head(&self) -> bool {
        matches!(self.stage, Stage::Head)
    }

    /// Whether any byte has arrived.
    pub fn has_begun(&self) -> bool {
        self.head_size > 0
    }

    fn take_head(&mut self, bytes: &[u8]) -> Result<usize, ErrorCode> {
        let allowed = &bytes[..bytes.len().min(MAX_HEAD - self.head_size)];
        self.head_size += allowed.len();
        let buffered = self.partial.len();
        let blank = allowed.iter().take_while(|byte| buffered == 0 && b"\r\n".contains(byte)).count();
        let new = &allowed[blank..];
        if buffered > 0 {
            self.partial.extend_from_slice(new);
        }
        let head = if buffered > 0 { &self.partial } else { new };
        // Parsing only complete lines bounds the work for a head that arrives byte by byte.
        if let Some((size, stage)) = memrchr(b'\n', new).and_then(|end| parse_head(&head[..=buffered + end])) {
            (self.stage, self.partial) = (stage, Vec::new());
            return Ok(blank + size - buffered);
        }
        if allowed.len() < bytes.len() {
            let first_line = memchr(b'\n', head).unwrap_or(head.len());
            return Err(if first_line > MAX_FIRST_LINE { ErrorCode::UriTooLong } else { ErrorCode::HeadTooLarge });
        }
        if buffered == 0 {
            self.partial.extend_from_slice(new);
        }
        Ok(bytes.len())
    }

    fn take_body(&mut self, bytes: &[u8]) -> usize {
        let (taken, is_whole) = match &mut self.stage {
            Stage::Head | Stage::Whole => return 0,
            Stage::Invalid => return bytes.len(),
            Stage::Sized(left) => {
                let taken = usize::try_from(*left).unwrap_or(usize::MAX).min(bytes.len());
                *left -= taken as u64;
                (taken, *left == 0)
            }
            Stage::Chunked(decoder) => match decoder.decode(bytes, |_| {}) {
                Ok(taken) => (taken, decoder.is_done()),
                Err(_) => {
                    self.stage = Stage::Invalid;
                    return bytes.len();
                }
            },
        };
        if is_whole {
            self.stage = Stage::Whole;
        }
        taken
    }
}

/// The size of the head at the start of `bytes`, and the stage after it. `None` if it is incomplete.
fn parse_head(bytes: &[u8]) -> Option<(usize, Stage)> {
    let mut headers = [const { MaybeUninit::uninit() }; MAX_HEADERS];
    let mut request = httparse::Request::new(&mut []);
    match request.parse_with_uninit_headers(bytes, &mut headers) {
        Ok(Status::Complete(size)) => Some((size, body_stage(request.headers))),
        Ok(Status::Partial) => None,
        Err(_) => Some((bytes.len(), Stage::Invalid)),
    }
}

fn body_stage(headers: &[Header<'_>]) -> Stage {
    let is = |header: &Header<'_>, name: &str| header.name.eq_ignore_ascii_case(name);
    let mut framing = headers.iter().filter(|header| is(header, "content-length") || is(header, "transfer-encoding"));
    match (framing.next(), framing.next()) {
        (None, _) => Stage::Whole,
        (Some(header), None) if is(header, "content-length") => {
            let length = std::str::from_utf8(header.value).ok().and_then(|value| value.parse().ok());
            length.map_or(Stage::Invalid, Stage::Sized)
        }
        (Some(header), None) if header.value.eq_ignore_ascii_case(b"chunked") => Stage::Chunked(Default::default()),
        _ => Stage::Invalid,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds `bytes` in pieces; returns how many belong to the first request.
    fn first(bytes: &[u8], step: usize) -> (Request, Result<usize, ErrorCode>) {
        let (mut request, mut taken) = (Request::default(), 0);
        for piece in bytes.chunks(step) {
            match request.take(piece) {
                Ok(of_piece) => taken += of_piece,
                Err(error) => return (request, Err(error)),
            }
            if request.is_whole() {
                break;
            }
        }
        (request, Ok(taken))
    }

    #[test]
    fn the_end_of_a_request_is_found_however_it_comes() {
        let next = "GET / HTTP/1.1\r\nHost: b\r\n\r\n";
        for request in [
            "GET / HTTP/1.1\r\nHost: a\r\n\r\n",
            "\r\n\nGET / HTTP/1.1\nHost: a\nX:\n\n",
            "POST / HTTP/1.1\r\ncontent-LENGTH:  5 \r\n\r\n\r\n\r\nx",
            "POST / HTTP/1.1\r\nContent-Length: 0\r\n\r\n",
            "PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n",
            "PUT / HTTP/1.1\r\nX-Content-Length: 7\r\nContent-Lengthy: 8\r\n\r\n",
        ] {
            let both = [request, next].concat();
            for step in 1..both.len() {
                let (found, taken) = first(both.as_bytes(), step);
                assert!(found.is_whole() && !found.is_in_head(), "{step} of {request:?}");
                assert_eq!(taken, Ok(request.len()), "{step} of {request:?}");
            }
        }
        for unfinished in ["GET / HTTP/1.1\r\nHost: a\r\nx: y\r\n", "\r\n\r\n\n", "GET / HTTP/1.1\r\n\r"] {
            let (found, taken) = first(unfinished.as_bytes(), 3);
            assert!(found.is_in_head() && taken == Ok(unfinished.len()), "{unfinished:?}");
        }
        for contradiction in [
            "GET / HTTP/1.1\r\nno colon\r\n",
            "POST / HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 1\r\n\r\n",
            "POST / HTTP/1.1\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n",
            "POST / HTTP/1.1\r\nContent-Length: -1\r\n\r\n",
            "POST / HTTP/1.1\r\nTransfer-Encoding: gzip\r\n\r\n",
            "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\nx\r\n",
        ] {
            let both = [contradiction, next].concat();
            let (found, taken) = first(both.as_bytes(), 7);
            assert!(!found.is_whole() && taken == Ok(both.len()), "{contradiction:?}");
        }
    }

    #[test]
    fn what_is_too_long_is_told() {
        let headers = |length: usize| {
            let start = "GET / HTTP/1.1\r\nHost: a\r\nX: ";
            format!("{start}{}\r\n\r\n", "x".repeat(length - start.len() - 4)).into_bytes()
        };
        for step in [1, 1000, 1 << 20] {
            assert_eq!(first(&headers(MAX_HEAD), step).1, Ok(MAX_HEAD));
            assert_eq!(first(&headers(MAX_HEAD + 1), step).1, Err(ErrorCode::HeadTooLarge));
            assert_eq!(first(&[b'x'; MAX_HEAD + 1], step).1, Err(ErrorCode::UriTooLong));
            assert_eq!(first(&[b'\n'; MAX_HEAD + 1], step).1, Err(ErrorCode::HeadTooLarge));
        }
        // Bodies are not measured here.
        let mut large = b"PUT / HTTP/1.1\r\nContent-Length: 100000\r\n\r\n".to_vec();
        large.resize(large.len() + 100_000, b'x');
        assert_eq!(first(&large, 1 << 20).1, Ok(large.len()));
    }
}

//! HTTP/1.1 framing: parses request and response heads with `httparse`, and decodes chunked bodies. No I/O.
//!
//! This is the only parser for what containers answer, whether to an invocation, a probe or a request for an app.

use std::{io, mem::MaybeUninit};

/// Longest head that is accepted.
pub const MAX_HEAD: usize = 64 << 10;
const MAX_RESPONSE_HEADERS: usize = 128;

/// The status and framing of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Head {
    pub status: u16,
    pub framing: Framing,
    /// False when the server closes the connection after this answer.
    pub keep_alive: bool,
    /// Bytes of the head itself.
    pub size: usize,
}

impl Head {
    /// Whether another head follows this one.
    pub fn is_interim(&self) -> bool {
        self.status < 200 && self.status != 101
    }
}

/// How the end of a body is found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Framing {
    Length(u64),
    Chunked,
    /// Neither header applies. OpenWhisk's action contract treats this as no response, even for 204.
    Absent,
}

/// Reads the head at the start of `bytes`; `None` while it is incomplete. Interim answers (1xx) are not skipped here.
///
/// # Errors
/// If this is not HTTP, is longer than [`MAX_HEAD`], or contradicts itself about its length.
pub fn parse_head(bytes: &[u8]) -> io::Result<Option<Head>> {
    parse_head_with(bytes, |_, _| Ok(()))
}

/// Like [`parse_head`], and passes the name and the value of each header of a complete head to `visit`.
///
/// # Errors
/// Also those of `visit`.
pub fn parse_head_with<'a>(
    bytes: &'a [u8],
    mut visit: impl FnMut(&'a str, &'a [u8]) -> io::Result<()>,
) -> io::Result<Option<Head>> {
    let bytes = &bytes[..bytes.len().min(MAX_HEAD)];
    let mut headers = [const { MaybeUninit::uninit() }; MAX_RESPONSE_HEADERS];
    let mut response = httparse::Response::new(&mut []);
    let parsed =
        httparse::ParserConfig::default().parse_response_with_uninit_headers(&mut response, bytes, &mut headers);
    let size = match parsed.map_err(invalid)? {
        httparse::Status::Complete(size) => size,
        httparse::Status::Partial if bytes.len() < MAX_HEAD => return Ok(None),
        httparse::Status::Partial => return Err(invalid(format!("response headers exceed {MAX_HEAD} bytes"))),
    };
    let status = response.code.filter(|code| *code >= 100).ok_or_else(|| invalid("invalid status code"))?;
    let mut keep_alive = response.version == Some(1);
    let mut closes = false;
    let mut length: Option<u64> = None;
    let mut chunked = false;
    for header in response.headers.iter() {
        if header.name.eq_ignore_ascii_case("content-length") {
            let text = header.value.trim_ascii();
            // `parse` alone would let a sign through.
            let value = text.iter().all(u8::is_ascii_digit).then(|| std::str::from_utf8(text).ok()?.parse().ok());
            let Some(Some(value)) = value else { return Err(invalid("invalid Content-Length")) };
            if length.is_some_and(|other| other != value) {
                return Err(invalid("conflicting Content-Length headers"));
            }
            length = Some(value);
        } else if header.name.eq_ignore_ascii_case("transfer-encoding") {
            if !header.value.trim_ascii().eq_ignore_ascii_case(b"chunked") {
                return Err(invalid("unknown Transfer-Encoding"));
            }
            chunked = true;
        } else if header.name.eq_ignore_ascii_case("connection") {
            closes |= has_token(header.value, "close");
            keep_alive = !closes && (keep_alive || has_token(header.value, "keep-alive"));
        }
        visit(header.name, header.value)?;
    }
    let framing = match (status, chunked, length) {
        // These never have a body, whatever their headers say.
        (204 | 304, ..) => Framing::Absent,
        (_, true, None) => Framing::Chunked,
        (_, true, Some(_)) => return Err(invalid("response has both Content-Length and Transfer-Encoding")),
        (_, false, Some(length)) => Framing::Length(length),
        (_, false, None) => Framing::Absent,
    };
    Ok(Some(Head { status, framing, keep_alive, size }))
}

/// Whether the comma-separated `list` has `token`, in any case.
#[inline]
pub fn has_token(list: &[u8], token: &str) -> bool {
    list.split(|byte| *byte == b',').any(|item| item.trim_ascii().eq_ignore_ascii_case(token.as_bytes()))
}

/// The head of a request that the node sends to an action proxy.
#[derive(Debug, PartialEq, Eq)]
pub struct RequestHead {
    pub path: String,
    /// Bytes of the head itself.
    pub size: usize,
    pub content_length: usize,
}

/// Parses the request head at the start of `bytes`; `None` while it is incomplete. The only client is the node, which
/// always sends `Content-Length`.
///
/// # Errors
/// If the head is not HTTP, has more than `MAX_HEADERS` headers or no valid `Content-Length`, or is still incomplete
/// after `max_size` bytes.
pub fn parse_request_head<const MAX_HEADERS: usize>(
    bytes: &[u8],
    max_size: Option<usize>,
) -> io::Result<Option<RequestHead>> {
    let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let mut request = httparse::Request::new(&mut headers);
    let size = match request.parse(bytes).map_err(invalid)? {
        httparse::Status::Complete(size) => size,
        httparse::Status::Partial if max_size.is_none_or(|max| bytes.len() < max) => return Ok(None),
        httparse::Status::Partial => return Err(invalid("request headers are too large")),
    };
    let header = request.headers.iter().find(|header| header.name.eq_ignore_ascii_case("content-length"));
    let content_length = header
        .and_then(|header| std::str::from_utf8(header.value).ok()?.trim().parse().ok())
        .ok_or_else(|| invalid("request has no Content-Length header"))?;
    Ok(Some(RequestHead { path: request.path.unwrap_or_default().to_owned(), size, content_length }))
}

/// Decodes a chunked body piece by piece.
#[derive(Debug, Default)]
pub struct ChunkedDecoder {
    state: ChunkState,
    /// Prefix of the chunk-size or trailer line being read.
    line: Vec<u8>,
    /// Bytes left in the current chunk.
    left: u64,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum ChunkState {
    #[default]
    Size,
    Data,
    DataEnd,
    Trailer,
    Done,
}

/// Bytes kept of each line. The rest is chunk extensions or trailers, which are ignored.
const LINE_START: usize = 64;
/// Most digits of a chunk's size.
const SIZE_DIGITS: usize = 16;

impl ChunkedDecoder {
    /// Takes `input`, hands decoded bytes to `sink`, returns how many bytes it used: all, unless the body ended.
    ///
    /// # Errors
    /// If the encoding is broken.
    pub fn decode(&mut self, input: &[u8], mut sink: impl FnMut(&[u8])) -> io::Result<usize> {
        let mut used = 0;
        while used < input.len() && self.state != ChunkState::Done {
            if self.state == ChunkState::Data {
                let rest = &input[used..];
                let take = rest.len().min(usize::try_from(self.left).unwrap_or(usize::MAX));
                sink(&rest[..take]);
                used += take;
                self.left -= take as u64;
                if self.left == 0 {
                    self.state = ChunkState::DataEnd;
                }
                continue;
            }
            let byte = input[used];
            used += 1;
            if byte != b'\n' {
                if self.line.len() < LINE_START {
                    self.line.push(byte);
                }
                continue;
            }
            self.end_line()?;
            self.line.clear();
        }
        Ok(used)
    }

    /// True after the last chunk and its trailers.
    pub fn is_done(&self) -> bool {
        self.state == ChunkState::Done
    }

    fn end_line(&mut self) -> io::Result<()> {
        let line = self.line.strip_suffix(b"\r").unwrap_or(&self.line);
        self.state = match self.state {
            ChunkState::Size => {
                let digits = line.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
                let text = std::str::from_utf8(digits).map_err(invalid)?;
                if text.len() > SIZE_DIGITS || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                    return Err(invalid("invalid chunk size"));
                }
                self.left = u64::from_str_radix(text, 16).map_err(invalid)?;
                if self.left == 0 { ChunkState::Trailer } else { ChunkState::Data }
            }
            ChunkState::DataEnd if line.is_empty() => ChunkState::Size,
            ChunkState::DataEnd => return Err(invalid("chunk exceeds its declared size")),
            ChunkState::Trailer if line.is_empty() => ChunkState::Done,
            other => other,
        };
        Ok(())
    }
}

fn invalid(reason: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(text: &str) -> io::Result<Option<Head>> {
        parse_head(text.as_bytes())
    }

    #[test]
    fn framing_follows_status_and_headers() {
        let cases = [
            ("HTTP/1.1 200 OK\r\nContent-Length: 12\r\n\r\n", 200, Framing::Length(12), true),
            ("HTTP/1.1 200 OK\r\ncontent-length:0\r\nConnection: close\r\n\r\n", 200, Framing::Length(0), false),
            ("HTTP/1.0 502 Bad\r\nContent-Length: 1\r\n\r\n", 502, Framing::Length(1), false),
            ("HTTP/1.0 502 Bad\r\nConnection: Keep-Alive\r\nContent-Length: 1\r\n\r\n", 502, Framing::Length(1), true),
            ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n", 200, Framing::Chunked, true),
            ("HTTP/1.1 200 OK\r\nContent-Length: 3\r\nContent-Length: 3\r\n\r\n", 200, Framing::Length(3), true),
            ("HTTP/1.1 204 No Content\r\nContent-Length: 5\r\n\r\n", 204, Framing::Absent, true),
            ("HTTP/1.1 200 OK\r\n\r\n", 200, Framing::Absent, true),
            ("HTTP/1.1 200 OK\r\nConnection: a, Close\r\nConnection: keep-alive\r\n\r\n", 200, Framing::Absent, false),
            ("HTTP/1.0 200 OK\r\nConnection: a, keep-alive\r\n\r\n", 200, Framing::Absent, true),
        ];
        for (text, status, framing, keep_alive) in cases {
            let head = head(text).unwrap().unwrap();
            assert_eq!((head.status, head.framing, head.keep_alive), (status, framing, keep_alive), "{text}");
            assert_eq!(head.size, text.len());
        }
    }

    #[test]
    fn incomplete_heads_wait_and_broken_ones_fail() {
        for text in ["", "HTTP/1.1 200", "HTTP/1.1 200 OK\r\nContent-Le"] {
            assert_eq!(head(text).unwrap(), None, "{text}");
        }
        let broken = [
            "HTTP/1.1 099 Low\r\n\r\n",
            "hello\r\n\r\n",
            "HTTP/1.1 200 OK\r\nContent-Length: +1\r\n\r\n",
            "HTTP/1.1 200 OK\r\nContent-Length: 99999999999999999999\r\n\r\n",
            "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n",
            "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip\r\n\r\n",
        ];
        for text in broken {
            assert!(head(text).is_err(), "{text}");
        }
        let endless = format!("HTTP/1.1 200 OK\r\nX: {}", "y".repeat(MAX_HEAD));
        assert!(head(&endless).is_err());
        assert!(head(&(endless + "\r\n\r\n")).is_err());
    }

    #[test]
    fn a_request_head_is_parsed_once_it_is_complete() {
        let text = b"POST /run HTTP/1.1\r\nHost: x\r\ncontent-LENGTH: 2 \r\n\r\n{}";
        let size = text.len() - 2;
        for end in 0..=text.len() {
            let expected = (end >= size).then(|| RequestHead { path: "/run".to_owned(), size, content_length: 2 });
            assert_eq!(parse_request_head::<2>(&text[..end], Some(size)).unwrap(), expected);
        }
    }

    #[test]
    fn invalid_and_oversized_request_heads_fail() {
        let cases = [
            ("hello\r\n\r\n", "invalid token"),
            ("POST / HTTP/1.1\r\n\r\n", "request has no Content-Length header"),
            ("POST / HTTP/1.1\r\nContent-Length: -1\r\n\r\n", "request has no Content-Length header"),
            ("POST / HTTP/1.1\r\nA: b\r\nContent-Length: 1\r\n\r\n", "too many headers"),
            ("POST / HTTP/1.1\r\nA: an unfinished value", "request headers are too large"),
        ];
        for (text, error) in cases {
            assert_eq!(parse_request_head::<1>(text.as_bytes(), Some(20)).unwrap_err().to_string(), error, "{text}");
        }
    }

    #[test]
    fn chunks_decode_at_every_split() {
        let long = "z".repeat(5000);
        let encoded = format!("4\r\n{{\"a\"\r\n3;x={long}\r\n:1}}\r\n0\r\nTrailer: {long}\r\n\r\nNEXT").into_bytes();
        for split in 0..encoded.len() {
            let mut decoder = ChunkedDecoder::default();
            let mut body = Vec::new();
            let mut used = decoder.decode(&encoded[..split], |bytes| body.extend_from_slice(bytes)).unwrap();
            used += decoder.decode(&encoded[used..], |bytes| body.extend_from_slice(bytes)).unwrap();
            assert!(decoder.is_done());
            assert_eq!((body.as_slice(), used), (b"{\"a\":1}".as_slice(), encoded.len() - 4));
        }
    }

    #[test]
    fn broken_chunks_fail() {
        for encoded in ["x\r\n", "-1\r\n", "1\r\nab\r\n", "ffffffffffffffffff\r\n", "\r\n"] {
            let mut decoder = ChunkedDecoder::default();
            assert!(decoder.decode(encoded.as_bytes(), |_| {}).is_err(), "{encoded}");
        }
    }
}

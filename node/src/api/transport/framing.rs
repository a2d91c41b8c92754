//! Finds request boundaries in a byte stream and enforces the head size limit, neither of which actix-http exposes.
//!
//! Heads are read with httparse, which actix-http uses too, so both agree on where a head ends and what is invalid.
//!
//! It also rewrites two things before actix-http sees them, because no handler could correct them later: characters in
//! the target that actix-http rejects, and offers to upgrade, after which it closes the connection.

use std::mem::MaybeUninit;

use httparse::{Header, Status};
use memchr::{memchr, memrchr};
use percent_encoding::percent_encode_byte;
use protocol::ErrorCode;
use whisp_base::http1::{ChunkedDecoder, has_token};

use crate::api::MAX_URI;

/// Maximum size of a request's head: its line and all its headers.
pub const MAX_HEAD: usize = 32 << 10;
/// Length of the longest request line whose URI is within the limit.
const MAX_FIRST_LINE: usize = "OPTIONS ".len() + MAX_URI + " HTTP/1.1\r".len();
/// actix-http's limit.
pub(crate) const MAX_HEADERS: usize = 96;
const UPGRADE: &str = "upgrade";

/// The framing state of one request.
#[derive(Debug, Default)]
pub struct Request {
    stage: Stage,
    /// Bytes of the head so far, including empty lines before it.
    head_size: usize,
    /// An incomplete head, from its request line on. A head that arrives in one piece is not copied.
    partial: Vec<u8>,
    /// Where the input that completed the head has the connection option of an upgrade that the node declines.
    upgrade_option: Option<usize>,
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

    /// Percent-encodes what a browser would have encoded in the target. Call this before [`Self::take`]; it returns the
    /// input to use instead of `bytes`, or `None` if they need no change.
    pub(crate) fn escape_target(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        if !self.is_in_head() || memchr(b'\n', &self.partial).is_some() {
            return None;
        }
        let start = self.leading_blanks(bytes);
        let end = memchr(b'\n', &bytes[start..]).map_or(bytes.len(), |length| start + length);
        let mut is_past_method = memchr(b' ', &self.partial).is_some();
        let mut is_in_query = memchr(b'?', &self.partial).is_some();
        let (mut escaped, mut copied) = (Vec::new(), 0);
        for (index, &byte) in bytes[..end].iter().enumerate() {
            match (byte, is_in_query) {
                (b' ', _) => is_past_method = true,
                (b'?', _) => is_in_query = true,
                (b'<' | b'>' | 0x80.., _) | (b'`', false) | (b'"', true) if is_past_method => {
                    escaped.extend_from_slice(&bytes[copied..index]);
                    escaped.extend_from_slice(percent_encode_byte(byte).as_bytes());
                    copied = index + 1;
                }
                _ => {}
            }
        }
        (copied > 0).then(|| [&escaped[..], &bytes[copied..]].concat())
    }

    /// Erases an offer such as `h2c` from the `bytes` that [`Self::take`] just got, so that the connection stays open.
    /// If the offer was in earlier input, the response says `Connection: close` instead.
    pub(crate) fn decline_upgrade(&mut self, bytes: &mut [u8]) {
        if let Some(start) = self.upgrade_option.take() {
            bytes[start..start + UPGRADE.len()].fill(b' ');
        }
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

    /// How many of `bytes` are empty lines before the request line.
    fn leading_blanks(&self, bytes: &[u8]) -> usize {
        bytes.iter().take_while(|byte| self.partial.is_empty() && b"\r\n".contains(byte)).count()
    }

    fn take_head(&mut self, bytes: &[u8]) -> Result<usize, ErrorCode> {
        let allowed = &bytes[..bytes.len().min(MAX_HEAD - self.head_size)];
        self.head_size += allowed.len();
        let buffered = self.partial.len();
        let blank = self.leading_blanks(allowed);
        let new = &allowed[blank..];
        if buffered > 0 {
            self.partial.extend_from_slice(new);
        }
        let head = if buffered > 0 { &self.partial } else { new };
        // Parsing only complete lines bounds the work for a head that arrives byte by byte.
        if let Some(Head { size, stage, upgrade_option }) =
            memrchr(b'\n', new).and_then(|end| parse_head(&head[..=buffered + end]))
        {
            (self.stage, self.partial) = (stage, Vec::new());
            self.upgrade_option = upgrade_option.and_then(|start| (blank + start).checked_sub(buffered));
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

struct Head {
    size: usize,
    /// The stage after the head.
    stage: Stage,
    upgrade_option: Option<usize>,
}

/// Parses the head at the start of `bytes`. `None` if it is incomplete.
fn parse_head(bytes: &[u8]) -> Option<Head> {
    let mut headers = [const { MaybeUninit::uninit() }; MAX_HEADERS];
    let mut request = httparse::Request::new(&mut []);
    match request.parse_with_uninit_headers(bytes, &mut headers) {
        Ok(Status::Complete(size)) => {
            let upgrade_option =
                declined_option(request.headers).map(|option| option.as_ptr().addr() - bytes.as_ptr().addr());
            Some(Head { size, stage: body_stage(request.headers), upgrade_option })
        }
        Ok(Status::Partial) => None,
        Err(_) => Some(Head { size: bytes.len(), stage: Stage::Invalid, upgrade_option: None }),
    }
}

/// The `upgrade` in the `Connection` header, unless the request is a WebSocket handshake.
fn declined_option<'a>(headers: &[Header<'a>]) -> Option<&'a [u8]> {
    let lines = |name: &'static str| headers.iter().filter(move |header| header.name.eq_ignore_ascii_case(name));
    let options = lines("connection").flat_map(|header| header.value.split(|byte| *byte == b','));
    let option = options.map(<[u8]>::trim_ascii).find(|option| option.eq_ignore_ascii_case(UPGRADE.as_bytes()))?;
    lines(UPGRADE).all(|header| !has_token(header.value, "websocket")).then_some(option)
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

    /// What actix-http gets of `text`, which arrives in pieces.
    fn rewritten(text: &str, step: usize) -> String {
        let mut request = Request::default();
        let pieces = text.as_bytes().chunks(step).flat_map(|piece| {
            let mut piece = request.escape_target(piece).unwrap_or_else(|| piece.to_vec());
            assert_eq!(request.escape_target(&piece), None);
            request.take(&piece).unwrap();
            request.decline_upgrade(&mut piece);
            piece
        });
        String::from_utf8(pieces.collect()).unwrap()
    }

    #[test]
    fn only_the_target_is_escaped_however_it_arrives() {
        let request = |target| format!("\r\nP`T {target} HTTP/1.1\r\nX: <é>\r\nContent-Length: 3\r\n\r\n <>");
        let (raw, escaped) = (request("//\"`<é?\"`>é%20{|}"), request("//\"%60%3C%C3%A9?%22`%3E%C3%A9%20{|}"));
        for step in 1..=raw.len() {
            assert_eq!(rewritten(&raw, step), escaped, "{step}");
        }
    }

    #[test]
    fn only_a_declined_upgrade_is_erased() {
        for (headers, is_declined) in [
            ("Connection: UPGRADE, HTTP2-Settings\r\nUpgrade: h2c", true),
            ("Upgrade: TLS/1.2\r\nconnection: a\r\nconnection: close,UPGRADE", true),
            ("Connection: UPGRADE", true),
            ("Connection: UPGRADE\r\nUpgrade: WebSocket", false),
            ("Connection: UPGRADEs\r\nX: UPGRADE", false),
        ] {
            let sent = format!("\r\nGET / HTTP/1.1\r\nHost: {}\r\n{headers}\r\n\r\n", "h".repeat(100));
            let expected = if is_declined { sent.replace("UPGRADE", "       ") } else { sent.clone() };
            assert_eq!(rewritten(&sent, sent.len()), expected);
            assert_eq!(rewritten(&sent, 110), expected);
            assert!((1..sent.len()).all(|step| [&sent, &expected].contains(&&rewritten(&sent, step))));
        }
    }
}

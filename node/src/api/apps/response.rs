//! Parses the response of an app's server: its head, and the framing of its body. No I/O.

use std::mem::MaybeUninit;

use actix_web::{
    HttpResponse,
    http::{
        StatusCode,
        header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderName, HeaderValue},
    },
    web::{Bytes, BytesMut},
};
use whisp_base::http1::{ChunkedDecoder, MAX_HEAD};

use super::request::{WAIT_UNTIL, is_hop_by_hop, lists};

const MAX_HEADERS: usize = 128;

/// Why a response is not valid HTTP.
pub(super) type Invalid = String;

pub(super) struct Head {
    /// The status and the headers that the client gets.
    pub response: HttpResponse<()>,
    /// The declared length, which a response to HEAD has too.
    pub length: Option<u64>,
    is_chunked: bool,
    pub keep_alive: bool,
    pub wait_until: Option<HeaderValue>,
}

impl Head {
    /// Parses the head at the start of `bytes` and removes it. `None` while it is incomplete.
    pub fn take(bytes: &mut Bytes) -> Result<Option<Self>, Invalid> {
        let mut headers = [const { MaybeUninit::uninit() }; MAX_HEADERS];
        let mut parsed = httparse::Response::new(&mut []);
        let limited = &bytes[..bytes.len().min(MAX_HEAD)];
        let size = match httparse::ParserConfig::default().parse_response_with_uninit_headers(
            &mut parsed,
            limited,
            &mut headers,
        ) {
            Ok(httparse::Status::Complete(size)) => size,
            Ok(httparse::Status::Partial) if limited.len() < MAX_HEAD => return Ok(None),
            Ok(httparse::Status::Partial) => return Err(format!("its headers exceed {MAX_HEAD} bytes")),
            Err(error) => return Err(error.to_string()),
        };
        let status = StatusCode::from_u16(parsed.code.unwrap_or_default()).map_err(|error| error.to_string())?;
        let response = HttpResponse::with_body(status, ());
        let mut head =
            Self { response, length: None, is_chunked: false, keep_alive: parsed.version == Some(1), wait_until: None };
        let mut options = Vec::new();
        for header in parsed.headers.iter() {
            let name = HeaderName::from_bytes(header.name.as_bytes()).map_err(|error| error.to_string())?;
            let value =
                || HeaderValue::from_maybe_shared(bytes.slice_ref(header.value)).map_err(|error| error.to_string());
            match name.as_str() {
                "content-length" => head.set_length(header.value)?,
                "transfer-encoding" if header.value.eq_ignore_ascii_case(b"chunked") => head.is_chunked = true,
                "transfer-encoding" => return Err("its Transfer-Encoding is not chunked".to_owned()),
                "connection" if header.value.eq_ignore_ascii_case(b"keep-alive") => head.keep_alive = true,
                "connection" => options.push(header.value),
                "upgrade" if status == StatusCode::SWITCHING_PROTOCOLS => {
                    head.response.headers_mut().append(name, value()?)
                }
                WAIT_UNTIL => head.wait_until = Some(value()?),
                other if is_hop_by_hop(other) => {}
                _ => head.response.headers_mut().append(name, value()?),
            }
        }
        for list in options {
            head.keep_alive &= !lists(list, "close");
            head.response.headers_mut().retain(|name, _| name == "upgrade" || !lists(list, name.as_str()));
        }
        if head.is_chunked && head.length.is_some() {
            return Err("it has both Content-Length and Transfer-Encoding".to_owned());
        }
        if let Some(length) = head.length.filter(|_| status == StatusCode::NOT_MODIFIED) {
            head.response.headers_mut().insert(CONTENT_LENGTH, length.into());
        }
        *bytes = bytes.slice(size..);
        Ok(Some(head))
    }

    fn set_length(&mut self, text: &[u8]) -> Result<(), Invalid> {
        // `parse` alone would let a sign through.
        let digits = std::str::from_utf8(text).ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()));
        match digits.and_then(|digits| digits.parse().ok()) {
            Some(length) if self.length.replace(length).is_none_or(|other| other == length) => Ok(()),
            _ => Err("its Content-Length is invalid".to_owned()),
        }
    }

    pub fn status(&self) -> StatusCode {
        self.response.status()
    }

    /// Whether its status allows a body.
    pub fn may_have_body(&self) -> bool {
        !self.status().is_informational() && !matches!(self.status(), StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
    }

    pub fn is_event_stream(&self) -> bool {
        let media_type = self.response.headers().get(CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
        media_type.get(..17).is_some_and(|start| start.eq_ignore_ascii_case(b"text/event-stream"))
    }

    /// The decoder of the body that follows, unless the request was HEAD.
    pub fn decoder(&self) -> Decoder {
        match self.length {
            _ if !self.may_have_body() => Decoder::Sized(0),
            _ if self.is_chunked => Decoder::Chunked(ChunkedDecoder::default()),
            Some(length) => Decoder::Sized(length),
            None => Decoder::UntilClose,
        }
    }
}

pub(super) enum Decoder {
    /// The bytes that are left.
    Sized(u64),
    Chunked(ChunkedDecoder),
    UntilClose,
}

impl Decoder {
    /// Takes from `input` what belongs to the body, and returns its content.
    pub fn decode(&mut self, input: &mut Bytes) -> Result<Bytes, Invalid> {
        match self {
            Self::Sized(left) => {
                let content = input.split_to(usize::try_from(*left).unwrap_or(usize::MAX).min(input.len()));
                *left -= content.len() as u64;
                Ok(content)
            }
            Self::Chunked(decoder) => {
                let mut content = BytesMut::with_capacity(input.len());
                let used =
                    decoder.decode(input, |data| content.extend_from_slice(data)).map_err(|error| error.to_string())?;
                *input = input.slice(used..);
                Ok(content.freeze())
            }
            Self::UntilClose => Ok(std::mem::take(input)),
        }
    }

    pub fn is_done(&self) -> bool {
        match self {
            Self::Sized(left) => *left == 0,
            Self::Chunked(decoder) => decoder.is_done(),
            Self::UntilClose => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Option<(Head, Bytes)>, Invalid> {
        let mut bytes = Bytes::copy_from_slice(text.as_bytes());
        Ok(Head::take(&mut bytes)?.map(|head| (head, bytes)))
    }

    #[test]
    fn repeated_headers_stay_and_those_of_the_connection_go() {
        let text = "HTTP/1.1 201 Made\r\nSet-Cookie: a=1\r\nX-Hop: 1\r\nSet-Cookie: b=2\r\nKeep-Alive: timeout=5\r\n\
                    Connection: X-Hop, close\r\nX-Whisp-Wait-Until: 7\r\nContent-Length: 2\r\n\r\nokextra";
        let (head, mut rest) = parse(text).unwrap().unwrap();
        let headers: Vec<_> =
            head.response.headers().iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
        assert_eq!(headers, [("set-cookie", &b"a=1"[..]), ("set-cookie", b"b=2")]);
        assert_eq!((head.status().as_u16(), head.keep_alive, head.wait_until.is_some()), (201, false, true));
        let mut decoder = head.decoder();
        assert_eq!((decoder.decode(&mut rest).unwrap(), decoder.is_done(), rest), ("ok".into(), true, "extra".into()));
    }

    #[test]
    fn the_end_of_a_body_follows_from_its_head() {
        for (text, body, is_done) in [
            ("HTTP/1.1 200 OK\r\nTransfer-Encoding: Chunked\r\n\r\n1\r\na\r\n1\r\nb\r\n0\r\n\r\n", "ab", true),
            ("HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nab", "ab", false),
            ("HTTP/1.0 200 OK\r\n\r\nab", "ab", false),
            ("HTTP/1.1 304 Not Modified\r\nContent-Length: 3\r\n\r\n", "", true),
            ("HTTP/1.1 204\r\n\r\n", "", true),
        ] {
            let (head, mut rest) = parse(text).unwrap().unwrap();
            let mut decoder = head.decoder();
            assert_eq!((decoder.decode(&mut rest).unwrap(), decoder.is_done()), (body.into(), is_done), "{text}");
        }
        assert!(parse("HTTP/1.1 200 OK\r\nContent-Le").unwrap().is_none());
    }

    #[test]
    fn ambiguous_framing_and_other_protocols_are_refused() {
        let long = format!("HTTP/1.1 200 OK\r\nX: {}\r\n\r\n", "x".repeat(MAX_HEAD));
        for text in [
            "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n",
            "HTTP/1.1 200 OK\r\nContent-Length: +1\r\n\r\n",
            "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip\r\n\r\n",
            "HTTP/1.1 099 Low\r\n\r\n",
            "SSH-2.0-OpenSSH\r\n",
            &long,
        ] {
            assert!(parse(text).is_err(), "{text:.60}");
        }
    }
}

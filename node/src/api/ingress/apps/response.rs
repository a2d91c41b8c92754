//! The response of an app's server as its client gets it: the head, and the content of the body. No I/O.

use std::io;

use actix_web::{
    HttpResponse,
    http::{
        StatusCode,
        header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderName, HeaderValue, UPGRADE, VIA},
    },
    web::{Buf, Bytes},
};
use whisp_apps::serving::WAIT_UNTIL;
use whisp_base::http1::{ChunkedDecoder, Framing, has_token, parse_head_with};

use super::request::is_hop_by_hop;

/// Why a response is not valid HTTP.
pub(super) type Invalid = io::Error;

pub(super) struct Head {
    /// The status and the headers that the client gets.
    pub response: HttpResponse<()>,
    /// What the headers declare, also in a response to HEAD.
    framing: Framing,
    pub is_interim: bool,
    pub keep_alive: bool,
    pub wait_until: Option<HeaderValue>,
}

impl Head {
    /// Parses the head at the start of `bytes` and removes it. `None` while it is incomplete.
    pub fn take(bytes: &mut Bytes) -> Result<Option<Self>, Invalid> {
        let mut response = HttpResponse::with_body(StatusCode::OK, ());
        let headers = response.headers_mut();
        let shared = |value| HeaderValue::from_maybe_shared(bytes.slice_ref(value)).map_err(io::Error::other);
        let (mut options, mut protocols) = (Vec::new(), Vec::new());
        let (mut length, mut wait_until) = (None, None);
        let parsed = parse_head_with(bytes, |name, value| {
            let name = HeaderName::from_bytes(name.as_bytes()).map_err(io::Error::other)?;
            match name.as_str() {
                "content-length" => length = Some(value),
                "connection" if !value.eq_ignore_ascii_case(b"keep-alive") => options.push(value),
                "upgrade" => protocols.push(shared(value)?),
                WAIT_UNTIL => wait_until = Some(shared(value)?),
                other if is_hop_by_hop(other) => {}
                _ => headers.append(name, shared(value)?),
            }
            Ok(())
        })?;
        let Some(parsed) = parsed else { return Ok(None) };
        for list in options {
            headers.retain(|name, _| !has_token(list, name.as_str()));
        }
        let status = StatusCode::from_u16(parsed.status).map_err(io::Error::other)?;
        if matches!(status, StatusCode::SWITCHING_PROTOCOLS | StatusCode::UPGRADE_REQUIRED) {
            protocols.into_iter().for_each(|protocol| headers.append(UPGRADE, protocol));
        }
        if let Some(length) = length.filter(|_| status == StatusCode::NOT_MODIFIED) {
            headers.insert(CONTENT_LENGTH, shared(length)?);
        }
        headers.append(VIA, const { HeaderValue::from_static("1.1 whisp") });
        *response.status_mut() = status;
        bytes.advance(parsed.size);
        Ok(Some(Self {
            response,
            framing: parsed.framing,
            is_interim: parsed.is_interim(),
            keep_alive: parsed.keep_alive,
            wait_until,
        }))
    }

    pub fn length(&self) -> Option<u64> {
        match self.framing {
            Framing::Length(length) => Some(length),
            Framing::Chunked | Framing::Absent => None,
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
        match self.framing {
            _ if !self.may_have_body() => Decoder::Sized(0),
            Framing::Chunked => Decoder::Chunked(ChunkedDecoder::default()),
            Framing::Length(length) => Decoder::Sized(length),
            Framing::Absent => Decoder::UntilClose,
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
                // A single chunk, which is the usual case, is not copied.
                let (mut first, mut joined) = (Bytes::new(), Vec::new());
                let used = decoder.decode(input, |data| {
                    if first.is_empty() {
                        first = input.slice_ref(data);
                        return;
                    }
                    if joined.is_empty() {
                        joined.reserve(input.len());
                        joined.extend_from_slice(&first);
                    }
                    joined.extend_from_slice(data);
                })?;
                input.advance(used);
                Ok(if joined.is_empty() { first } else { joined.into() })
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
        let (mut head, mut rest) = parse(text).unwrap().unwrap();
        assert_eq!(head.response.headers_mut().remove(VIA).next().unwrap(), "1.1 whisp");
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
    fn only_101_and_426_keep_their_upgrade() {
        for (status, keeps) in [(101, true), (200, false), (426, true)] {
            let (head, _) =
                parse(&format!("HTTP/1.1 {status}\r\nUpgrade: a\r\nConnection: upgrade\r\n\r\n")).unwrap().unwrap();
            assert_eq!(head.response.headers().contains_key(UPGRADE), keeps, "{status}");
        }
    }
}

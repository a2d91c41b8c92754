//! The HTTP heads that a relay reads and writes. Bodies pass unparsed, so a connection carries one plain request.

use std::io;

use httparse::{EMPTY_HEADER, Header};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};
use url::Url;
use whisp_base::http1::MAX_HEAD;

use super::hosts::Target;

const MAX_HEADERS: usize = 256;
const HOP_BY_HOP: [&str; 4] = ["connection", "keep-alive", "proxy-authorization", "proxy-connection"];
const CLOSE: &[u8] = b"Connection: close\r\n\r\n";

pub(super) struct Request {
    pub target: Target,
    /// The value of `Proxy-Authorization`.
    pub authorization: Vec<u8>,
    /// `None` for `CONNECT`.
    pub plain: Option<PlainRequest>,
}

pub(super) struct PlainRequest {
    method: String,
    path: String,
    minor_version: u8,
    headers: Vec<u8>,
}

pub(super) struct Response {
    pub status: u16,
    /// The head to pass on.
    pub head: Vec<u8>,
}

impl Request {
    pub fn parse(head: &[u8]) -> Option<Self> {
        let mut headers = [EMPTY_HEADER; MAX_HEADERS];
        let mut parsed = httparse::Request::new(&mut headers);
        parsed.parse(head).ok().filter(|status| status.is_complete())?;
        let (method, uri) = (parsed.method?, parsed.path?);
        let authorization =
            parsed.headers.iter().find(|header| header.name.eq_ignore_ascii_case("proxy-authorization"));
        let authorization = authorization.map(|header| header.value.to_vec()).unwrap_or_default();
        if method == "CONNECT" {
            return Some(Self { target: Target::parse(uri)?, authorization, plain: None });
        }
        // The path keeps its spelling, which a signature may cover.
        let rest = uri.strip_prefix("http://")?;
        let path = &rest[rest.find(['/', '?']).unwrap_or(rest.len())..];
        let plain = PlainRequest {
            method: method.to_owned(),
            path: format!("/{}", path.strip_prefix('/').unwrap_or(path)),
            minor_version: parsed.version?,
            headers: end_to_end(parsed.headers),
        };
        Some(Self { target: Target::of(&Url::parse(uri).ok()?)?, authorization, plain: Some(plain) })
    }
}

impl PlainRequest {
    /// The head for `target` itself or, with `proxy_headers`, for the proxy.
    pub fn head(&self, target: &Target, proxy_headers: Option<&str>) -> Vec<u8> {
        let Self { method, path, minor_version, headers } = self;
        let start = match proxy_headers {
            Some(lines) => format!("{method} http://{target}{path} HTTP/1.{minor_version}\r\n{lines}"),
            None => format!("{method} {path} HTTP/1.{minor_version}\r\n"),
        };
        [start.as_bytes(), headers.as_slice(), CLOSE].concat()
    }
}

/// Reads up to and including the first empty line.
pub(super) async fn read_head(stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut stream = stream.take(MAX_HEAD as u64);
    let mut head = Vec::new();
    while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
        if stream.read_until(b'\n', &mut head).await? == 0 {
            return Err(io::Error::other("the HTTP head is incomplete or too long"));
        }
    }
    Ok(head)
}

pub(super) async fn read_response(stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Response> {
    let head = read_head(stream).await?;
    let mut headers = [EMPTY_HEADER; MAX_HEADERS];
    let mut parsed = httparse::Response::new(&mut headers);
    parsed.parse(&head).map_err(io::Error::other)?;
    let status = parsed.code.ok_or(io::ErrorKind::InvalidData)?;
    let start = format!("HTTP/1.1 {status} {}\r\n", parsed.reason.unwrap_or_default());
    let end: &[u8] = if status < 200 { b"\r\n" } else { CLOSE };
    Ok(Response { status, head: [start.as_bytes(), end_to_end(parsed.headers).as_slice(), end].concat() })
}

/// A response of the relay itself.
pub(super) fn refusal(status: &str, text: &str) -> Vec<u8> {
    let start = format!("HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {}\r\n", text.len());
    [start.as_bytes(), CLOSE, text.as_bytes()].concat()
}

fn end_to_end(headers: &[Header<'_>]) -> Vec<u8> {
    let kept = headers.iter().filter(|header| !HOP_BY_HOP.iter().any(|name| header.name.eq_ignore_ascii_case(name)));
    kept.flat_map(|header| [header.name.as_bytes(), b": ", header.value, b"\r\n"].concat()).collect()
}

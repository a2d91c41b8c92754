//! The head of a request as an app's server gets it. No I/O.
//!
//! The head is written anew from what actix-http has parsed, with the framing that the node itself will use. So the
//! server cannot disagree with the node about where a request ends.

use std::io::Write;

use actix_web::{
    http::{
        Method, Version,
        header::{CONNECTION, CONTENT_LENGTH, HeaderMap, TRANSFER_ENCODING, UPGRADE},
    },
    web::Bytes,
};
use whisp_apps::serving::ForwardedHeaders;
use whisp_base::http1;
use whisp_gateway::policy::is_identity_header;

use crate::api::{
    ingress::cookies,
    transport::{
        compression::original_condition,
        headers::{folded_name, has_name, has_token},
    },
};

/// What follows the head.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    None,
    Sized(u64),
    Chunked,
    WebSocket,
}

impl Content {
    /// `headers` have passed actix-http, which refuses contradictory framing.
    ///
    /// # Errors
    /// Why the request cannot be passed on.
    pub fn of(method: &Method, headers: &HeaderMap) -> Result<Self, &'static str> {
        let length = headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.trim().parse().ok());
        let content = match length {
            _ if headers.contains_key(TRANSFER_ENCODING) => Self::Chunked,
            Some(length) => Self::Sized(length),
            None => Self::None,
        };
        match (method, has_token(headers, UPGRADE, "websocket")) {
            (&Method::CONNECT, _) => Err("Apps do not take CONNECT requests."),
            (_, false) => Ok(content),
            (&Method::GET, true) if !content.has_body() => Ok(Self::WebSocket),
            (_, true) => Err("A WebSocket handshake must be a GET request without a body."),
        }
    }

    pub const fn has_body(self) -> bool {
        matches!(self, Self::Sized(1..) | Self::Chunked)
    }
}

/// Whether a header concerns only one connection (RFC 9110, 7.6.1).
pub(super) fn is_hop_by_hop(name: &str) -> bool {
    matches!(
        name,
        "connection" | "keep-alive" | "proxy-connection" | "te" | "trailer" | "transfer-encoding" | "upgrade"
    )
}

/// Whether only the node may set a header.
fn is_reserved(name: &str) -> bool {
    let name = &*folded_name(name);
    matches!(name, "host" | "content-length" | "expect" | "forwarded" | "x-real-ip" | "x-request-id" | "proxy")
        || name.starts_with("x-forwarded-")
        || name.starts_with("x-whisp-")
        || is_hop_by_hop(name)
        || is_identity_header(name)
}

/// The node's entry in `Via`, for a request that it received in `version`.
fn via(version: Version) -> &'static str {
    match version {
        Version::HTTP_10 => "1.0 whisp",
        Version::HTTP_2 => "2 whisp",
        _ => "1.1 whisp",
    }
}

pub(super) struct Head<'a> {
    pub method: &'a Method,
    pub target: &'a str,
    pub version: Version,
    pub headers: &'a HeaderMap,
    /// That of the app.
    pub namespace: &'a str,
    /// The reserved headers that the peer may set.
    pub trusted: &'a [String],
    pub content: Content,
    pub forwarded: ForwardedHeaders<'a>,
    /// Headers that replace the client's and the node's. The first of a name counts.
    pub replaced: &'a [(&'a str, &'a str)],
    /// The client's headers that were meant for the gateway.
    pub withheld: &'a [&'a str],
    /// Whether the client's `Authorization` was meant for the node.
    pub withholds_authorization: bool,
}

impl Head<'_> {
    pub fn encode(&self) -> Bytes {
        let mut head = Vec::with_capacity(1024);
        for part in [self.method.as_str(), " ", self.target, " HTTP/1.1\r\n"] {
            head.extend_from_slice(part.as_bytes());
        }
        let is_replaced = |name: &str| self.replaced.iter().any(|(other, _)| *other == name);
        self.forwarded.for_each(|name, parts| {
            if !is_replaced(name) {
                put(&mut head, name, parts);
            }
        });
        for (index, (name, value)) in self.replaced.iter().enumerate() {
            let is_first = self.replaced[..index].iter().all(|(earlier, _)| earlier != name);
            let is_framing = *name == "content-length" || is_hop_by_hop(name);
            // A value may come from a token's claims. A line break in it must not begin another header.
            if is_first && !is_framing && !value.contains(['\r', '\n', '\0']) {
                put(&mut head, name, &[value]);
            }
        }
        // `forwarded` has a trusted host already.
        let is_trusted = |name: &str| name != "x-forwarded-host" && self.trusted.iter().any(|other| other == name);
        let options = self.headers.get_all(CONNECTION);
        for (header, value) in self.headers {
            let name = header.as_str();
            let is_allowed = !is_reserved(name) || is_trusted(name);
            let is_option = options.clone().any(|line| http1::has_token(line.as_bytes(), name));
            let is_withheld = self.withholds_authorization && name == "authorization" || self.withheld.contains(&name);
            if !is_allowed || is_option || is_withheld || has_name(self.replaced, name) {
                continue;
            }
            if name == "cookie" {
                if let Some(line) = cookies::for_code(value.as_bytes(), self.namespace) {
                    put(&mut head, name, &[line]);
                }
            } else {
                match original_condition(self.headers, header, value) {
                    Some(condition) => put(&mut head, name, &[condition]),
                    None => put(&mut head, name, &[value]),
                }
            }
        }
        put(&mut head, "via", &[via(self.version)]);
        // Writing to a vector cannot fail.
        let _ = match self.content {
            Content::None => write!(head, "\r\n"),
            Content::Sized(length) => write!(head, "content-length: {length}\r\n\r\n"),
            Content::Chunked => write!(head, "transfer-encoding: chunked\r\n\r\n"),
            Content::WebSocket => write!(head, "connection: Upgrade\r\nupgrade: websocket\r\n\r\n"),
        };
        head.into()
    }
}

/// Appends a header whose value consists of `parts`.
fn put(head: &mut Vec<u8>, name: &str, parts: &[impl AsRef<[u8]>]) {
    head.extend_from_slice(name.as_bytes());
    head.extend_from_slice(b": ");
    for part in parts {
        head.extend_from_slice(part.as_ref());
    }
    head.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use actix_web::http::header::{HeaderName, HeaderValue};

    use super::*;

    fn headers(lines: &[(&str, &'static str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            headers.append(HeaderName::try_from(*name).unwrap(), HeaderValue::from_static(value));
        }
        headers
    }

    fn encode(given: &[(&str, &'static str)], replaced: &[(&str, &str)]) -> Vec<String> {
        let headers = headers(given);
        let head = Head {
            method: &Method::POST,
            target: "/a%20b?c",
            version: Version::HTTP_11,
            headers: &headers,
            namespace: "guest",
            trusted: &[],
            content: Content::of(&Method::POST, &headers).unwrap(),
            forwarded: ForwardedHeaders {
                authority: "shop.test:8",
                original_authority: "shop.test:8",
                scheme: "https",
                client: "2001:db8::1".parse().unwrap(),
                request_id: "id",
            },
            replaced,
            withheld: &[],
            withholds_authorization: false,
        };
        let head = String::from_utf8(head.encode().into()).unwrap();
        head.strip_suffix("\r\n\r\n").unwrap().split("\r\n").map(str::to_owned).collect()
    }

    #[test]
    fn a_client_cannot_set_or_remove_the_nodes_headers() {
        let forged = [
            ("connection", "x-forwarded-for, x-private"),
            ("x-private", "1"),
            ("x-forwarded-for", "10.0.0.1"),
            ("x_forwarded_proto", "http"),
            ("x-forwarded-prefix", "//elsewhere"),
            ("forwarded", "for=10.0.0.1"),
            ("x-oidc-sub", "admin"),
            (whisp_apps::serving::WAIT_UNTIL, "1"),
            ("upgrade", "h2c"),
            ("expect", "100-continue"),
            ("cookie", "a=1"),
            ("cookie", "b=2"),
            ("content-length", "3"),
        ];
        let expected = [
            "POST /a%20b?c HTTP/1.1",
            "host: shop.test:8",
            r#"forwarded: for="[2001:db8::1]";host="shop.test:8";proto=https"#,
            "x-forwarded-for: 2001:db8::1",
            "x-forwarded-host: shop.test:8",
            "x-forwarded-proto: https",
            "x-request-id: id",
            "cookie: a=1",
            "cookie: b=2",
            "via: 1.1 whisp",
            "content-length: 3",
        ];
        assert_eq!(encode(&forged, &[]), expected);
    }

    #[test]
    fn no_punctuation_disguises_a_reserved_or_replaced_header() {
        let replaced = [("x-tenant", "a"), ("x_plan", "b")];
        let protected =
            ["x-whisp-user-id", "x-forwarded-for", "x-real-ip", "x-api-key-id", "x-oidc-sub", "x-tenant", "x-plan"];
        for mark in "!#$%&'*+-.^_`|~".chars().map(String::from) {
            for name in protected.map(|name| name.replace('-', &mark)) {
                assert_eq!(encode(&[(&name, "forged")], &replaced), encode(&[], &replaced));
            }
            let own = format!("x{mark}own");
            assert!(encode(&[(&own, "kept")], &replaced).contains(&format!("{own}: kept")));
        }
    }

    #[test]
    fn a_replaced_header_appears_once_and_never_changes_the_framing() {
        let replaced = [("a", "1"), ("a", "2"), ("x-request-id", "other"), ("b", "x\r\nc: d"), ("content-length", "9")];
        let head = encode(&[("a", "0"), ("b", "0"), ("transfer-encoding", "chunked")], &replaced);
        assert_eq!(head[6..], ["a: 1", "x-request-id: other", "via: 1.1 whisp", "transfer-encoding: chunked"]);
    }

    #[test]
    fn only_a_get_without_a_body_is_a_websocket_handshake() {
        let of = |method, given: &[_]| Content::of(&method, &headers(given)).ok();
        assert_eq!(of(Method::GET, &[("upgrade", "WebSocket")]), Some(Content::WebSocket));
        assert_eq!(of(Method::GET, &[("upgrade", "h2c")]), Some(Content::None));
        assert_eq!(of(Method::GET, &[("upgrade", "websocket"), ("content-length", "1")]), None);
        assert_eq!(of(Method::POST, &[("upgrade", "websocket")]), None);
        assert_eq!(of(Method::CONNECT, &[]), None);
    }
}

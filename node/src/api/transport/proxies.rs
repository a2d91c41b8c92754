//! What trusted proxies report about a request: the client's address, the scheme and the URL.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use actix_web::{
    HttpRequest,
    http::header::{AsHeaderName, FORWARDED, X_FORWARDED_FOR, X_FORWARDED_PROTO},
};

use crate::config::IpNetwork;

/// Maximum number of `X-Forwarded-For` entries that are read, from the right.
const MAX_HOPS: usize = 16;

/// The networks in `http.trusted_proxies`.
#[derive(Debug)]
pub struct TrustedProxies(pub Vec<IpNetwork>);

/// The names in `http.trusted_headers`.
pub(crate) struct TrustedHeaders(pub Vec<String>);

/// The address that the request's failed login is attributed to.
pub fn client_address(request: &HttpRequest) -> IpAddr {
    let peer = peer_address(request);
    let Some(proxies) = request.app_data::<TrustedProxies>() else { return peer };
    proxies.client(peer, request.headers().get_all(X_FORWARDED_FOR).map(|line| line.as_bytes()))
}

/// The address at the other end of the connection.
pub fn peer_address(request: &HttpRequest) -> IpAddr {
    request.peer_addr().map_or(Ipv4Addr::UNSPECIFIED.into(), |peer| peer.ip().to_canonical())
}

/// Whether the peer is listed in `http.trusted_proxies`.
pub(crate) fn is_from_trusted_proxy(request: &HttpRequest) -> bool {
    request.app_data::<TrustedProxies>().is_some_and(|proxies| proxies.trusts(peer_address(request)))
}

/// Whether the client used HTTPS, if a trusted proxy reports the scheme.
pub(crate) fn forwarded_https(request: &HttpRequest) -> Option<bool> {
    reported(request, X_FORWARDED_PROTO).map(|scheme| scheme.eq_ignore_ascii_case("https"))
}

/// The headers that the peer may set. Most proxies pass on a client's headers, so the operator has to name these.
pub(crate) fn trusted_headers(request: &HttpRequest) -> &[String] {
    match request.app_data() {
        Some(TrustedHeaders(names)) if !names.is_empty() && is_from_trusted_proxy(request) => names,
        _ => &[],
    }
}

/// The host that the client addressed, if a trusted proxy reports it. It may be malformed.
pub(crate) fn forwarded_host(request: &HttpRequest) -> Option<&str> {
    reported_if_trusted(request, "x-forwarded-host")
}

/// What a trusted proxy has removed from the start of the path, without a trailing slash.
pub(crate) fn forwarded_prefix(request: &HttpRequest) -> &str {
    reported_if_trusted(request, "x-forwarded-prefix").unwrap_or_default().trim_end_matches('/')
}

fn reported_if_trusted<'a>(request: &'a HttpRequest, name: &str) -> Option<&'a str> {
    let name = trusted_headers(request).iter().find(|trusted| *trusted == name)?;
    reported(request, name)
}

/// The last entry of a header from a trusted proxy. Only that one is the proxy's own.
fn reported(request: &HttpRequest, name: impl AsHeaderName) -> Option<&str> {
    let line = request.headers().get_all(name).next_back()?;
    let entry = line.as_bytes().rsplit(|byte| *byte == b',').next()?;
    is_from_trusted_proxy(request).then(|| std::str::from_utf8(entry.trim_ascii()).unwrap_or_default())
}

impl TrustedProxies {
    /// Each proxy appends its own peer to the header, so an entry is reliable only if the hop to its right is trusted.
    /// Returns the first untrusted hop, or the last trusted one if the entries end or become unreadable.
    fn client<'a>(&self, peer: IpAddr, header_lines: impl DoubleEndedIterator<Item = &'a [u8]>) -> IpAddr {
        let mut client = peer;
        for entry in entries(header_lines).take(MAX_HOPS).filter(|entry| !entry.is_empty()) {
            match parse_entry(entry) {
                Some(address) if self.trusts(client) => client = address,
                _ => break,
            }
        }
        client
    }

    /// The first hop from the right that is neither private nor trusted, or else the last one. `None` if the headers
    /// hide it.
    ///
    /// This also believes the private proxies that nobody has listed. Use it only to refuse what the peer itself may do.
    pub(crate) fn outermost_client(&self, request: &HttpRequest) -> Option<IpAddr> {
        let is_inside = |address| IpNetwork::is_private(address) || self.trusts(address);
        let (headers, mut client) = (request.headers(), peer_address(request));
        if is_inside(client) && !headers.contains_key(X_FORWARDED_FOR) {
            let is_proxied = headers.contains_key(FORWARDED) || headers.contains_key("x-real-ip");
            return (!is_proxied).then_some(client);
        }
        for entry in entries(headers.get_all(X_FORWARDED_FOR).map(|line| line.as_bytes())).filter(|it| !it.is_empty()) {
            if !is_inside(client) {
                break;
            }
            client = parse_entry(entry)?;
        }
        Some(client)
    }

    fn trusts(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(address))
    }
}

/// The entries of `X-Forwarded-For`, from the right.
fn entries<'a>(header_lines: impl DoubleEndedIterator<Item = &'a [u8]>) -> impl Iterator<Item = &'a [u8]> {
    header_lines.rev().flat_map(|line| line.rsplit(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// Parses an address. Some proxies add a port, or put brackets around IPv6.
fn parse_entry(entry: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(entry).ok()?;
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    let address = bare.parse().or_else(|_| text.parse().map(|with_port: SocketAddr| with_port.ip()));
    address.ok().map(|address: IpAddr| address.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(peer: &str, lines: &[&str]) -> String {
        let proxies = TrustedProxies(["10.0.0.0/8", "fd00::1"].map(|network| network.parse().unwrap()).to_vec());
        proxies.client(peer.parse().unwrap(), lines.iter().map(|line| line.as_bytes())).to_string()
    }

    #[test]
    fn the_client_is_the_first_untrusted_hop_from_the_right() {
        for (peer, lines, expected) in [
            ("192.0.2.1", &["198.51.100.7"][..], "192.0.2.1"),
            ("10.0.0.1", &[], "10.0.0.1"),
            ("10.0.0.1", &["198.51.100.7"], "198.51.100.7"),
            ("::ffff:10.0.0.1", &["::ffff:198.51.100.7"], "198.51.100.7"),
            ("10.0.0.1", &["203.0.113.9, 10.0.0.3, 198.51.100.7 ,\t10.0.0.2"], "198.51.100.7"),
            ("10.0.0.1", &["203.0.113.9", "198.51.100.7,,", "fd00::1"], "198.51.100.7"),
            ("10.0.0.1", &["10.0.0.3, 10.0.0.2"], "10.0.0.3"),
            ("fd00::1", &["198.51.100.7:4711"], "198.51.100.7"),
            ("fd00::1", &["[2001:db8::7]:4711"], "2001:db8::7"),
            ("fd00::1", &["[2001:db8::7]"], "2001:db8::7"),
            ("fd00::2", &["2001:db8::7"], "fd00::2"),
            ("10.0.0.1", &["198.51.100.7, unknown, 10.0.0.2"], "10.0.0.2"),
            ("10.0.0.1", &["é, 198.51.100.7"], "198.51.100.7"),
            ("10.0.0.1", &[""], "10.0.0.1"),
        ] {
            assert_eq!(client(peer, lines), expected, "{peer} {lines:?}");
        }
    }

    #[test]
    fn the_number_of_hops_is_bounded() {
        let chain = |proxies: usize| format!("198.51.100.7{}", ", 10.0.0.2".repeat(proxies));
        assert_eq!(client("10.0.0.1", &[&chain(MAX_HOPS - 1)]), "198.51.100.7");
        assert_eq!(client("10.0.0.1", &[&chain(MAX_HOPS)]), "10.0.0.2");
    }
}

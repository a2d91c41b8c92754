//! The operator's outbound HTTP proxy (decision 0059).
//!
//! No client is given that proxy. Each uses a relay of the node as its proxy, which chooses the route of every
//! connection and alone has the password.
//!
//! | file | contents |
//! | --- | --- |
//! | `proxy/hosts.rs` | targets, and the lists that match them |
//! | `proxy/route.rs` | whether a connection is direct, proxied or refused |
//! | `proxy/client.rs` | how the node and a sandbox resolve names and connect directly |
//! | `proxy/relay.rs`, `proxy/message.rs` | the relay, and the HTTP heads that it reads and writes |

mod client;
mod hosts;
mod message;
mod relay;
mod route;

use std::{
    fmt, io,
    net::{SocketAddr, SocketAddrV4},
    str::FromStr,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use percent_encoding::percent_decode_str;
use tokio::{
    io::{AsyncWriteExt, BufReader},
    net::{TcpStream, lookup_host},
};
use url::Url;

pub(crate) use self::client::{Client, SandboxRelays};
use self::hosts::Target;
pub use self::{hosts::HostPattern, relay::ProxyRelay};

/// Neither `Debug` nor `Display` shows the credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct OutboundProxy {
    server: Target,
    /// A `Proxy-Authorization` line, or empty.
    authorization: String,
    /// What is reached without the proxy, besides private addresses.
    pub direct: Vec<HostPattern>,
    /// The names that the proxy may resolve for a sandbox, besides the public registries.
    pub trusted: Vec<HostPattern>,
}

impl FromStr for OutboundProxy {
    /// It does not quote the text, which may have a password.
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const INVALID: &str = "must be a URL such as http://proxy.example.com:3128 or http://USER:PASSWORD@HOST:PORT, \
                               with the password percent-encoded";
        let scheme = if text.contains("://") { "" } else { "http://" };
        let url = Url::parse(&format!("{scheme}{}", text.trim())).map_err(|_| INVALID)?;
        if url.scheme() != "http" {
            return Err("must begin with http://, because SOCKS and TLS to the proxy itself are not supported");
        }
        if url.path() != "/" || url.query().is_some() || url.fragment().is_some() {
            return Err(INVALID);
        }
        let authorization = match (url.username(), url.password().unwrap_or_default()) {
            ("", "") => String::new(),
            (user, password) => format!("Proxy-Authorization: {}\r\n", basic(&format!("{user}:{password}"))),
        };
        Ok(Self { server: Target::of(&url).ok_or(INVALID)?, authorization, direct: Vec::new(), trusted: Vec::new() })
    }
}

impl OutboundProxy {
    /// Fails unless the proxy accepts a connection.
    pub async fn check(&self) -> io::Result<()> {
        self.connect().await.map(drop)
    }

    /// Where a sandbox could use the proxy without a relay. There is no such address if the proxy needs a password.
    pub async fn open_addresses(&self) -> io::Result<Vec<SocketAddrV4>> {
        if !self.authorization.is_empty() {
            return Ok(Vec::new());
        }
        let addresses = client::in_time(lookup_host(self.server.to_string())).await?;
        let ipv4 = addresses.filter_map(|address| match address {
            SocketAddr::V4(address) => Some(address),
            SocketAddr::V6(_) => None,
        });
        Ok(ipv4.collect())
    }

    async fn connect(&self) -> io::Result<TcpStream> {
        let connected = client::in_time(TcpStream::connect(self.server.to_string())).await;
        connected.map_err(|error| io::Error::other(format!("the proxy is unreachable: {error}")))
    }

    /// Only the status of a refusal is reported, because error pages can quote the request with its credentials.
    async fn tunnel(&self, target: &Target) -> io::Result<BufReader<TcpStream>> {
        let mut stream = BufReader::new(self.connect().await?);
        if target.address() == Some(stream.get_ref().peer_addr()?.ip()) {
            return Err(io::Error::other("it is the proxy's own address"));
        }
        let request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{}\r\n", self.authorization);
        stream.write_all(request.as_bytes()).await?;
        let response = client::in_time(message::read_response(&mut stream)).await;
        let response = response.map_err(|error| io::Error::other(format!("the proxy did not answer: {error}")))?;
        match response.status {
            200..300 => Ok(stream),
            status @ (401 | 407) => {
                Err(io::Error::other(format!("the proxy answered {status}: its user or password is missing or wrong")))
            }
            status => Err(io::Error::other(format!("the proxy answered {status}"))),
        }
    }
}

/// The header value for the percent-encoded `USER:PASSWORD` of a URL.
fn basic(credentials: &str) -> String {
    format!("Basic {}", STANDARD.encode(Vec::from_iter(percent_decode_str(credentials))))
}

impl fmt::Display for OutboundProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "http://{}", self.server)
    }
}

impl fmt::Debug for OutboundProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests;

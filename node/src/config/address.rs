//! Network addresses as people write them: `10.0.0.1:3233`, `[::1]:3233`, `localhost:3233`, `host.example:3233` or
//! `:3233`.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs},
    str::FromStr,
};

use rustix::{
    io::Errno,
    net::{AddressFamily, SocketFlags, SocketType, socket_with},
};
use serde::{Deserialize, Deserializer};

use super::ConfigError;

/// A host and a port. Names are resolved only when the address is used, so an overridden one need not resolve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Address {
    Ip(SocketAddr),
    Name {
        host: String,
        port: u16,
    },
    /// `:3233` or `*:3233`.
    Port(u16),
}

impl Address {
    /// The address to listen on for the setting `key`. Without a host, that is every IPv4 interface. A name stands for
    /// its first IPv4 address or, if it has none, its first IPv6 address. `[::]` is every interface in both
    /// families, or in IPv4 on a kernel without IPv6. Blocks while a name is resolved.
    pub(super) fn listen(self, key: &'static str) -> Result<SocketAddr, ConfigError> {
        match self {
            Self::Ip(address) if address.ip() == Ipv6Addr::UNSPECIFIED && !kernel_has_ipv6() => {
                Ok((Ipv4Addr::UNSPECIFIED, address.port()).into())
            }
            Self::Ip(address) => Ok(address),
            Self::Port(port) => Ok((Ipv4Addr::UNSPECIFIED, port).into()),
            Self::Name { host, port } if host.eq_ignore_ascii_case("localhost") => {
                Ok((Ipv4Addr::LOCALHOST, port).into())
            }
            Self::Name { host, port } => {
                let unresolved = |cause: String| ConfigError::invalid(key, format!("cannot resolve {host:?}: {cause}"));
                let found = (host.as_str(), port).to_socket_addrs().map_err(|error| unresolved(error.to_string()))?;
                found.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| unresolved("it has no address".to_owned()))
            }
        }
    }

    /// Fills in `ip` if the address has no host.
    pub(super) fn or_host(self, ip: IpAddr) -> Self {
        match self {
            Self::Port(port) => Self::Ip((ip, port).into()),
            other => other,
        }
    }
}

fn kernel_has_ipv6() -> bool {
    !matches!(
        socket_with(AddressFamily::INET6, SocketType::STREAM, SocketFlags::CLOEXEC, None),
        Err(Errno::AFNOSUPPORT)
    )
}

/// Validates the address of a peer for the setting `key` and returns it as `host:port`. `default_host` stands in for a
/// missing host. A name is kept, because it is resolved anew for each connection.
pub(super) fn peer(key: &'static str, text: &str, default_host: IpAddr) -> Result<String, ConfigError> {
    // Peer addresses may omit the brackets of an IPv6 address.
    let unbracketed = || {
        let (host, port) = text.trim().rsplit_once(':')?;
        Some(Address::Ip((host.parse::<Ipv6Addr>().ok()?, port.parse::<u16>().ok()?).into()))
    };
    let address = text.parse().or_else(|reason: String| unbracketed().ok_or(reason));
    let (written, port) = match address.map_err(|reason| ConfigError::invalid(key, reason))? {
        Address::Ip(address) => (address.to_string(), address.port()),
        Address::Name { host, port } => (format!("{host}:{port}"), port),
        Address::Port(port) => (SocketAddr::new(default_host, port).to_string(), port),
    };
    if port == 0 {
        return Err(ConfigError::invalid(key, invalid(text, "the port must be 1 to 65535")));
    }
    Ok(written)
}

fn invalid(text: &str, reason: &str) -> String {
    format!("{text:?} is not a valid host:port: {reason}")
}

impl FromStr for Address {
    type Err = String;

    fn from_str(written: &str) -> Result<Self, String> {
        let text = written.trim();
        if let Ok(address) = text.parse() {
            return Ok(Self::Ip(address));
        }
        if text.contains('/') {
            return Err(invalid(written, "leave out the scheme and the path"));
        }
        let Some((host, port)) = text.rsplit_once(':').filter(|_| !text.ends_with(']')) else {
            return Err(invalid(written, "write it like \"localhost:3233\", \"[::1]:3233\" or \":3233\""));
        };
        if host.contains(':') && !host.starts_with('[') {
            return Err(invalid(written, "put an IPv6 address in brackets, like \"[::1]:3233\""));
        }
        let port = port.parse().map_err(|_| invalid(written, "the port must be a number up to 65535"))?;
        if host.is_empty() || host == "*" {
            return Ok(Self::Port(port));
        }
        let is_name = host.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_'));
        let is_numeric = host.chars().all(|c| c.is_ascii_digit() || c == '.');
        if !is_name || is_numeric {
            return Err(invalid(written, "the host is neither an IP address nor a host name"));
        }
        Ok(Self::Name { host: host.to_owned(), port })
    }
}

impl<'de> Deserialize<'de> for Address {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listen_addresses_are_read_as_people_write_them() {
        for (text, address) in [
            ("10.0.0.1:3233", "10.0.0.1:3233"),
            (" 127.0.0.1:0\r\n", "127.0.0.1:0"),
            ("[::1]:3233", "[::1]:3233"),
            ("[fe80::1%2]:3233", "[fe80::1%2]:3233"),
            ("localhost:3233", "127.0.0.1:3233"),
            ("LocalHost:3233", "127.0.0.1:3233"),
            (":3233", "0.0.0.0:3233"),
            ("*:3233", "0.0.0.0:3233"),
        ] {
            assert_eq!(text.parse::<Address>().unwrap().listen("key").unwrap().to_string(), address, "{text:?}");
        }
    }

    #[test]
    fn invalid_addresses_say_why() {
        for (text, reason) in [
            ("", "write it like"),
            ("3233", "write it like"),
            ("localhost", "write it like"),
            ("[::1]", "write it like"),
            ("::1:3233", "in brackets"),
            ("http://localhost:3233", "leave out the scheme"),
            ("localhost:", "the port must be"),
            ("localhost:65536", "the port must be"),
            (":-1", "the port must be"),
            ("10.0.0.256:3233", "neither an IP address nor a host name"),
            ("my host:3233", "neither an IP address nor a host name"),
            ("[::g]:3233", "neither an IP address nor a host name"),
        ] {
            let error = text.parse::<Address>().expect_err(text);
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn peer_addresses_keep_their_names() {
        let peer = |text| peer("key", text, Ipv4Addr::LOCALHOST.into()).map_err(|error| error.to_string());
        for (text, address) in [
            (" Node-2.example:7233 ", "Node-2.example:7233"),
            (":7233", "127.0.0.1:7233"),
            ("[::1]:7233", "[::1]:7233"),
            ("::1:7233", "[::1]:7233"),
        ] {
            assert_eq!(peer(text).as_deref(), Ok(address));
        }
        assert_eq!(peer("a:0").unwrap_err(), "key: \"a:0\" is not a valid host:port: the port must be 1 to 65535");
        assert!(peer("::1").unwrap_err().contains("in brackets"));
    }
}

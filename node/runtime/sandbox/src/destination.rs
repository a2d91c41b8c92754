//! An exception to the sandbox's network rules.

use std::str::FromStr;

use crate::spec::Ipv4Subnet;

/// A network with an optional TCP port, such as `10.0.0.0/24` or `10.0.0.5:5432`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Destination {
    pub(crate) network: Ipv4Subnet,
    pub(crate) port: Option<u16>,
}

impl FromStr for Destination {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid =
            || format!("`{text}` is not an IPv4 address or network with an optional port, such as 10.0.0.5:5432");
        let (network, port) = match text.split_once(':') {
            Some((network, port)) => (network, Some(port.parse().ok().filter(|port| *port != 0).ok_or_else(invalid)?)),
            None => (text, None),
        };
        let network: Ipv4Subnet = network.parse().map_err(|_| invalid())?;
        if network.nth(0).is_loopback() {
            return Err(format!("`{text}` is each sandbox's own loopback interface; use another address of this host"));
        }
        Ok(Self { network, port })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destinations_are_networks_with_optional_ports() {
        let parsed = |text: &str| text.parse::<Destination>().map(|it| (it.network.to_string(), it.port));
        assert_eq!(parsed("10.0.0.5:5432"), Ok(("10.0.0.5/32".into(), Some(5432))));
        assert_eq!(parsed("10.1.2.3/16"), Ok(("10.1.0.0/16".into(), None)));
        for wrong in ["", "db:5432", "10.0.0.5:0", "10.0.0.5:65536", "10.0.0.5:", "::1"] {
            assert!(parsed(wrong).unwrap_err().contains("is not an IPv4 address"), "{wrong}");
        }
        assert!(parsed("127.0.0.1:9092").unwrap_err().contains("loopback"));
    }
}

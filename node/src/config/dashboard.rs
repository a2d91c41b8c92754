//! `[dashboard]`: the dashboard's listener.

use std::net::{Ipv4Addr, SocketAddr};

use serde::Deserialize;

use super::{Address, ConfigError};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Dashboard {
    pub addr: SocketAddr,
    /// Serve HTTPS with the certificates of `[tls]`.
    pub tls: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Raw {
    pub addr: Option<Address>,
    pub tls: Option<bool>,
}

impl Raw {
    /// `None` if the dashboard is off.
    pub fn checked(&self, dev: bool, tls: Option<&super::tls::Tls>) -> Result<Option<Dashboard>, ConfigError> {
        let Some(addr) = self.addr.clone() else { return Ok(None) };
        let addr = if dev { addr.or_host(Ipv4Addr::LOCALHOST.into()) } else { addr }.listen("dashboard.addr")?;
        if dev && !addr.ip().is_loopback() {
            let reason =
                format!("requires a loopback address because the guest key is public, but dashboard.addr is {addr}");
            return Err(ConfigError::invalid("dev", reason));
        }
        if self.tls == Some(true) && tls.is_none() {
            let reason = "uses the certificates of the API's HTTPS listener; enable that, such as with --tls-addr :443";
            return Err(ConfigError::invalid("dashboard.tls", reason));
        }
        Ok(Some(Dashboard { addr, tls: self.tls.unwrap_or(tls.is_some() && !addr.ip().is_loopback()) }))
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{Raw, file};

    fn listener(text: &str) -> Result<String, String> {
        let config = file::parse::<Raw>(text).unwrap().checked().map_err(|error| error.to_string())?;
        Ok(config.dashboard.map_or_else(|| "off".to_owned(), |on| format!("{} tls={}", on.addr, on.tls)))
    }

    #[test]
    fn a_remote_dashboard_uses_tls_if_the_node_has_certificates() {
        for (text, expected) in [
            ("tls.addr = ':443'", "off"),
            ("dashboard.addr = ':3280'", "0.0.0.0:3280 tls=false"),
            ("dashboard.addr = ':3280'\ndev = true", "127.0.0.1:3280 tls=false"),
            ("dashboard.addr = ':3280'\ntls.addr = ':443'", "0.0.0.0:3280 tls=true"),
            ("dashboard = { addr = ':3280', tls = false }\ntls.addr = ':443'", "0.0.0.0:3280 tls=false"),
            ("dashboard.addr = 'localhost:3280'\ntls.addr = ':443'", "127.0.0.1:3280 tls=false"),
        ] {
            assert_eq!(listener(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn invalid_combinations_name_their_key() {
        assert!(listener("dashboard.addr = '0.0.0.0:3280'\ndev = true").unwrap_err().starts_with("dev: requires"));
        assert!(listener("dashboard = { addr = ':3280', tls = true }").unwrap_err().starts_with("dashboard.tls: "));
    }
}

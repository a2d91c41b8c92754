//! Sets up the dashboard's listener, if one is configured.

use std::{io, net::SocketAddr, os::fd::OwnedFd};

use super::NodeError;
use crate::{
    admin::tls::TlsSource,
    api::{Dashboard, DashboardListener},
    config::{self, NodeConfig},
};

/// The dashboard's socket before it listens.
pub(super) struct Bound {
    socket: OwnedFd,
    address: SocketAddr,
    is_encrypted: bool,
    is_dev: bool,
}

pub(super) fn bind(config: &NodeConfig) -> Result<Option<Bound>, NodeError> {
    let Some(config::dashboard::Dashboard { addr, tls }) = config.dashboard else { return Ok(None) };
    let others = [Some(config.http.api_addr), config.tls.as_ref().map(|tls| tls.addr), config.metrics.addr];
    if addr.port() != 0 && others.contains(&Some(addr)) {
        let source = io::Error::other("dashboard.addr needs a port of its own, such as 3280");
        return Err(NodeError::Listen { address: addr, source });
    }
    let socket = super::bind(addr)?;
    let address = rustix::net::getsockname(&socket).and_then(SocketAddr::try_from);
    let address = address.map_err(|error| NodeError::io("cannot get the dashboard's address")(error.into()))?;
    Ok(Some(Bound { socket, address, is_encrypted: tls, is_dev: config.dev }))
}

impl Bound {
    /// The link to open in a browser.
    pub fn url(&self, tls: Option<&TlsSource>) -> String {
        let (ip, port) = (self.address.ip(), self.address.port());
        let certified = tls.filter(|_| self.is_encrypted).and_then(|tls| tls.certificates.public_name());
        let authority = match certified {
            Some(name) if !ip.is_loopback() => format!("{name}:{port}"),
            _ if ip.is_unspecified() => format!("{}:{port}", config::host_name()),
            _ => self.address.to_string(),
        };
        format!("{}://{authority}{}", if self.is_encrypted { "https" } else { "http" }, Dashboard::PATH)
    }

    /// `api_url` is the public URL of the API.
    pub fn listen(self, api_url: &str, tls: Option<&TlsSource>) -> Result<DashboardListener, NodeError> {
        let url = self.url(tls);
        let socket = super::open(self.socket, self.address)?;
        tracing::info!(%url, "serving the dashboard");
        if !self.is_encrypted && !self.address.ip().is_loopback() {
            tracing::warn!(
                "the dashboard uses plain HTTP: it takes no admin tokens from other machines, and by default refuses \
                 public addresses; set tls.addr, or put an HTTPS proxy in front"
            );
        }
        let dashboard = Dashboard { api_url: api_url.to_owned(), is_dev: self.is_dev };
        Ok(DashboardListener { socket, is_encrypted: self.is_encrypted, dashboard })
    }
}

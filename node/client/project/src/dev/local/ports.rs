//! Chooses loopback ports.

use std::{
    io,
    net::{Ipv4Addr, TcpListener},
};

use crate::Error;

/// How many ports from the usual one on are tried before the system picks one.
const NEARBY_PORTS: u16 = 10;

/// Listens on the port that the user chose with `flag`. Without a choice, a busy `usual` port gives way to the next
/// free one, which is likely to be the same after a restart.
pub(super) fn listen(flag: &str, chosen: Option<u16>, usual: u16) -> Result<TcpListener, Error> {
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let nearby = || (usual..usual.saturating_add(NEARBY_PORTS)).find_map(|port| bind(port).ok());
    let port = chosen.unwrap_or(0);
    chosen.is_none().then(nearby).flatten().map_or_else(|| bind(port), Ok).map_err(|error| {
        Error::Failed(match error.kind() {
            io::ErrorKind::AddrInUse => format!("port {port} is in use; choose another with {flag}"),
            _ => format!("cannot listen on 127.0.0.1:{port}: {error}; choose another port with {flag}"),
        })
    })
}

pub(super) fn port_of(listener: &TcpListener) -> Result<u16, Error> {
    let address = listener.local_addr();
    address.map(|address| address.port()).map_err(|error| Error::Failed(format!("cannot get a socket's port: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_port_is_avoided_unless_the_user_chose_it() {
        let busy = listen("--port", Some(0), 0).unwrap();
        let port = port_of(&busy).unwrap();
        assert_ne!(port_of(&listen("--port", None, port).unwrap()).unwrap(), port);
        let error = listen("--port", Some(port), 0).unwrap_err().to_string();
        assert_eq!(error, format!("port {port} is in use; choose another with --port"));
    }
}

//! A Redis server without persistence.

use std::{net::SocketAddr, process::Command};

use super::{ServerProcess, free_address, program};

const PASSWORD: &str = "redis-secret-7d20";

/// A running server on loopback that requires a password.
pub struct Redis {
    _process: ServerProcess,
    address: SocketAddr,
}

impl Redis {
    pub fn start() -> Option<Self> {
        let mut command = Command::new(program("redis-server")?);
        let address = free_address();
        command.args(["--bind", "127.0.0.1", "--port", &address.port().to_string()]);
        command.args(["--save", "", "--requirepass", PASSWORD]);
        let mut process = ServerProcess::new("redis");
        process.spawn(&mut command);
        process.wait_for_log("Ready to accept connections");
        Some(Self { _process: process, address })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn url(&self) -> String {
        format!("redis://:{PASSWORD}@{}", self.address)
    }
}

//! Pebble, Let's Encrypt's ACME server for tests, with a DNS server that resolves every name to 127.0.0.1.

use std::{net::SocketAddr, path::PathBuf, process::Command, time::Duration};

use serde_json::json;

use super::{ServerProcess, Signal, TestCa, free_address, program};
use crate::https;

pub struct Pebble {
    program: PathBuf,
    server: ServerProcess,
    _dns: ServerProcess,
    dns_address: SocketAddr,
    address: SocketAddr,
    management: SocketAddr,
    /// Signs the certificate of Pebble's own HTTPS servers.
    server_ca: String,
}

impl Pebble {
    /// Prepares Pebble without starting it, because it needs the port of a node whose configuration names it.
    pub fn new() -> Option<Self> {
        let (pebble, dns_program) = (program("pebble")?, program("pebble-challtestsrv")?);
        let [address, management, dns_address, dns_management] = [(); 4].map(|()| free_address());
        let mut dns = ServerProcess::new("pebble-dns");
        let mut command = Command::new(dns_program);
        command.args(["-dns01", &dns_address.to_string(), "-management", &dns_management.to_string()]);
        dns.spawn(command.args(["-http01", "", "-https01", "", "-tlsalpn01", "", "-defaultIPv6", ""]));
        dns.wait_for_port(dns_address);

        let (server, ca) = (ServerProcess::new("pebble"), TestCa::generate());
        let identity = ca.issue(&["127.0.0.1"]);
        server.write("ca.pem", ca.pem());
        server.write("cert.pem", identity.certificate);
        server.write("key.pem", identity.key);
        Some(Self { program: pebble, server, _dns: dns, dns_address, address, management, server_ca: ca.pem() })
    }

    /// A node's `[tls.acme]` table for this CA.
    pub fn config(&self, domains: &[&str]) -> String {
        let (address, ca_file) = (self.address, self.server.dir().join("ca.pem"));
        format!(
            "[tls.acme]\naccept_terms = true\nemail = \"ops@whisp.test\"\ndomains = {domains:?}\n\
             directory = \"https://{address}/dir\"\nca_file = {ca_file:?}\n"
        )
    }

    /// Starts with no accounts and a new root. Challenges go to `http_port`, and certificates last for `validity`.
    pub fn start(&mut self, http_port: u16, validity: Duration) {
        let config = json!({ "pebble": {
            "listenAddress": self.address.to_string(),
            "managementListenAddress": self.management.to_string(),
            "certificate": "cert.pem",
            "privateKey": "key.pem",
            "httpPort": http_port,
            "tlsPort": http_port,
            "certificateValidityPeriod": validity.as_secs(),
        }});
        let config = self.server.write("config.json", config.to_string());
        let mut command = Command::new(&self.program);
        command.env_clear().arg("-config").arg(config).args(["-dnsserver", &self.dns_address.to_string()]);
        // By default Pebble sleeps, rejects nonces and reuses validations at random.
        command.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0"), ("PEBBLE_AUTHZREUSE", "100")]);
        self.server.spawn(&mut command);
        self.server.wait_for_port(self.address);
        self.server.wait_for_port(self.management);
    }

    pub fn stop(&mut self) {
        self.server.stop(Signal::KILL);
    }

    /// The root of the certificates that Pebble issues, in PEM.
    ///
    /// # Panics
    /// If Pebble is not running.
    pub fn root(&self) -> String {
        let response = https::client(&self.server_ca).get(format!("https://{}/roots/0", self.management)).send();
        response.and_then(|response| response.error_for_status()?.text()).expect("Pebble's root")
    }

    /// The number of certificates issued since the last start.
    pub fn issued(&self) -> usize {
        self.server.log().matches("Issued certificate serial").count()
    }
}

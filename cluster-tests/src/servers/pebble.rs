//! Pebble, Let's Encrypt's ACME server for tests, with a DNS server that resolves every name to 127.0.0.1.

use std::{
    io::{Read, Write},
    net::SocketAddr,
    path::PathBuf,
    process::Command,
    time::Duration,
};

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::json;

use super::{ServerProcess, Signal, TestCa, free_address, installed, program};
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
    requires_external_account: bool,
}

impl Pebble {
    /// The HMAC key of the external account `ops`.
    pub const HMAC_KEY: &str = "test-key_test-key_test-key_test-key_test-key";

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
        Some(Self {
            program: pebble,
            server,
            _dns: dns,
            dns_address,
            address,
            management,
            server_ca: ca.pem(),
            requires_external_account: false,
        })
    }

    /// A release with renewal information, which Debian's lacks. It requires an external account.
    pub fn recent() -> Option<Self> {
        Some(Self { program: installed("pebble")?.join("pebble"), requires_external_account: true, ..Self::new()? })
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
            "externalAccountBindingRequired": self.requires_external_account,
            "externalAccountMACKeys": { "ops": Self::HMAC_KEY },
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

    /// Moves the renewal window of `certificate`, in DER, into the past.
    ///
    /// # Panics
    /// If Pebble does not know the certificate.
    pub fn ask_for_renewal(&self, certificate: &[u8]) {
        let encoded = BASE64_STANDARD.encode(certificate);
        let pem = format!("-----BEGIN CERTIFICATE-----\n{encoded}\n-----END CERTIFICATE-----\n");
        let info = json!({ "suggestedWindow": { "start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z" } });
        let request = https::client(&self.server_ca).post(format!("https://{}/set-renewal-info/", self.management));
        let request = request.header("user-agent", "whisp-tests");
        let response = request.json(&json!({ "Certificate": pem, "ARIResponse": info.to_string() })).send();
        response.and_then(|response| response.error_for_status()).expect("Pebble's management API");
    }

    /// A function that passes an HTTP request to Pebble, and returns its response.
    ///
    /// # Panics
    /// The function panics if Pebble is not running.
    pub fn relay(&self) -> impl Fn(&str) -> String + use<> {
        let (address, ca) = (self.address, self.server_ca.clone());
        move |request: &str| {
            let mut stream = https::connect(address, "127.0.0.1", &ca).expect("Pebble listens");
            let request = request.replacen("\r\n", "\r\nConnection: close\r\n", 1);
            stream.write_all(request.as_bytes()).expect("Pebble reads");
            let mut response = String::new();
            stream.read_to_string(&mut response).expect("Pebble answers");
            response
        }
    }

    pub fn log(&self) -> String {
        self.server.log()
    }

    /// The number of certificates issued since the last start.
    pub fn issued(&self) -> usize {
        self.server.log().matches("Issued certificate serial").count()
    }
}

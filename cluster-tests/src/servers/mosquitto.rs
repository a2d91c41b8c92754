//! A Mosquitto broker and its command-line clients.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
};

use super::{ServerProcess, Signal, TestCa, free_address, program, run};

/// The account of the TLS listeners.
pub const USER: &str = "sensor";
pub const PASSWORD: &str = "mqtt-secret-91c4";

const DATABASE: &str = "mosquitto.db";

/// A running broker that keeps its sessions across a clean restart and queues without limit.
pub struct Mosquitto {
    process: ServerProcess,
    broker: PathBuf,
    publisher: PathBuf,
    subscriber: PathBuf,
    address: SocketAddr,
}

/// The additional listeners of [`Mosquitto::start_secure`].
#[derive(Debug, Clone, Copy)]
pub struct SecureListeners {
    /// TLS that requires [`USER`] and [`PASSWORD`].
    pub password_tls: SocketAddr,
    /// TLS that requires a client certificate.
    pub mutual_tls: SocketAddr,
}

impl Mosquitto {
    /// Starts a broker on loopback that accepts anonymous clients.
    pub fn start() -> Option<Self> {
        let mut mosquitto = Self::new()?;
        mosquitto.configure("");
        mosquitto.start_again();
        Some(mosquitto)
    }

    /// Starts a broker that also has TLS listeners. Its certificate is valid for 127.0.0.1 only.
    pub fn start_secure(ca: &TestCa) -> Option<(Self, SecureListeners)> {
        let mut mosquitto = Self::new()?;
        let (password_tls, mutual_tls) = (free_address(), free_address());
        let identity = ca.issue(&["127.0.0.1"]);
        mosquitto.process.write("server.crt", identity.certificate);
        mosquitto.process.write("server.key", identity.key);
        mosquitto.process.write("ca.crt", ca.pem());
        let passwords = mosquitto.process.write("passwords", format!("{USER}:{PASSWORD}\n"));
        run(Command::new(program("mosquitto_passwd")?).arg("-U").arg(passwords), b"");
        let tls = "127.0.0.1\ncertfile server.crt\nkeyfile server.key\ncafile ca.crt";
        mosquitto.configure(&format!(
            "listener {} {tls}\npassword_file passwords\n\
             listener {} {tls}\nrequire_certificate true\nuse_identity_as_username true\n",
            password_tls.port(),
            mutual_tls.port(),
        ));
        mosquitto.start_again();
        Some((mosquitto, SecureListeners { password_tls, mutual_tls }))
    }

    fn new() -> Option<Self> {
        Some(Self {
            broker: program("mosquitto")?,
            publisher: program("mosquitto_pub")?,
            subscriber: program("mosquitto_sub")?,
            process: ServerProcess::new("mosquitto"),
            address: free_address(),
        })
    }

    fn configure(&self, listeners: &str) {
        // Started as root, Mosquitto would switch to a user that cannot read its directory. Others ignore `user`.
        let config = format!(
            "per_listener_settings true\nuser root\npersistence true\npersistence_file {DATABASE}\n\
             log_type all\nmax_queued_messages 0\nlistener {} 127.0.0.1\nallow_anonymous true\n{listeners}",
            self.address.port()
        );
        self.process.write("mosquitto.conf", config);
    }

    /// Starts the stopped broker on the same data and ports, and waits until it serves.
    pub fn start_again(&mut self) {
        self.process.spawn(Command::new(&self.broker).args(["-c", "mosquitto.conf"]));
        self.process.wait_for_log(" running");
    }

    /// Shuts the broker down cleanly, which saves its sessions.
    pub fn stop(&mut self) {
        self.process.stop(Signal::TERM);
    }

    pub fn restart(&mut self) {
        self.stop();
        self.start_again();
    }

    /// Removes the sessions and retained messages of the stopped broker.
    ///
    /// # Panics
    /// If it has saved none.
    pub fn delete_data(&self) {
        fs::remove_file(self.process.dir().join(DATABASE)).expect("a saved database");
    }

    /// The listener without TLS or authentication.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The broker's log since its last start, which has a line for each packet.
    pub fn log(&self) -> String {
        self.process.log()
    }

    /// Publishes one message with QoS 1. `options` are further arguments of `mosquitto_pub`.
    pub fn publish(&self, topic: &str, options: &[&str], payload: &[u8]) {
        let source = if payload.is_empty() { "-n" } else { "-s" };
        run(self.client(&self.publisher).args(["-t", topic, source]).args(options), payload);
    }

    /// Publishes one message per line of `lines`, like [`Self::publish`].
    pub fn publish_lines(&self, topic: &str, options: &[&str], lines: &str) {
        run(self.client(&self.publisher).args(["-t", topic, "-l"]).args(options), lines.as_bytes());
    }

    /// Runs `mosquitto_sub` with QoS 1 and `options`, which must make it exit, and returns what it printed.
    pub fn subscribe(&self, topic: &str, options: &[&str]) -> Vec<u8> {
        run(self.client(&self.subscriber).args(["-t", topic, "-W", "60"]).args(options), b"")
    }

    fn client(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.args(["-h", "127.0.0.1", "-p", &self.address.port().to_string(), "-q", "1"]);
        command
    }
}

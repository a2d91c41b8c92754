//! Rootless container networking: `pasta` relays packets between the sandbox and ordinary host sockets.
//!
//! Because those sockets belong to the host, firewall rules are installed in the sandbox's network namespace. The
//! payload has no capabilities and cannot change them. The node's API port is forwarded from the container's
//! loopback.

use std::{
    io,
    net::Ipv4Addr,
    os::unix::process::CommandExt,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use crate::{
    network::{FORBIDDEN, local_addresses, run},
    spec::{Ipv4Subnet, SandboxConfig},
};

const LOG_TARGET: &str = "node::containers::backend::sandbox::pasta";

/// How long `pasta` may take to make the interface.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// `pasta` and the rules for each sandbox.
#[derive(Debug)]
pub(crate) struct Pasta {
    api_port: u16,
    denied: Vec<Ipv4Subnet>,
    name_servers: Vec<Ipv4Addr>,
}

/// One sandbox's `pasta`, ended when it is dropped.
#[derive(Debug)]
pub(crate) struct PastaProcess(Child);

impl Pasta {
    /// `None` if it cannot work here: the program, `iptables` or the tun device is missing.
    pub(crate) fn find(config: &SandboxConfig, name_servers: &[Ipv4Addr]) -> Option<Self> {
        let tun = std::fs::OpenOptions::new().read(true).write(true).open("/dev/net/tun");
        let usable = run("pasta", &["--version"], None)
            .map(drop)
            .and(run("iptables", &["--version"], None).map(drop))
            .and(tun.map(drop));
        if let Err(error) = usable {
            tracing::info!(target: LOG_TARGET, %error, "pasta is unavailable; containers will have no network");
            return None;
        }
        Some(Self {
            api_port: config.api_port,
            denied: config.denied_networks.clone(),
            name_servers: name_servers.to_vec(),
        })
    }

    /// Connects the network namespace of init process `pid`. Its firewall rules must already be loaded.
    pub(crate) fn connect(&self, pid: i32) -> io::Result<PastaProcess> {
        let api = self.api_port.to_string();
        let mut command = Command::new("pasta");
        command
            .args([
                "--foreground",
                "--quiet",
                "--config-net",
                "--ipv4-only",
                "--no-map-gw",
                "-t",
                "none",
                "-u",
                "none",
                "-U",
                "none",
            ])
            .args(["-T", &api, "--ns-ifname", "eth0"])
            .args(["--userns", &format!("/proc/{pid}/ns/user"), "--netns", &format!("/proc/{pid}/ns/net")])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0);
        let mut process = PastaProcess(command.spawn()?);
        let deadline = Instant::now() + START_TIMEOUT;
        let ready = || -> io::Result<bool> {
            let read = |file: &str| std::fs::read_to_string(format!("/proc/{pid}/net/{file}"));
            let routed = read("route")?.lines().any(|line| line.starts_with("eth0\t00000000"));
            // The route appears before the forwarded port. State 0A is LISTEN; a dual-stack socket is listed in
            // `tcp6`.
            let listens = |table: &str| {
                table.lines().any(|line| line.contains(&format!(":{:04X} ", self.api_port)) && line.contains(" 0A "))
            };
            Ok(routed && (listens(&read("tcp")?) || read("tcp6").is_ok_and(|table| listens(&table))))
        };
        loop {
            if ready()? {
                return Ok(process);
            }
            if let Some(status) = process.0.try_wait()? {
                return Err(io::Error::other(format!("pasta exited: {status}")));
            }
            if Instant::now() > deadline {
                return Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "timed out waiting for pasta to set up the network",
                ));
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// Firewall rules for one sandbox. Uses the host's current addresses, as a sandbox is prepared shortly before
    /// use.
    pub(crate) fn rules(&self) -> String {
        let mut rules = "*filter\n-A OUTPUT -o lo -j ACCEPT\n".to_owned();
        for server in &self.name_servers {
            for protocol in ["udp", "tcp"] {
                rules += &format!("-A OUTPUT -d {server}/32 -p {protocol} -m {protocol} --dport 53 -j ACCEPT\n");
            }
        }
        let own = local_addresses().into_iter().map(|(_, address)| format!("{address}/32"));
        let denied = self.denied.iter().map(Ipv4Subnet::to_string);
        for net in FORBIDDEN.iter().map(|net| (*net).to_owned()).chain(own).chain(denied) {
            rules += &format!("-A OUTPUT -d {net} -j DROP\n");
        }
        rules + "COMMIT\n"
    }
}

impl Drop for PastaProcess {
    fn drop(&mut self) {
        // pasta exits with the namespace, but something may still hold a reference to that.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

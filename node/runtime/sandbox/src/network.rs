//! Container networking when the node runs as root: one veth pair per sandbox, routed rather than bridged so that
//! containers share no link.
//!
//! The host's end has no address. The gateway address is on `lo`, is reachable through every pair, and serves the
//! node's API. Firewall rules match interfaces by prefix, so preparing a sandbox adds none.

mod forwarding;
pub(crate) mod mtu;
mod subnet;

use std::{
    fs, io,
    io::Write,
    net::Ipv4Addr,
    process::{Command, Stdio},
};

use parking_lot::Mutex;

use self::forwarding::Forwarding;
use crate::{
    control::Address,
    firewall::{
        Firewall,
        rules::{Containers, Interfaces, Policy},
    },
    netlink::route::Routing,
    spec::{Ipv4Subnet, SandboxConfig, SandboxError},
};

/// How the veth interfaces of all nodes begin, so that one rule in the operator's firewall covers them all.
pub(crate) const COMMON_PREFIX: &str = "wsk";

const SUBNET_REMEDY: &str = "set containers.network to an unused IPv4 network such as 192.168.192.0/18";
const FORWARDING_REMEDY: &str = "set the sysctl net.ipv4.ip_forward to 1";

/// The firewall, gateway and addresses of one node's containers.
#[derive(Debug)]
pub(crate) struct Network {
    /// The node's name on this host, such as `w3fa2b1`.
    name: String,
    subnet: Ipv4Subnet,
    /// `None` after [`Network::stop`]. Locked while iptables runs.
    changes: Mutex<Option<HostChanges>>,
    warnings: Mutex<Vec<String>>,
}

#[derive(Debug)]
struct HostChanges {
    firewall: Firewall,
    forwarding: Forwarding,
}

impl Network {
    /// Removes what a crashed node of this name left, then sets everything up.
    pub(crate) fn start(name: &str, seed: u64, config: &SandboxConfig, policy: Policy) -> Result<Self, SandboxError> {
        remove_interfaces(name);
        let subnet = subnet::claim(&label(name), config.network, seed).map_err(missing(SUBNET_REMEDY))?;
        let changes = HostChanges::make(name, subnet, config, policy).inspect_err(|_| remove_interfaces(name))?;
        let warnings = Mutex::new(changes.firewall.warnings());
        Ok(Self { name: name.to_owned(), subnet, changes: Mutex::new(Some(changes)), warnings })
    }

    /// Undoes what a dead node of this name has set up, including the forwarding for its `subnet`.
    pub(crate) fn remove_leftovers(name: &str, subnet: Option<Ipv4Subnet>) {
        remove_interfaces(name);
        if let Some(Err(error)) = subnet.map(|subnet| Forwarding::new(subnet, interface_prefix(name))?.stop()) {
            tracing::warn!(%error, "failed to restore the host's forwarding settings");
        }
        Firewall::remove_chains(name);
    }

    pub(crate) fn subnet(&self) -> Ipv4Subnet {
        self.subnet
    }

    pub(crate) fn gateway(&self) -> Ipv4Addr {
        self.subnet.nth(1)
    }

    /// Number of container addresses, excluding the network, gateway and broadcast addresses.
    pub(crate) fn capacity(&self) -> u64 {
        self.subnet.size() - 3
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        self.warnings.lock().clone()
    }

    /// Restores firewall rules and forwarding if something on the host has changed them. Blocks.
    pub(crate) fn check(&self) {
        let mut changes = self.changes.lock();
        let Some(HostChanges { firewall, forwarding }) = changes.as_mut() else { return };
        let forwarded = forwarding.ensure();
        firewall.check();
        let mut warnings = firewall.warnings();
        if let Err(error) = forwarded {
            let warning = format!("actions may not reach other hosts ({error}): {FORWARDING_REMEDY}");
            if !self.warnings.lock().contains(&warning) {
                tracing::error!(%error, "failed to enable IPv4 forwarding; retrying");
            }
            warnings.push(warning);
        }
        *self.warnings.lock() = warnings;
    }

    /// Creates the veth pair and route for the sandbox in `slot`, whose init process is `pid`. `mtu` defaults to the uplink's.
    pub(crate) fn plug(&self, slot: u64, pid: i32, mtu: Option<u32>) -> io::Result<Address> {
        let (name, own) = (self.interface(slot), self.subnet.nth(slot + 2));
        let mut routing = Routing::open()?;
        // The slot's previous interface may still exist if its removal failed.
        routing.delete_link(&name)?;
        routing.add_veth(&name, pid, mtu.unwrap_or_else(mtu::uplink_mtu))?;
        let routed = forwarding::enable(&name).and_then(|()| routing.add_route(own, 32, &name, None));
        routed.inspect_err(|_| self.unplug(slot))?;
        Ok(Address { own, gateway: self.gateway() })
    }

    /// Removes the veth pair of the sandbox in `slot`.
    pub(crate) fn unplug(&self, slot: u64) {
        if let Err(error) = Routing::open().and_then(|mut routing| routing.delete_link(&self.interface(slot))) {
            tracing::warn!(
                interface = self.interface(slot),
                %error,
                "failed to remove container network interface"
            );
        }
    }

    pub(crate) fn stop(&self) {
        let Some(changes) = self.changes.lock().take() else { return };
        // Interfaces go first, so that a container that has not exited is never connected without a firewall.
        remove_interfaces(&self.name);
        changes.undo();
    }

    fn interface(&self, slot: u64) -> String {
        format!("{}{slot}", interface_prefix(&self.name))
    }
}

impl HostChanges {
    fn make(name: &str, subnet: Ipv4Subnet, config: &SandboxConfig, policy: Policy) -> Result<Self, SandboxError> {
        let containers = Containers {
            interfaces: Interfaces::Prefix(interface_prefix(name)),
            gateway: subnet.nth(1),
            api_port: Some(config.api_port),
            policy,
        };
        let forwarding = Forwarding::new(subnet, interface_prefix(name))
            .map_err(SandboxError::step("open the network namespace"))?;
        let chains = containers.sandbox_chains(subnet);
        let firewall = Firewall::start(name, containers, chains)
            .map_err(|error| missing(error.remedy())(io::Error::other(error)))?;
        let mut changes = Self { firewall, forwarding };
        match changes.forwarding.ensure() {
            Ok(()) => Ok(changes),
            Err(error) => {
                changes.undo();
                Err(missing(FORWARDING_REMEDY)(error))
            }
        }
    }

    fn undo(self) {
        if let Err(error) = self.forwarding.stop() {
            tracing::warn!(%error, "failed to restore the host's forwarding settings");
        }
        self.firewall.stop();
    }
}

pub(crate) fn missing(remedy: &'static str) -> impl FnOnce(io::Error) -> SandboxError {
    move |error| SandboxError::Missing { layer: "network", why: error.to_string(), remedy }
}

/// Label of the gateway address.
fn label(name: &str) -> String {
    format!("lo:{name}")
}

/// Prefix of the host ends of this node's veth pairs. It leaves five of an interface name's 15 characters for the slot.
fn interface_prefix(name: &str) -> String {
    format!("{COMMON_PREFIX}{}v", name.strip_prefix('w').unwrap_or(name))
}

/// Removes the veth pairs and the gateway address of the node `name`, if there are any.
fn remove_interfaces(name: &str) {
    let removed = Routing::open().and_then(|mut routing| {
        // `/sys/class/net` would list the interfaces of the namespace in which it was mounted.
        let table = fs::read_to_string("/proc/thread-self/net/dev")?;
        let interfaces = table.lines().filter_map(|line| Some(line.split_once(':')?.0.trim()));
        // The second form is that of earlier releases.
        let prefixes = [interface_prefix(name), format!("{name}v")];
        for interface in interfaces.filter(|interface| prefixes.iter().any(|prefix| interface.starts_with(prefix))) {
            routing.delete_link(interface)?;
        }
        routing.delete_addresses(&label(name))
    });
    if let Err(error) = removed {
        tracing::warn!(%error, "failed to remove container network interfaces");
    }
}

/// Runs a program and returns its stdout. On failure, the error contains its stderr.
pub(crate) fn run(program: &str, arguments: &[&str], input: Option<&str>) -> io::Result<String> {
    // Administration tools are not on every user's path.
    let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default());
    let mut child = Command::new(program)
        .args(arguments)
        .env("PATH", path)
        .stdin(if input.is_some() { Stdio::piped() } else { Stdio::null() })
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| io::Error::new(error.kind(), format!("{program}: {error}")))?;
    if let (Some(text), Some(mut stdin)) = (input, child.stdin.take()) {
        // A program that stops reading early gives the reason on stderr.
        let _ = stdin.write_all(text.as_bytes());
    }
    let output = child.wait_with_output()?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let reason = String::from_utf8_lossy(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    Err(io::Error::other(format!("{program}: {reason}")))
}

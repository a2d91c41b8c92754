//! Container networking when the node runs as root: one veth pair per sandbox, routed rather than bridged so that
//! containers share no link.
//!
//! The host's end has no address. The gateway address is on `lo`, is reachable through every pair, and serves the
//! node's API. Firewall rules are installed once at startup and match interfaces by prefix. Container traffic is
//! filtered in `mangle`, before other tools' port forwarding can rewrite its destination.

use std::{
    fs, io,
    io::Write,
    net::Ipv4Addr,
    process::{Command, Output, Stdio},
};

use crate::{
    control::Address,
    netlink::Netlink,
    spec::{Ipv4Subnet, SandboxConfig, SandboxError},
};

const LOG_TARGET: &str = "node::containers::backend::sandbox::network";

/// Never to be reached: this network and loopback, link-local with the usual metadata service, other clouds' metadata services
/// (Alibaba, Azure, Oracle), multicast, reserved and broadcast.
pub(crate) const FORBIDDEN: [&str; 8] = [
    "0.0.0.0/8",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "100.100.100.200/32",
    "168.63.129.16/32",
    "192.0.0.192/32",
    "224.0.0.0/4",
    "240.0.0.0/4",
];

const LAYER: &str = "network";
const REMEDY: &str = "install iptables and iproute2, and load the kernel modules for veth, NAT and conntrack";

/// The rules, the gateway and the addresses of one node's containers.
#[derive(Debug)]
pub(crate) struct Network {
    /// Prefix of interface and chain names, such as `w3fa2b1`.
    name: String,
    subnet: Ipv4Subnet,
    gateway: Ipv4Addr,
}

impl Network {
    /// Removes what a crashed node of this name left, then sets everything up.
    pub(crate) fn start(
        name: &str,
        seed: u64,
        config: &SandboxConfig,
        name_servers: &[Ipv4Addr],
    ) -> Result<Self, SandboxError> {
        remove(name);
        let subnet = match config.network {
            Some(subnet) if subnet.size() < 4 => {
                return Err(missing(format!(
                    "subnet {subnet} is too small for a gateway and a container; use at least a /30"
                )));
            }
            Some(subnet) => subnet,
            None => {
                free_subnet(seed).ok_or_else(|| missing("no free network in 10.128.0.0/9; configure one".to_owned()))?
            }
        };
        let network = Self { name: name.to_owned(), subnet, gateway: subnet.nth(1) };
        network.set_up(config, name_servers).inspect_err(|_| remove(name))?;
        Ok(network)
    }

    fn set_up(&self, config: &SandboxConfig, name_servers: &[Ipv4Addr]) -> Result<(), SandboxError> {
        let failed = |error: io::Error| missing(error.to_string());
        run("ip", &["address", "add", &format!("{}/32", self.gateway), "dev", "lo", "label", &label(&self.name)], None)
            .map_err(failed)?;
        const FORWARD: &str = "/proc/sys/net/ipv4/ip_forward";
        if fs::read_to_string(FORWARD).map_err(failed)?.trim() != "1" {
            // A host that did not forward must not start to forward for everybody; Docker does the same.
            run("iptables", &["-w", "-P", "FORWARD", "DROP"], None).map_err(failed)?;
            fs::write(FORWARD, "1").map_err(failed)?;
            tracing::info!(
                target: LOG_TARGET,
                "enabled IPv4 forwarding for containers only; the FORWARD chain policy is now DROP"
            );
        }
        run("iptables-restore", &["-w", "--noflush"], Some(&self.rules(config, name_servers))).map_err(failed)?;
        Ok(())
    }

    pub(crate) fn gateway(&self) -> Ipv4Addr {
        self.gateway
    }

    /// Number of container addresses, excluding the network, gateway and broadcast addresses.
    pub(crate) fn capacity(&self) -> u64 {
        self.subnet.size() - 3
    }

    /// Creates the veth pair and route for the sandbox in `slot`, whose init process is `pid`.
    pub(crate) fn plug(&self, slot: u64, pid: i32) -> io::Result<Address> {
        let (name, own) = (self.interface(slot), self.subnet.nth(slot + 2));
        let mut socket = Netlink::open()?;
        // The slot's previous interface may still exist if its removal failed.
        socket.delete_link(&name)?;
        socket.add_veth(&name, pid)?;
        socket.add_route(own, 32, &name, None).inspect_err(|_| self.unplug(slot))?;
        Ok(Address { own, gateway: self.gateway })
    }

    /// Removes the veth pair of the sandbox in `slot`.
    pub(crate) fn unplug(&self, slot: u64) {
        if let Err(error) = Netlink::open().and_then(|mut socket| socket.delete_link(&self.interface(slot))) {
            tracing::warn!(
                target: LOG_TARGET,
                interface = self.interface(slot),
                %error,
                "failed to remove container network interface"
            );
        }
    }

    pub(crate) fn stop(&self) {
        remove(&self.name);
    }

    fn interface(&self, slot: u64) -> String {
        format!("{}v{slot}", self.name)
    }

    /// Builds `iptables-restore` input: chains private to this node, with jumps at the top of the built-in chains.
    fn rules(&self, config: &SandboxConfig, name_servers: &[Ipv4Addr]) -> String {
        let Self { name, subnet, gateway } = self;
        let (ours, port) = (interfaces(name), config.api_port);
        let mut may = format!("-d {gateway}/32 -p tcp -m tcp --dport {port} -j VERDICT\n");
        for server in name_servers {
            for protocol in ["udp", "tcp"] {
                may += &format!("-d {server}/32 -p {protocol} -m {protocol} --dport 53 -j VERDICT\n");
            }
        }
        let allow = |chain: &str, verdict: &str| {
            may.lines()
                .map(|rule| format!("-A {name}-{chain} {}\n", rule.replace("VERDICT", verdict)))
                .collect::<String>()
        };
        let mut forbidden = String::new();
        for net in FORBIDDEN
            .iter()
            .map(|net| (*net).to_owned())
            .chain(config.denied_networks.iter().map(Ipv4Subnet::to_string))
        {
            forbidden += &format!("-A {name}-PRE -d {net} -j DROP\n");
        }
        format!(
            "*mangle\n:{name}-PRE - [0:0]\n:{name}-MID - [0:0]\n\
             -A {name}-PRE ! -s {subnet} -j DROP\n{}-A {name}-PRE -m addrtype --dst-type LOCAL -j DROP\n{forbidden}\
             -A {name}-MID -m conntrack ! --ctstate RELATED,ESTABLISHED -j DROP\n\
             -I PREROUTING 1 -i {ours} -j {name}-PRE\n-I FORWARD 1 -o {ours} -j {name}-MID\nCOMMIT\n\
             *nat\n:{name}-POST - [0:0]\n-A {name}-POST -s {subnet} ! -o {ours} -j MASQUERADE\n-I POSTROUTING 1 -j {name}-POST\nCOMMIT\n\
             *filter\n:{name}-IN - [0:0]\n:{name}-FWD - [0:0]\n{}-A {name}-IN -j DROP\n\
             -A {name}-FWD -i {ours} -o {ours} -j DROP\n-A {name}-FWD -j ACCEPT\n\
             -I INPUT 1 -i {ours} -j {name}-IN\n-I FORWARD 1 -i {ours} -j {name}-FWD\n-I FORWARD 1 -o {ours} -j {name}-FWD\nCOMMIT\n",
            allow("PRE", "RETURN"),
            allow("IN", "ACCEPT"),
        )
    }
}

fn missing(why: String) -> SandboxError {
    SandboxError::Missing { layer: LAYER, why, remedy: REMEDY }
}

/// Label of the gateway address.
fn label(name: &str) -> String {
    format!("lo:{name}")
}

/// iptables pattern for the host ends of this node's veth pairs.
fn interfaces(name: &str) -> String {
    format!("{name}v+")
}

/// Removes interfaces, rules and address of the node `name`. What is not there is no error.
fn remove(name: &str) {
    match remove_rules(name) {
        // Without iptables there are none.
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(target: LOG_TARGET, %error, "failed to remove iptables chains {name}-*");
        }
        _ => {}
    }
    for (label_of, address) in local_addresses() {
        if label_of == label(name) {
            let _ = run("ip", &["address", "delete", &format!("{address}/32"), "dev", "lo"], None);
        }
    }
    for interface in interface_names().iter().filter(|other| other.starts_with(&format!("{name}v"))) {
        let _ = Netlink::open().and_then(|mut socket| socket.delete_link(interface));
    }
}

/// Removes all rules in one batch, because each change takes the kernel 20 ms and delays startup after a crash.
fn remove_rules(name: &str) -> io::Result<()> {
    let saved = run("iptables-save", &[], None)?.stdout;
    run("iptables-restore", &["-w", "--noflush"], Some(&removal(name, &String::from_utf8_lossy(&saved)))).map(drop)
}

/// Input of `iptables-restore` that removes the chains of the node `name`, and the jumps to them. `saved`: of `iptables-save`.
fn removal(name: &str, saved: &str) -> String {
    let (ours, jump) = (format!("{name}-"), format!(" -j {name}-"));
    let of_table = |table: &str| {
        let head = table.lines().find(|line| line.starts_with('*'))?;
        let rules = table.lines().filter_map(|line| line.strip_prefix("-A "));
        let jumps = rules.filter(|rule| rule.contains(&jump)).map(|rule| format!("-D {rule}\n"));
        let chains = table.lines().filter_map(|line| line.strip_prefix(':')?.split(' ').next());
        let chains = chains.filter(|chain| chain.starts_with(&ours)).map(|chain| format!("-F {chain}\n-X {chain}\n"));
        let steps: String = jumps.chain(chains).collect();
        (!steps.is_empty()).then(|| format!("{head}\n{steps}COMMIT\n"))
    };
    saved.split("\nCOMMIT\n").filter_map(of_table).collect()
}

/// Runs a program. On failure, the error contains its stderr.
pub(crate) fn run(program: &str, arguments: &[&str], input: Option<&str>) -> io::Result<Output> {
    // Administrators' tools are not on every user's path.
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
        // A tool that does not read to the end says why on stderr.
        let _ = stdin.write_all(text.as_bytes());
    }
    let output = child.wait_with_output()?;
    if output.status.success() {
        return Ok(output);
    }
    Err(io::Error::other(format!("{program}: {}", String::from_utf8_lossy(&output.stderr).trim())))
}

/// Finds a /18 in 10.128.0.0/9 that overlaps no local route or address, starting at an offset derived from `seed`.
fn free_subnet(seed: u64) -> Option<Ipv4Subnet> {
    let taken = taken_networks();
    let block =
        |number: u64| Ipv4Subnet::containing(Ipv4Addr::from_bits((0x0A80_0000 + (number % 512) * 0x4000) as u32), 18);
    (0..512)
        .filter_map(|step| block(seed.wrapping_add(step)))
        .find(|subnet| !taken.iter().any(|other| other.overlaps(subnet)))
}

fn taken_networks() -> Vec<Ipv4Subnet> {
    let table = fs::read_to_string("/proc/thread-self/net/route").unwrap_or_default();
    let routes = table.lines().skip(1).filter_map(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let number = |index: usize| u32::from_str_radix(fields.get(index)?, 16).ok().map(u32::swap_bytes);
        let (to, mask) = (number(1)?, number(7)?);
        // Ignore the default route, which overlaps every subnet.
        (mask != 0).then(|| Ipv4Subnet::containing(Ipv4Addr::from_bits(to), mask.count_ones() as u8))?
    });
    routes.chain(local_addresses().into_iter().filter_map(|(_, address)| Ipv4Subnet::containing(address, 32))).collect()
}

/// All interfaces. (`/sys/class/net` would show those of the namespace in which it was mounted.)
fn interface_names() -> Vec<String> {
    let table = fs::read_to_string("/proc/thread-self/net/dev").unwrap_or_default();
    table.lines().filter_map(|line| Some(line.split_once(':')?.0.trim().to_owned())).collect()
}

/// IPv4 addresses of this machine with their labels.
pub(crate) fn local_addresses() -> Vec<(String, Ipv4Addr)> {
    let mut found = Vec::new();
    let mut first: *mut libc::ifaddrs = std::ptr::null_mut();
    // SAFETY: `getifaddrs` fills in a list that is valid until `freeifaddrs`; an IPv4 entry's address is a `sockaddr_in`, the name ends with zero.
    unsafe {
        if libc::getifaddrs(&raw mut first) != 0 {
            return found;
        }
        let mut entry = first;
        while let Some(interface) = entry.as_ref() {
            if let Some(address) = interface.ifa_addr.as_ref()
                && i32::from(address.sa_family) == libc::AF_INET
            {
                let address = &*interface.ifa_addr.cast::<libc::sockaddr_in>();
                let name = std::ffi::CStr::from_ptr(interface.ifa_name).to_string_lossy().into_owned();
                found.push((name, Ipv4Addr::from_bits(u32::from_be(address.sin_addr.s_addr))));
            }
            entry = interface.ifa_next;
        }
        libc::freeifaddrs(first);
    }
    found
}

/// Returns the host's name servers that containers can reach, and a matching `resolv.conf`.
///
/// Containers cannot reach a stub resolver on loopback, so this falls back to systemd-resolved's upstream servers.
pub(crate) fn name_servers() -> (Vec<Ipv4Addr>, String) {
    for file in ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"] {
        let text = fs::read_to_string(file).unwrap_or_default();
        let server =
            |line: &str| line.trim().strip_prefix("nameserver").and_then(|rest| rest.trim().parse::<Ipv4Addr>().ok());
        let servers: Vec<_> = text.lines().filter_map(server).filter(|address| !address.is_loopback()).collect();
        if !servers.is_empty() {
            let kept = text.lines().filter(|line| {
                !line.trim_start().starts_with("nameserver") || server(line).is_some_and(|a| !a.is_loopback())
            });
            return (servers, kept.collect::<Vec<_>>().join("\n") + "\n");
        }
    }
    (Vec::new(), "# The host has no name server that containers can reach.\n".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_rules_of_this_node_are_removed() {
        let saved = "# Generated\n*nat\n:DOCKER - [0:0]\n-A PREROUTING -j DOCKER\nCOMMIT\n\
                     *filter\n:INPUT ACCEPT [0:0]\n:wabc-IN - [0:0]\n:wabcd-IN - [0:0]\n\
                     -A INPUT -i wabcv+ -j wabc-IN\n-A INPUT -i wabcdv+ -j wabcd-IN\n-A wabc-IN -j DROP\nCOMMIT\n";
        assert_eq!(removal("wabc", saved), "*filter\n-D INPUT -i wabcv+ -j wabc-IN\n-F wabc-IN\n-X wabc-IN\nCOMMIT\n");
        assert_eq!(removal("wxyz", saved), "");
    }

    #[test]
    fn the_rules_allow_the_api_and_names_and_forbid_the_host_before_they_accept() {
        let mut config = SandboxConfig::new("/nowhere", 3233);
        config.denied_networks.push("192.168.7.0/24".parse().unwrap());
        let subnet: Ipv4Subnet = "10.200.0.0/18".parse().unwrap();
        let network = Network { name: "wabc".into(), subnet, gateway: subnet.nth(1) };
        let rules = network.rules(&config, &[Ipv4Addr::new(169, 254, 169, 253)]);
        let at = |text: &str| rules.find(text).unwrap_or_else(|| panic!("{text} in\n{rules}"));
        assert!(
            at("-A wabc-PRE -d 10.200.0.1/32 -p tcp -m tcp --dport 3233 -j RETURN")
                < at("-A wabc-PRE -m addrtype --dst-type LOCAL -j DROP")
        );
        assert!(
            at("-A wabc-PRE -d 169.254.169.253/32 -p udp -m udp --dport 53 -j RETURN")
                < at("-A wabc-PRE -d 169.254.0.0/16 -j DROP")
        );
        at("-A wabc-PRE -d 192.168.7.0/24 -j DROP");
        assert!(at("-A wabc-FWD -i wabcv+ -o wabcv+ -j DROP") < at("-A wabc-FWD -j ACCEPT"));
        assert!(!rules.contains("VERDICT"));
    }
}

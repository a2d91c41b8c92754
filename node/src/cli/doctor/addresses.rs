//! Checks that the listen addresses are free, or held by the node that runs on the data directory.

use std::{
    fs,
    io::{self, ErrorKind},
    net::{SocketAddr, ToSocketAddrs, UdpSocket},
    path::PathBuf,
};

use super::{report::Report, running::NodeState};
use crate::{admin::Status, config::NodeConfig, node::NodeError};

const API: &str = "API address";
const CLUSTER: &str = "cluster address";

/// One socket that a node opens.
struct Listener {
    check: &'static str,
    flag: &'static str,
    address: SocketAddr,
    /// `tcp` or `udp`, as in `/proc/net`.
    protocol: &'static str,
}

/// Returns the API address for the trial actions: the running node's, or the configured one if that is free.
pub(super) fn check(config: &NodeConfig, node: &NodeState, report: &mut Report) -> Option<SocketAddr> {
    let api = Listener { check: API, flag: "--api-addr", address: config.http.api_addr, protocol: "tcp" };
    let is_free = api.check(node, report);
    if let Some(address) = config.cluster.addr {
        for protocol in ["tcp", "udp"] {
            Listener { check: CLUSTER, flag: "--cluster-addr", address, protocol }.check(node, report);
        }
        let advertised = &config.cluster.advertise_addr;
        if let Err(error) = advertised.to_socket_addrs() {
            report.warning(
                CLUSTER,
                format!("cannot resolve the advertised address {advertised}: {error}"),
                "set --advertise-addr to an address that the other nodes can reach",
            );
        }
    }
    match node {
        NodeState::Running(full) => full.status.api_addr.parse().ok(),
        NodeState::Absent if is_free && api.address.port() != 0 => Some(api.address),
        // A starting node has bound its port but does not listen yet; a listener there would make it fail.
        NodeState::Absent | NodeState::Unknown(_) => None,
    }
}

impl Listener {
    /// Returns whether the address is free.
    fn check(&self, node: &NodeState, report: &mut Report) -> bool {
        let Self { check, flag, address, .. } = *self;
        let name = format!("{address} ({})", self.protocol.to_uppercase());
        let Err(error) = self.bind() else {
            report.ok(check, format!("{name} is free"));
            return true;
        };
        let fix = match error.kind() {
            ErrorKind::AddrInUse => {
                self.check_holder(&name, node, report);
                return false;
            }
            ErrorKind::PermissionDenied => format!("set {flag} to a port from 1024 up, or grant CAP_NET_BIND_SERVICE"),
            _ => format!("set {flag} to an address of this machine, or to :{} for all of them", address.port()),
        };
        report.error(check, format!("cannot listen on {name}: {error}"), fix);
        false
    }

    /// Binds the address as a node does, but accepts no connection.
    fn bind(&self) -> io::Result<()> {
        if self.protocol == "udp" {
            return UdpSocket::bind(self.address).map(drop);
        }
        match crate::node::bind(self.address) {
            Ok(_) => Ok(()),
            Err(NodeError::Listen { source, .. }) => Err(source),
            Err(other) => Err(io::Error::other(other.to_string())),
        }
    }

    fn check_holder(&self, name: &str, node: &NodeState, report: &mut Report) {
        let holders = self.holders();
        match node {
            NodeState::Running(full) if holders.contains(&full.status.pid) => {
                report.ok(self.check, format!("{name} is held by the running node"));
            }
            NodeState::Running(full) if holders.is_empty() && self.may_belong_to(&full.status) => {
                report.ok(self.check, format!("{name} is in use, presumably by the running node"));
            }
            NodeState::Unknown(_) => report.ok(self.check, format!("{name} is in use, presumably by the node")),
            NodeState::Running(_) | NodeState::Absent => {
                let holder = holders.first().map_or_else(
                    || "another process".to_owned(),
                    |pid| {
                        let program = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
                        format!("process {pid} ({})", program.trim())
                    },
                );
                let fix = format!("stop it or change {}; if it is the node to check, pass its --data-dir", self.flag);
                report.error(self.check, format!("{name} is in use by {holder}"), fix);
            }
        }
    }

    /// A node's status names its API address, but not the address on which it listens for peers.
    fn may_belong_to(&self, node: &Status) -> bool {
        self.check != API || node.api_addr.ends_with(&format!(":{}", self.address.port()))
    }

    /// The processes that listen on this port, as far as this user may inspect them.
    fn holders(&self) -> Vec<u32> {
        const TCP_LISTEN: &str = "0A";
        let tables = ["", "6"].map(|family| fs::read_to_string(format!("/proc/net/{}{family}", self.protocol)));
        let port = format!(":{:04X}", self.address.port());
        let socket = |line: &str| {
            let [_, local, _, state, _, _, _, _, _, inode, ..] = line.split_whitespace().collect::<Vec<_>>()[..] else {
                return None;
            };
            let listens = local.ends_with(&port) && (self.protocol == "udp" || state == TCP_LISTEN);
            listens.then(|| PathBuf::from(format!("socket:[{inode}]")))
        };
        let sockets: Vec<PathBuf> =
            tables.iter().flatten().flat_map(|table| table.lines()).filter_map(socket).collect();
        let holds = |pid: &u32| {
            let mut descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
            descriptors.any(|descriptor| fs::read_link(descriptor.path()).is_ok_and(|target| sockets.contains(&target)))
        };
        let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
        processes.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter(holds).collect()
    }
}

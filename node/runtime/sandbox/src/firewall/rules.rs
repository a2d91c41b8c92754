//! What containers may reach, as rules that can be loaded into both nftables and iptables. No I/O.

use std::net::{IpAddr, Ipv4Addr};

use crate::{access::Access, destination::Destination, network::COMMON_PREFIX, spec::Ipv4Subnet};

/// Networks that no container may reach.
const FORBIDDEN: [([u8; 4], u8); 8] = [
    ([0, 0, 0, 0], 8),
    ([127, 0, 0, 0], 8),
    // Link-local, which includes the metadata service of most clouds.
    ([169, 254, 0, 0], 16),
    // The metadata services of Alibaba, Azure and Oracle.
    ([100, 100, 100, 200], 32),
    ([168, 63, 129, 16], 32),
    ([192, 0, 0, 192], 32),
    // Multicast, reserved and broadcast.
    ([224, 0, 0, 0], 4),
    ([240, 0, 0, 0], 4),
];

pub(crate) fn forbidden() -> impl Iterator<Item = Ipv4Subnet> {
    FORBIDDEN.into_iter().filter_map(|(address, prefix)| Ipv4Subnet::containing(address.into(), prefix))
}

/// Rules for the packets that match `scope`. The first rule that matches decides; without one, the packet passes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Chain {
    pub name: &'static str,
    pub stage: Stage,
    pub scope: Match,
    pub rules: Vec<Rule>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Before other tools' port forwarding can rewrite the destination.
    Prerouting,
    Input,
    Forward,
    Output,
    Nat,
    /// At the top of iptables' `filter` table, where `Accept` overrides the policies of Docker and ufw. nftables has
    /// no equivalent, because a packet must pass all of its tables.
    AdmitInput,
    AdmitForward,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rule {
    pub matches: Vec<Match>,
    pub verdict: Verdict,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Match {
    In(Interfaces),
    Out(Interfaces),
    From(Ipv4Subnet),
    NotFrom(Ipv4Subnet),
    To(Ipv4Subnet),
    /// The destination is an address that the host has when the packet arrives.
    ToHost,
    TcpPort(u16),
    UdpPort(u16),
    /// The packet belongs to an existing connection, or reports an error of one.
    Established,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Interfaces {
    Named(String),
    Prefix(String),
}

impl Interfaces {
    /// As a firewall tool writes it: iptables and firewalld with the wildcard `+`, nft with `*`.
    pub(crate) fn pattern(&self, wildcard: char) -> String {
        match self {
            Self::Named(name) => name.clone(),
            Self::Prefix(prefix) => format!("{prefix}{wildcard}"),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Accept,
    Drop,
    /// Drops the packet and tells its sender. iptables can only drop it, because its `mangle` table has no `REJECT`.
    Reject,
    Masquerade,
}

/// How a node's containers appear to the host.
#[derive(Debug, Clone)]
pub(crate) struct Containers {
    pub interfaces: Interfaces,
    /// The host's address on their network.
    pub gateway: Ipv4Addr,
    pub api_port: Option<u16>,
    pub policy: Policy,
}

/// The operator's settings.
#[derive(Debug, Clone, Default)]
pub(crate) struct Policy {
    pub denied: Vec<Ipv4Subnet>,
    /// Exceptions to every rule about destinations.
    pub allowed: Vec<Destination>,
    pub access: Access,
    /// The iptables copy of the rules suffices.
    pub may_lack_nftables: bool,
}

impl Policy {
    /// The rules about destinations. Each of `host` matches addresses of the host, and `host_verdict` applies to those of
    /// their ports that no setting names.
    fn rules(&self, host: &[Match], host_verdict: Option<Verdict>) -> Vec<Rule> {
        let mut rules: Vec<_> = self.allowed.iter().copied().map(accept).collect();
        for port in self.access.node_ports.iter().flat_map(|port| [Match::TcpPort(*port), Match::UdpPort(*port)]) {
            rules.extend(host.iter().map(|host| rule([host.clone(), port.clone()], Verdict::Reject)));
        }
        let is_within_forbidden = |wanted: &Destination| {
            forbidden().any(|network| network.overlaps(&wanted.network) && network.size() >= wanted.network.size())
        };
        let (within_forbidden, others): (Vec<_>, Vec<_>) =
            self.access.destinations.iter().copied().partition(is_within_forbidden);
        rules.extend(within_forbidden.into_iter().map(accept));
        rules.extend(forbidden().map(reject));
        rules.extend(others.into_iter().map(accept));
        for proxy in &self.access.open_proxy {
            // A proxy on loopback may listen on the host's other addresses too.
            let aliases = host.iter().filter(|_| proxy.ip().is_loopback()).cloned();
            let addresses = aliases.chain(Ipv4Subnet::containing(*proxy.ip(), 32).map(Match::To));
            rules.extend(addresses.map(|address| rule([address, Match::TcpPort(proxy.port())], Verdict::Reject)));
        }
        rules.extend(host.iter().filter_map(|host| Some(rule([host.clone()], host_verdict?))));
        rules.extend(self.denied.iter().copied().map(reject));
        rules
    }

    /// Whether the rules pass a TCP connection to an `address` of another machine. Sandboxes have no IPv6.
    pub(crate) fn permits_remote(&self, address: IpAddr, port: u16) -> bool {
        let holds = |condition: &Match| match condition {
            Match::To(network) => network.contains(address),
            other => *other == Match::TcpPort(port),
        };
        let deciding = self.rules(&[], None).into_iter().find(|rule| rule.matches.iter().all(holds));
        address.is_ipv4() && deciding.is_none_or(|rule| rule.verdict == Verdict::Accept)
    }

    /// The rules inside a sandbox that pasta connects through `eth0`, on a host with the addresses `host`.
    pub(crate) fn inner_chain(&self, host: &[Ipv4Subnet]) -> Chain {
        let host: Vec<_> = host.iter().copied().map(Match::To).collect();
        let scope = Match::Out(Interfaces::Named("eth0".to_owned()));
        chain("OUT", Stage::Output, scope, self.rules(&host, Some(Verdict::Reject)))
    }
}

impl Containers {
    /// The host's rules for sandboxes that have veth pairs and addresses in `subnet`.
    pub(crate) fn sandbox_chains(&self, subnet: Ipv4Subnet) -> Vec<Chain> {
        let (from, to) = (Match::In(self.interfaces.clone()), Match::Out(self.interfaces.clone()));
        let policy = || self.api().into_iter().chain(self.policy.rules(&[Match::ToHost], Some(Verdict::Reject)));
        let destinations = [rule([Match::NotFrom(subnet)], Verdict::Drop)].into_iter().chain(policy()).collect();
        // Broadcasts to the host's networks, and packets that another tool has redirected to the host.
        let host = policy().chain([rule([], Verdict::Drop)]).collect();
        vec![
            chain("PRE", Stage::Prerouting, from.clone(), destinations),
            chain("HOST", Stage::Input, from.clone(), host),
            self.only_replies(Interfaces::Prefix(COMMON_PREFIX.to_owned())),
            chain("POST", Stage::Nat, Match::From(subnet), vec![rule([], Verdict::Masquerade)]),
            self.admit(),
            chain("FROM", Stage::AdmitForward, from, vec![rule([], Verdict::Accept)]),
            chain("TO", Stage::AdmitForward, to, vec![rule([], Verdict::Accept)]),
        ]
    }

    /// The host's rules for containers on a Docker bridge, which query `name_servers` directly.
    pub(crate) fn bridge_chains(&self, name_servers: &[Ipv4Addr]) -> Vec<Chain> {
        // The node connects to these containers, and its address on the bridge may lie in a denied network.
        let mut destinations = vec![rule([Match::Established], Verdict::Accept)];
        destinations.extend(self.api());
        for server in name_servers.iter().filter_map(|server| Ipv4Subnet::containing(*server, 32)) {
            let ports = [Match::UdpPort(53), Match::TcpPort(53)];
            destinations.extend(ports.map(|port| rule([Match::To(server), port], Verdict::Accept)));
        }
        destinations.extend(self.policy.rules(&[Match::ToHost], None));
        let from = Match::In(self.interfaces.clone());
        vec![
            chain("PRE", Stage::Prerouting, from, destinations),
            self.only_replies(self.interfaces.clone()),
            self.admit(),
        ]
    }

    /// Accepts packets to the node's API.
    fn api(&self) -> Option<Rule> {
        let api = Ipv4Subnet::containing(self.gateway, 32).zip(self.api_port);
        api.map(|(network, port)| accept(Destination { network, port: Some(port) }))
    }

    /// Lets what the other chains have passed through the host's own firewall.
    fn admit(&self) -> Chain {
        let allowed = self.policy.allowed.iter().chain(&self.policy.access.destinations).copied().map(accept);
        chain(
            "IN",
            Stage::AdmitInput,
            Match::In(self.interfaces.clone()),
            self.api().into_iter().chain(allowed).collect(),
        )
    }

    /// Keeps other containers, of any node, and other hosts from opening connections to these containers. Only `siblings`
    /// get an answer.
    fn only_replies(&self, siblings: Interfaces) -> Chain {
        let rules = vec![
            rule([Match::Established], Verdict::Accept),
            rule([Match::In(siblings)], Verdict::Reject),
            rule([], Verdict::Drop),
        ];
        chain("MID", Stage::Forward, Match::Out(self.interfaces.clone()), rules)
    }
}

fn accept(destination: Destination) -> Rule {
    let matches = [Match::To(destination.network)].into_iter().chain(destination.port.map(Match::TcpPort));
    rule(matches.collect::<Vec<_>>(), Verdict::Accept)
}

fn reject(network: Ipv4Subnet) -> Rule {
    rule([Match::To(network)], Verdict::Reject)
}

fn rule(matches: impl Into<Vec<Match>>, verdict: Verdict) -> Rule {
    Rule { matches: matches.into(), verdict }
}

fn chain(name: &'static str, stage: Stage, scope: Match, rules: Vec<Rule>) -> Chain {
    Chain { name, stage, scope, rules }
}

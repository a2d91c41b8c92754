//! Loads rules into a table of their own, through nf_tables' netlink interface.
//!
//! Source: Linux `include/uapi/linux/netfilter/nf_tables.h`.

use std::{io, os::fd::OwnedFd};

use self::uapi::*;
use super::rules::{Chain, Interfaces, Match, Stage, Verdict};
use crate::{
    netlink::{Attributes, Netlink, Request},
    spec::Ipv4Subnet,
};

/// Attribute numbers and flags that libc lacks. The kernel's names have the prefix `NFTA_` or `NFT_`.
pub(super) mod uapi {
    pub const TABLE_NAME: u16 = 1;
    pub const TABLE_FLAGS: u16 = 2;
    pub const TABLE_F_OWNER: i32 = 2;
    pub const CHAIN_TABLE: u16 = 1;
    pub const CHAIN_NAME: u16 = 3;
    pub const CHAIN_HOOK: u16 = 4;
    pub const CHAIN_POLICY: u16 = 5;
    pub const CHAIN_TYPE: u16 = 7;
    pub const HOOK_HOOKNUM: u16 = 1;
    pub const HOOK_PRIORITY: u16 = 2;
    pub const RULE_TABLE: u16 = 1;
    pub const RULE_CHAIN: u16 = 2;
    pub const RULE_EXPRESSIONS: u16 = 4;
    pub const LIST_ELEM: u16 = 1;
    pub const EXPR_NAME: u16 = 1;
    pub const EXPR_DATA: u16 = 2;
    /// The destination register of `meta`, `payload`, `ct`, `fib` and `immediate`.
    pub const DREG: u16 = 1;
    /// The source register of `bitwise` and `cmp`.
    pub const SREG: u16 = 1;
    pub const META_KEY: u16 = 2;
    pub const CT_KEY: u16 = 2;
    pub const FIB_RESULT: u16 = 2;
    pub const FIB_FLAGS: u16 = 3;
    pub const FIB_RESULT_ADDRTYPE: i32 = 3;
    pub const FIB_F_DADDR: i32 = 2;
    pub const PAYLOAD_BASE: u16 = 2;
    pub const PAYLOAD_OFFSET: u16 = 3;
    pub const PAYLOAD_LEN: u16 = 4;
    pub const BITWISE_DREG: u16 = 2;
    pub const BITWISE_LEN: u16 = 3;
    pub const BITWISE_MASK: u16 = 4;
    pub const BITWISE_XOR: u16 = 5;
    pub const CMP_OP: u16 = 2;
    pub const CMP_DATA: u16 = 3;
    pub const IMMEDIATE_DATA: u16 = 2;
    pub const DATA_VALUE: u16 = 1;
    pub const DATA_VERDICT: u16 = 2;
    pub const VERDICT_CODE: u16 = 1;
    pub const GEN_ID: u16 = 1;
    pub const REJECT_TYPE: u16 = 1;
    pub const REJECT_ICMP_CODE: u16 = 2;
}

/// Prefix of the tables of all nodes.
pub(super) const TABLE_PREFIX: &str = "whisp";

/// Offsets in the IPv4 header.
pub(super) const SOURCE_OFFSET: i32 = 12;
const DESTINATION_OFFSET: i32 = 16;

/// Offset of the destination port in a TCP or UDP header.
pub(super) const PORT_OFFSET: i32 = 2;

/// Ahead of the iptables copy in the `mangle` table, which would drop what these rules reject.
const FILTER_PRIORITY: i32 = libc::NF_IP_PRI_MANGLE - 1;

/// The ICMP code "communication administratively prohibited".
const ICMP_PROHIBITED: u8 = 13;

/// Shown while a [`Table`] cannot reject.
pub(crate) const CANNOT_REJECT: &str = "blocked connections of actions hang instead of failing at once: load the kernel \
     module nft_reject_ipv4, then restart the node";

#[derive(Debug)]
pub(crate) struct Table {
    socket: Netlink,
    name: String,
    flags: i32,
    /// `false` once the kernel has turned out to lack the module.
    pub can_reject: bool,
}

impl Table {
    /// A table on the host that only this value can change: `nft flush ruleset` skips it. The kernel removes the
    /// table when the value is dropped or the process exits.
    pub(super) fn owned(node: &str) -> io::Result<Self> {
        // With the process id in the name, a ruleset saved during an earlier run does not collide with this table.
        let name = format!("{TABLE_PREFIX}-{node}-{}", std::process::id());
        Ok(Self { socket: open()?, name, flags: TABLE_F_OWNER, can_reject: true })
    }

    /// A table in the network namespace in which `socket` was [opened](open). It lasts as long as that namespace.
    pub(crate) fn through(socket: OwnedFd) -> Self {
        Self { socket: socket.into(), name: TABLE_PREFIX.to_owned(), flags: 0, can_reject: true }
    }

    /// Creates the table or replaces its rules, atomically.
    pub(crate) fn load(&mut self, chains: &[Chain]) -> io::Result<()> {
        match self.try_load(chains) {
            // A missing module is reported for each rule, which can overflow the socket's buffer.
            Err(error) if self.can_reject && matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENOBUFS)) => {
                self.can_reject = false;
                self.try_load(chains)
            }
            loaded => loaded,
        }
    }

    fn try_load(&mut self, chains: &[Chain]) -> io::Result<()> {
        let mut table = message(libc::NFT_MSG_NEWTABLE, libc::NLM_F_CREATE, libc::NFPROTO_IPV4);
        table.text(TABLE_NAME, &self.name);
        number(&mut table, TABLE_FLAGS, self.flags);
        let mut flush = message(libc::NFT_MSG_DELRULE, 0, libc::NFPROTO_IPV4);
        flush.text(RULE_TABLE, &self.name);
        let mut batch = vec![batch_marker(libc::NFNL_MSG_BATCH_BEGIN), table, flush];
        for chain in chains {
            let Some(declaration) = self.chain(chain) else { continue };
            batch.push(declaration);
            for test in comparisons(&chain.scope) {
                batch.push(self.rule(
                    chain,
                    [Comparison { equal: !test.equal, ..test }],
                    Action::Return(libc::NF_ACCEPT),
                ));
            }
            for rule in &chain.rules {
                let tests = || rule.matches.iter().flat_map(comparisons);
                let action = match rule.verdict {
                    Verdict::Accept => Action::Return(libc::NF_ACCEPT),
                    Verdict::Masquerade => Action::Masquerade,
                    Verdict::Reject if self.can_reject => {
                        // The kernel limits the rate of ICMP errors, but not that of resets.
                        batch.push(self.rule(chain, tests().chain([is_protocol(libc::IPPROTO_TCP)]), Action::Reset));
                        Action::Prohibit
                    }
                    Verdict::Drop | Verdict::Reject => Action::Return(libc::NF_DROP),
                };
                batch.push(self.rule(chain, tests(), action));
            }
        }
        let last = batch.pop().map(Request::acknowledged);
        batch.extend(last.into_iter().chain([batch_marker(libc::NFNL_MSG_BATCH_END)]));
        self.socket.transaction(batch)
    }

    fn chain(&self, chain: &Chain) -> Option<Request> {
        let (kind, hook, priority) = match chain.stage {
            Stage::Prerouting => ("filter", libc::NF_INET_PRE_ROUTING, FILTER_PRIORITY),
            Stage::Input => ("filter", libc::NF_INET_LOCAL_IN, FILTER_PRIORITY),
            Stage::Forward => ("filter", libc::NF_INET_FORWARD, FILTER_PRIORITY),
            Stage::Output => ("filter", libc::NF_INET_LOCAL_OUT, FILTER_PRIORITY),
            Stage::Nat => ("nat", libc::NF_INET_POST_ROUTING, libc::NF_IP_PRI_NAT_SRC),
            Stage::AdmitInput | Stage::AdmitForward => return None,
        };
        let mut request = message(libc::NFT_MSG_NEWCHAIN, libc::NLM_F_CREATE, libc::NFPROTO_IPV4);
        request.text(CHAIN_TABLE, &self.name);
        request.text(CHAIN_NAME, chain.name);
        request.text(CHAIN_TYPE, kind);
        request.nested(CHAIN_HOOK, |attributes| {
            number(attributes, HOOK_HOOKNUM, hook);
            number(attributes, HOOK_PRIORITY, priority);
        });
        Some(request)
    }

    fn rule(&self, chain: &Chain, tests: impl IntoIterator<Item = Comparison>, action: Action) -> Request {
        let mut request = message(libc::NFT_MSG_NEWRULE, libc::NLM_F_CREATE | libc::NLM_F_APPEND, libc::NFPROTO_IPV4);
        request.text(RULE_TABLE, &self.name);
        request.text(RULE_CHAIN, chain.name);
        request.nested(RULE_EXPRESSIONS, |list| {
            tests.into_iter().for_each(|test| test.encode(list));
            match action {
                Action::Return(code) => expression(list, "immediate", &[(DREG, libc::NFT_REG_VERDICT)], |data| {
                    data.nested(IMMEDIATE_DATA, |data| {
                        data.nested(DATA_VERDICT, |data| number(data, VERDICT_CODE, code))
                    });
                }),
                Action::Masquerade => expression(list, "masq", &[], |_| {}),
                Action::Reset => expression(list, "reject", &[(REJECT_TYPE, libc::NFT_REJECT_TCP_RST)], |_| {}),
                Action::Prohibit => {
                    expression(list, "reject", &[(REJECT_TYPE, libc::NFT_REJECT_ICMP_UNREACH)], |data| {
                        data.bytes(REJECT_ICMP_CODE, &[ICMP_PROHIBITED]);
                    })
                }
            }
        });
        request
    }
}

/// The last expression of a rule.
#[derive(Clone, Copy)]
enum Action {
    /// A verdict code of netfilter.
    Return(i32),
    Masquerade,
    Reset,
    Prohibit,
}

/// Loads a field of the packet into a register, optionally masks it, and compares it.
struct Comparison {
    /// The expression that loads the field, and its attributes.
    load: (&'static str, Vec<(u16, i32)>),
    mask: Option<[u8; 4]>,
    value: Vec<u8>,
    equal: bool,
}

impl Comparison {
    fn encode(self, list: &mut Request) {
        const REGISTER: i32 = libc::NFT_REG_1;
        let constant = |data: &mut Request, kind, value: &[u8]| data.nested(kind, |data| data.bytes(DATA_VALUE, value));
        expression(list, self.load.0, &self.load.1, |data| number(data, DREG, REGISTER));
        if let Some(mask) = self.mask {
            expression(list, "bitwise", &[(SREG, REGISTER), (BITWISE_DREG, REGISTER), (BITWISE_LEN, 4)], |data| {
                constant(data, BITWISE_MASK, &mask);
                constant(data, BITWISE_XOR, &[0; 4]);
            });
        }
        let operator = if self.equal { libc::NFT_CMP_EQ } else { libc::NFT_CMP_NEQ };
        expression(list, "cmp", &[(SREG, REGISTER), (CMP_OP, operator)], |data| constant(data, CMP_DATA, &self.value));
    }
}

/// The comparisons that must all hold for a packet to match.
fn comparisons(test: &Match) -> Vec<Comparison> {
    let equals = |load, value: &[u8]| Comparison { load, mask: None, value: value.to_vec(), equal: true };
    let meta = |key| ("meta", vec![(META_KEY, key)]);
    let payload =
        |base, at, length| ("payload", vec![(PAYLOAD_BASE, base), (PAYLOAD_OFFSET, at), (PAYLOAD_LEN, length)]);
    let interface = |key, interfaces: &Interfaces| match interfaces {
        Interfaces::Named(name) => equals(meta(key), format!("{name:\0<width$}", width = libc::IFNAMSIZ).as_bytes()),
        Interfaces::Prefix(prefix) => equals(meta(key), prefix.as_bytes()),
    };
    let address = |offset, network: &Ipv4Subnet| Comparison {
        mask: Some((!(network.size() - 1) as u32).to_be_bytes()),
        ..equals(payload(libc::NFT_PAYLOAD_NETWORK_HEADER, offset, 4), &network.nth(0).octets())
    };
    let port = |protocol: i32, port: &u16| {
        let destination_port = payload(libc::NFT_PAYLOAD_TRANSPORT_HEADER, PORT_OFFSET, 2);
        vec![is_protocol(protocol), equals(destination_port, &port.to_be_bytes())]
    };
    match test {
        Match::In(interfaces) => vec![interface(libc::NFT_META_IIFNAME, interfaces)],
        Match::Out(interfaces) => vec![interface(libc::NFT_META_OIFNAME, interfaces)],
        Match::From(network) => vec![address(SOURCE_OFFSET, network)],
        Match::NotFrom(network) => vec![Comparison { equal: false, ..address(SOURCE_OFFSET, network) }],
        Match::To(network) => vec![address(DESTINATION_OFFSET, network)],
        Match::ToHost => {
            let address_type = ("fib", vec![(FIB_RESULT, FIB_RESULT_ADDRTYPE), (FIB_FLAGS, FIB_F_DADDR)]);
            vec![equals(address_type, &u32::from(libc::RTN_LOCAL).to_ne_bytes())]
        }
        Match::TcpPort(number) => port(libc::IPPROTO_TCP, number),
        Match::UdpPort(number) => port(libc::IPPROTO_UDP, number),
        Match::Established => {
            const ESTABLISHED_OR_RELATED: u32 = 0b110;
            let load = ("ct", vec![(CT_KEY, libc::NFT_CT_STATE)]);
            vec![Comparison { load, mask: Some(ESTABLISHED_OR_RELATED.to_ne_bytes()), value: vec![0; 4], equal: false }]
        }
    }
}

fn is_protocol(protocol: i32) -> Comparison {
    let load = ("meta", vec![(META_KEY, libc::NFT_META_L4PROTO)]);
    Comparison { load, mask: None, value: vec![protocol as u8], equal: true }
}

fn expression(list: &mut Request, name: &str, numbers: &[(u16, i32)], more: impl FnOnce(&mut Request)) {
    list.nested(LIST_ELEM, |element| {
        element.text(EXPR_NAME, name);
        element.nested(EXPR_DATA, |data| {
            numbers.iter().for_each(|(kind, value)| number(data, *kind, *value));
            more(data);
        });
    });
}

fn number(request: &mut Request, kind: u16, value: i32) {
    request.bytes(kind, &value.to_be_bytes());
}

/// Opens a socket to the nf_tables of the caller's network namespace.
pub(crate) fn open() -> io::Result<Netlink> {
    Netlink::open(Some(rustix::net::netlink::NETFILTER))
}

/// A number that changes with every change to any table.
pub(super) fn generation(socket: &mut Netlink) -> io::Result<u32> {
    let mut generation = None;
    socket.query(message(libc::NFT_MSG_GETGEN, 0, libc::NFPROTO_UNSPEC), |body| {
        generation = Attributes::after(4, body).array(GEN_ID).map(u32::from_be_bytes);
    })?;
    generation.ok_or_else(|| io::ErrorKind::InvalidData.into())
}

pub(super) fn message(kind: i32, flags: i32, family: i32) -> Request {
    // struct nfgenmsg
    Request::new((libc::NFNL_SUBSYS_NFTABLES << 8 | kind) as u16, flags, &[family as u8, 0, 0, 0])
}

fn batch_marker(kind: i32) -> Request {
    Request::new(kind as u16, 0, &[0, 0, 0, libc::NFNL_SUBSYS_NFTABLES as u8])
}

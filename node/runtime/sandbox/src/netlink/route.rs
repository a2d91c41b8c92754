//! Interfaces, addresses, routes and routing rules, through rtnetlink(7). IPv4 only.

use std::{
    ffi::{CStr, CString},
    io,
    net::Ipv4Addr,
    os::fd::{AsFd, AsRawFd, OwnedFd},
};

use rustix::net::netlink::SocketAddrNetlink;

use super::{Attributes, Netlink, Request, word};
use crate::spec::Ipv4Subnet;

const INET: u8 = libc::AF_INET as u8;
const CREATE_NEW: i32 = libc::NLM_F_CREATE | libc::NLM_F_EXCL;

// From `linux/fib_rules.h`.
const FRA_DST: u16 = 1;
const FRA_IIFNAME: u16 = 3;
const FRA_PRIORITY: u16 = 6;
const FRA_SUPPRESS_PREFIXLEN: u16 = 14;
const FRA_TABLE: u16 = 15;
const FRA_L3MDEV: u16 = 19;
const FRA_PROTOCOL: u16 = 21;
const FR_ACT_TO_TBL: u8 = 1;
const FR_ACT_BLACKHOLE: u8 = 6;

/// With this `suppress_prefixlength`, a lookup finds only routes to single addresses.
const ONLY_HOST_ROUTES: u32 = 31;

/// The routing configuration of the network namespace in which it was opened.
#[derive(Debug)]
pub(crate) struct Routing(Netlink);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Route {
    pub to: Ipv4Subnet,
    pub table: u32,
    /// Index of the outgoing interface, or of the interface that has a local address. 0 if there is none.
    pub interface: u32,
}

/// A policy routing rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RoutingRule {
    pub priority: u32,
    pub kind: RuleKind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RuleKind {
    Own(OwnRule),
    /// Somebody else's rule that selects a table; 0 for other actions.
    Table(u32),
    /// The kernel's rule that selects the table of an interface's VRF.
    Vrf,
}

/// The rules that nodes add. They have `proto kernel`, because systemd-networkd deletes all other unknown rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum OwnRule {
    /// `to SUBNET lookup main suppress_prefixlength 31`
    HostRoutesTo(Ipv4Subnet),
    /// `iif NAME blackhole`
    DropFrom(String),
}

impl Routing {
    pub(crate) fn open() -> io::Result<Self> {
        Netlink::open(None).map(Self)
    }

    /// Returns a socket that becomes readable whenever a route changes, which includes every change of address.
    pub(crate) fn subscribe() -> io::Result<OwnedFd> {
        let Netlink { socket, .. } = Netlink::open(None)?;
        rustix::net::bind(&socket, &SocketAddrNetlink::new(0, libc::RTMGRP_IPV4_ROUTE as u32))?;
        Ok(socket)
    }

    /// Creates a pair: `name` here, which is up, and `eth0` in the network namespace of `peer_pid`.
    pub(crate) fn add_veth(&mut self, name: &str, peer_pid: i32, mtu: u32) -> io::Result<()> {
        const VETH_INFO_PEER: u16 = 1;
        // udev replaces a random address some time later, when the peer may have it in its ARP cache. Each pair is a
        // network of its own, so all can have the same locally administered one.
        const MAC_ADDRESS: [u8; 6] = *b"\x02whisp";
        let mut request = Request::new(libc::RTM_NEWLINK, CREATE_NEW, &link(0, libc::IFF_UP));
        request.text(libc::IFLA_IFNAME, name);
        request.bytes(libc::IFLA_ADDRESS, &MAC_ADDRESS);
        request.bytes(libc::IFLA_MTU, &mtu.to_ne_bytes());
        request.nested(libc::IFLA_LINKINFO, |info| {
            info.bytes(libc::IFLA_INFO_KIND, b"veth");
            info.nested(libc::IFLA_INFO_DATA, |data| {
                data.nested(VETH_INFO_PEER, |peer| {
                    peer.0.extend(link(0, 0));
                    peer.text(libc::IFLA_IFNAME, "eth0");
                    peer.bytes(libc::IFLA_MTU, &mtu.to_ne_bytes());
                    peer.bytes(libc::IFLA_NET_NS_PID, &peer_pid.to_ne_bytes());
                });
            });
        });
        self.0.execute(request)
    }

    pub(crate) fn link_up(&mut self, name: &str) -> io::Result<()> {
        self.0.execute(Request::new(libc::RTM_NEWLINK, 0, &link(interface_index(name)?, libc::IFF_UP)))
    }

    /// Removes an interface with its peer, addresses and routes. A missing interface is not an error.
    pub(crate) fn delete_link(&mut self, name: &str) -> io::Result<()> {
        let request = interface_index(name).map(|index| Request::new(libc::RTM_DELLINK, 0, &link(index, 0)));
        ignoring(libc::ENODEV, request.and_then(|request| self.0.execute(request)))
    }

    /// Adds `address/32` under `label`, which is an interface's name or `NAME:ALIAS`. Fails with `EEXIST` if the
    /// interface has that address.
    pub(crate) fn add_address(&mut self, label: &str, address: Ipv4Addr) -> io::Result<()> {
        self.change_address(libc::RTM_NEWADDR, CREATE_NEW, label, address)
    }

    /// Removes the addresses that have `label`.
    pub(crate) fn delete_addresses(&mut self, label: &str) -> io::Result<()> {
        let mut found = Vec::new();
        self.0.query(Request::new(libc::RTM_GETADDR, libc::NLM_F_DUMP, &[INET, 0, 0, 0, 0, 0, 0, 0]), |body| {
            let attributes = Attributes::after(8, body);
            if attributes.text(libc::IFA_LABEL) == Some(label) {
                found.extend(attributes.array::<4>(libc::IFA_LOCAL).map(Ipv4Addr::from));
            }
        })?;
        found.into_iter().try_for_each(|address| self.change_address(libc::RTM_DELADDR, 0, label, address))
    }

    fn change_address(&mut self, kind: u16, flags: i32, label: &str, address: Ipv4Addr) -> io::Result<()> {
        let index = interface_index(label.split_once(':').map_or(label, |(name, _)| name))?;
        // struct ifaddrmsg
        let header = [[INET, 32, 0, libc::RT_SCOPE_UNIVERSE], index.to_ne_bytes()].concat();
        let mut request = Request::new(kind, flags, &header);
        request.bytes(libc::IFA_LOCAL, &address.octets());
        request.bytes(libc::IFA_ADDRESS, &address.octets());
        request.text(libc::IFA_LABEL, label);
        self.0.execute(request)
    }

    /// Routes `to/prefix` through the interface `name`, directly or `via` a gateway.
    pub(crate) fn add_route(&mut self, to: Ipv4Addr, prefix: u8, name: &str, via: Option<Ipv4Addr>) -> io::Result<()> {
        let scope = if via.is_some() { libc::RT_SCOPE_UNIVERSE } else { libc::RT_SCOPE_LINK };
        // struct rtmsg
        let header =
            [INET, prefix, 0, 0, libc::RT_TABLE_MAIN, libc::RTPROT_STATIC, scope, libc::RTN_UNICAST, 0, 0, 0, 0];
        let mut request = Request::new(libc::RTM_NEWROUTE, libc::NLM_F_CREATE | libc::NLM_F_REPLACE, &header);
        request.bytes(libc::RTA_DST, &to.octets());
        request.bytes(libc::RTA_OIF, &interface_index(name)?.to_ne_bytes());
        if let Some(via) = via {
            request.bytes(libc::RTA_GATEWAY, &via.octets());
        }
        self.0.execute(request)
    }

    /// The routes of all tables.
    pub(crate) fn routes(&mut self) -> io::Result<Vec<Route>> {
        self.routes_of_type(libc::RTN_UNSPEC)
    }

    /// The routes that deliver to this host: its addresses, and whole networks that it answers for.
    pub(crate) fn local_routes(&mut self) -> io::Result<Vec<Route>> {
        // Makes the kernel apply the filter, so that a router's full table is not copied.
        let (level, option, on) = (libc::SOL_NETLINK, libc::NETLINK_GET_STRICT_CHK, 1_i32);
        // SAFETY: the option's value is an `int`, which outlives the call.
        if unsafe { libc::setsockopt(self.0.as_fd().as_raw_fd(), level, option, (&raw const on).cast(), 4) } < 0 {
            return Err(io::Error::last_os_error());
        }
        self.routes_of_type(libc::RTN_LOCAL)
    }

    fn routes_of_type(&mut self, kind: u8) -> io::Result<Vec<Route>> {
        let header = [INET, 0, 0, 0, 0, 0, 0, kind, 0, 0, 0, 0];
        let mut routes = Vec::new();
        self.0.query(Request::new(libc::RTM_GETROUTE, libc::NLM_F_DUMP, &header), |body| {
            let attributes = Attributes::after(header.len(), body);
            let number = |kind| attributes.array(kind).map_or(0, u32::from_ne_bytes);
            routes.extend(destination(body, libc::RTA_DST).map(|to| Route {
                to,
                table: number(libc::RTA_TABLE),
                interface: number(libc::RTA_OIF),
            }));
        })?;
        Ok(routes)
    }

    /// Indexes of the interfaces that do not forward the packets they receive.
    pub(crate) fn not_forwarding(&mut self) -> io::Result<Vec<u32>> {
        const NETCONFA_IFINDEX: u16 = 1;
        const NETCONFA_FORWARDING: u16 = 2;
        let mut indexes = Vec::new();
        self.0.query(Request::new(libc::RTM_GETNETCONF, libc::NLM_F_DUMP, &[INET, 0, 0, 0]), |body| {
            let number = |kind| Attributes::after(4, body).array(kind).map(i32::from_ne_bytes);
            if number(NETCONFA_FORWARDING) == Some(0) {
                // The entries `all` and `default` have negative indexes.
                indexes.extend(number(NETCONFA_IFINDEX).and_then(|index| u32::try_from(index).ok()));
            }
        })?;
        Ok(indexes)
    }

    pub(crate) fn rules(&mut self) -> io::Result<Vec<RoutingRule>> {
        let header = [INET, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        let mut rules = Vec::new();
        self.0.query(Request::new(libc::RTM_GETRULE, libc::NLM_F_DUMP, &header), |body| {
            let attributes = Attributes::after(header.len(), body);
            let number = |kind| attributes.get(kind).and_then(|value| word(value, 0)).unwrap_or(0);
            let own = match (attributes.array(FRA_PROTOCOL), body.get(7)) {
                (Some([libc::RTPROT_KERNEL]), Some(&FR_ACT_BLACKHOLE)) => {
                    attributes.text(FRA_IIFNAME).map(|name| OwnRule::DropFrom(name.to_owned()))
                }
                (Some([libc::RTPROT_KERNEL]), _) if number(FRA_SUPPRESS_PREFIXLEN) == ONLY_HOST_ROUTES => {
                    destination(body, FRA_DST).map(OwnRule::HostRoutesTo)
                }
                _ => None,
            };
            let kind = match own {
                Some(own) => RuleKind::Own(own),
                None if attributes.get(FRA_L3MDEV).is_some() => RuleKind::Vrf,
                None => RuleKind::Table(number(FRA_TABLE)),
            };
            rules.push(RoutingRule { priority: number(FRA_PRIORITY), kind });
        })?;
        Ok(rules)
    }

    /// Adds a rule after any others of the same priority, unless it exists.
    pub(crate) fn add_rule(&mut self, priority: u32, rule: &OwnRule) -> io::Result<()> {
        ignoring(libc::EEXIST, self.0.execute(rule.request(libc::RTM_NEWRULE, CREATE_NEW, priority)))
    }

    /// Removes a rule, if it exists.
    pub(crate) fn delete_rule(&mut self, priority: u32, rule: &OwnRule) -> io::Result<()> {
        ignoring(libc::ENOENT, self.0.execute(rule.request(libc::RTM_DELRULE, 0, priority)))
    }
}

impl OwnRule {
    fn request(&self, kind: u16, flags: i32, priority: u32) -> Request {
        // struct fib_rule_hdr
        let new =
            |prefix, table, action| Request::new(kind, flags, &[INET, prefix, 0, 0, table, 0, 0, action, 0, 0, 0, 0]);
        let mut request;
        match self {
            Self::HostRoutesTo(subnet) => {
                request = new(subnet.prefix_length(), libc::RT_TABLE_MAIN, FR_ACT_TO_TBL);
                request.bytes(FRA_DST, &subnet.nth(0).octets());
                request.bytes(FRA_SUPPRESS_PREFIXLEN, &ONLY_HOST_ROUTES.to_ne_bytes());
            }
            Self::DropFrom(interface) => {
                request = new(0, libc::RT_TABLE_UNSPEC, FR_ACT_BLACKHOLE);
                request.text(FRA_IIFNAME, interface);
            }
        }
        request.bytes(FRA_PRIORITY, &priority.to_ne_bytes());
        request.bytes(FRA_PROTOCOL, &[libc::RTPROT_KERNEL]);
        request
    }
}

/// The destination of a route or rule. Both have a header of 12 bytes with the prefix length in the second.
fn destination(body: &[u8], attribute: u16) -> Option<Ipv4Subnet> {
    let address = Attributes::after(12, body).array::<4>(attribute).unwrap_or_default();
    Ipv4Subnet::containing(address.into(), *body.get(1)?)
}

/// `struct ifinfomsg`: an interface and the flags to set.
fn link(index: u32, flags: i32) -> Vec<u8> {
    [[0; 4], index.to_ne_bytes(), flags.to_ne_bytes(), flags.to_ne_bytes()].concat()
}

fn ignoring(code: i32, result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.raw_os_error() == Some(code) { Ok(()) } else { Err(error) })
}

/// Index of an interface, or `ENODEV`.
pub(crate) fn interface_index(name: &str) -> io::Result<u32> {
    let name = CString::new(name)?;
    // SAFETY: the text ends with a zero byte and lives until the end of the call.
    match unsafe { libc::if_nametoindex(name.as_ptr()) } {
        0 => Err(io::Error::last_os_error()),
        index => Ok(index),
    }
}

/// Name of an interface, if it still exists.
pub(crate) fn interface_name(index: u32) -> Option<String> {
    let mut name = [0_u8; libc::IF_NAMESIZE];
    // SAFETY: the buffer has the size that the function requires.
    if unsafe { libc::if_indextoname(index, name.as_mut_ptr().cast()) }.is_null() {
        return None;
    }
    Some(CStr::from_bytes_until_nul(&name).ok()?.to_str().ok()?.to_owned())
}

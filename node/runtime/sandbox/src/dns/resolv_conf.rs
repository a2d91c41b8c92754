//! Reads the host's resolver configuration and derives a sandbox's.
//!
//! Source: resolv.conf(5).

use std::{
    fs::File,
    io::Read,
    net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6},
};

use super::{MAX_SERVERS, RELAY};
use crate::netlink::route::interface_index;

pub(crate) const HOST_FILE: &str = "/etc/resolv.conf";

/// Lists the servers behind systemd-resolved's stub.
const RESOLVED_FILE: &str = "/run/systemd/resolve/resolv.conf";

const MAX_BYTES: u64 = 16 << 10;

/// The text of a file; empty if it cannot be read, which the C library treats alike.
pub(crate) fn read(path: &str) -> String {
    let mut bytes = Vec::new();
    let _ = File::open(path).and_then(|file| file.take(MAX_BYTES).read_to_end(&mut bytes));
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The servers that the C library would query.
pub(super) fn servers(text: &str) -> Vec<SocketAddr> {
    let server = |line: &str| {
        let mut words = line.split(['#', ';']).next()?.split_whitespace();
        let word = words.next().filter(|key| *key == "nameserver").and(words.next())?;
        let Some((address, zone)) = word.split_once('%') else { return Some(SocketAddr::new(word.parse().ok()?, 53)) };
        let zone = zone.parse().ok().or_else(|| interface_index(zone).ok())?;
        Some(SocketAddrV6::new(address.parse().ok()?, 53, 0, zone).into())
    };
    let listed: Vec<_> = text.lines().filter_map(server).take(MAX_SERVERS).collect();
    if listed.is_empty() { vec![(Ipv4Addr::LOCALHOST, 53).into()] } else { listed }
}

/// The servers that a Docker engine may tell its containers to query directly.
pub(crate) fn external_servers() -> Vec<Ipv4Addr> {
    let all = [HOST_FILE, RESOLVED_FILE].into_iter().flat_map(|path| servers(&read(path)));
    all.filter_map(|server| match server.ip() {
        IpAddr::V4(address) if !address.is_loopback() => Some(address),
        _ => None,
    })
    .collect()
}

/// `name`, and then `name` in each domain of the search list.
pub(super) fn candidates(text: &str, name: &str) -> Vec<String> {
    let list = text.lines().rev().find_map(|line| line.strip_prefix("search").or_else(|| line.strip_prefix("domain")));
    let domains = list.and_then(|list| list.split(['#', ';']).next()).unwrap_or_default().split_whitespace();
    [name.to_owned()].into_iter().chain(domains.map(|domain| format!("{name}.{domain}"))).collect()
}

/// A sandbox's file: the relay as the only server, with the host's search list and options.
pub(super) fn for_sandbox(host: &str) -> String {
    let mut text = format!("nameserver {}\n", RELAY.ip());
    for line in host.lines() {
        let mut words = line.split(['#', ';']).next().unwrap_or_default().split_whitespace();
        let Some(key @ ("search" | "domain" | "options")) = words.next() else { continue };
        // A short timeout would expire before the relay has tried the next server.
        let values: Vec<_> = words.filter(|word| !word.starts_with("timeout:")).collect();
        if !values.is_empty() {
            text += &format!("{key} {}\n", values.join(" "));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_those_that_the_c_library_uses() {
        let listed = |text| servers(text).iter().map(ToString::to_string).collect::<Vec<_>>();
        let text = "# nameserver 192.0.2.9\nnameserver\t127.0.0.11 # Docker\nnameserver wrong\nnameserver\n\
                    nameserver fe80::1%lo\r\nnameserver ::1\nnameserver 192.0.2.4\n";
        assert_eq!(listed(text), ["127.0.0.11:53", "[fe80::1%1]:53", "[::1]:53"]);
        assert_eq!(listed("search example.org"), ["127.0.0.1:53"]);
    }

    #[test]
    fn a_sandbox_keeps_the_search_list_and_options() {
        let host =
            "nameserver 192.0.2.1\nsearch a.example b.example # DHCP\noptions timeout:1\noptions ndots:5 timeout:1";
        assert_eq!(for_sandbox(host), "nameserver 127.0.0.53\nsearch a.example b.example\noptions ndots:5\n");
    }
}

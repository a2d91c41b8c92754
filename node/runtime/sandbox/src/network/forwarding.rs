//! Lets a host forward packets for sandboxes without becoming a router for anybody else.
//!
//! `net.ipv4.ip_forward` is never changed, so a 1 there is always somebody else's decision and nothing is needed.
//! While it is 0, nodes enable forwarding on each interface on which replies can arrive, behind two routing rules:
//!
//! ```text
//! 32000: to 10.128.0.0/18 lookup main suppress_prefixlength 31    one per node: replies to its sandboxes
//! 32001: iif eth0 blackhole                                       one per interface: everything else
//! ```
//!
//! Routing rules outlast firewall reloads and crashes. They are also the record, shared by all nodes, of which
//! interfaces were changed: the last node to stop resets those interfaces and removes the rules.

use std::{
    fs::{self, File},
    io,
    time::Duration,
};

use rustix::fs::{FlockOperation, flock};

use crate::{
    netlink::route::{OwnRule, Routing, RoutingRule, RuleKind, interface_index, interface_name},
    spec::Ipv4Subnet,
};

/// Priority of the blackhole rules if no other rule constrains it. High, because `ip rule add` and wg-quick number
/// their rules downwards from the first existing one.
const USUAL_PRIORITY: u32 = 32_001;

/// How often, and at what interval, a starting node tries to lock while the last node is resetting the interfaces.
const LOCK_ATTEMPTS: u32 = 100;
const LOCK_INTERVAL: Duration = Duration::from_millis(10);

const LOOPBACK_INDEX: u32 = 1;

#[derive(Debug)]
pub(super) struct Forwarding {
    subnet: Ipv4Subnet,
    /// Prefix of this node's veth interfaces.
    prefix: String,
    /// The network namespace. Every node holds a shared lock on it, which the kernel releases if the node crashes.
    namespace: File,
    /// Interfaces whose forwarding a node enabled. Remembered so that a deleted rule can be restored.
    enabled: Vec<String>,
}

impl Forwarding {
    /// Registers the node. [`Forwarding::ensure`] makes the changes.
    pub(super) fn new(subnet: Ipv4Subnet, prefix: String) -> io::Result<Self> {
        let namespace = File::open("/proc/thread-self/ns/net")?;
        // Any user can hold this lock, so the wait is bounded. Without the lock, another node may reset the interfaces
        // when it stops, and the next `ensure` enables them again.
        for _ in 0..LOCK_ATTEMPTS {
            if flock(&namespace, FlockOperation::NonBlockingLockShared).is_ok() {
                break;
            }
            std::thread::sleep(LOCK_INTERVAL);
        }
        Ok(Self { subnet, prefix, namespace, enabled: Vec::new() })
    }

    /// Brings the interfaces and rules up to date with the host's configuration. Idempotent.
    pub(super) fn ensure(&mut self) -> io::Result<()> {
        let mut routing = Routing::open()?;
        if forwards("all")? {
            // A kernel without policy routing cannot list rules, and has none.
            let rules = routing.rules().unwrap_or_default();
            // Whoever enabled it, such as a Docker engine that started later, needs the blackholes gone.
            self.enabled.clear();
            return own_rules(&rules).try_for_each(|(priority, rule)| routing.delete_rule(priority, rule));
        }
        let (rules, local) = (routing.rules()?, routing.local_routes()?);
        let priority =
            blackhole_priority(&rules, |table| local.iter().any(|route| route.table == table)).ok_or_else(|| {
                io::Error::other("no routing rule can be placed between local delivery and the main table")
            })?;

        let mut to_enable = Vec::new();
        for index in routing.not_forwarding()?.into_iter().filter(|index| *index != LOOPBACK_INDEX) {
            let Some(name) = interface_name(index) else { continue };
            if local.iter().any(|route| route.interface == index) {
                self.enabled.push(name.clone());
                to_enable.push(name);
            } else if name.starts_with(&self.prefix) {
                // Setting `ip_forward` to 0 resets every interface.
                to_enable.push(name);
            }
        }
        let mut wanted = vec![(priority - 1, OwnRule::HostRoutesTo(self.subnet))];
        for (_, rule) in own_rules(&rules) {
            match rule {
                OwnRule::HostRoutesTo(_) => wanted.push((priority - 1, rule.clone())),
                OwnRule::DropFrom(name) => self.enabled.push(name.clone()),
            }
        }
        self.enabled.sort();
        self.enabled.dedup();
        self.enabled
            .retain(|name| !interface_index(name).is_err_and(|error| error.raw_os_error() == Some(libc::ENODEV)));
        wanted.extend(self.enabled.iter().map(|name| (priority, OwnRule::DropFrom(name.clone()))));

        // An interface forwards only while it has a blackhole rule, so rules are added first and moved by overlap.
        for (priority, rule) in &wanted {
            if !own_rules(&rules).any(|existing| existing == (*priority, rule)) {
                routing.add_rule(*priority, rule)?;
            }
        }
        for (priority, rule) in own_rules(&rules) {
            if !wanted.contains(&(priority, rule.clone())) {
                routing.delete_rule(priority, rule)?;
            }
        }
        for interface in to_enable {
            enable(&interface)?;
            tracing::info!(interface, "enabled IPv4 forwarding, for containers only");
        }
        Ok(())
    }

    /// Removes this node's rule. The last node also undoes what any node, including a crashed one, has changed.
    pub(super) fn stop(self) -> io::Result<()> {
        // Unlocking first ensures that of several nodes that stop together, at least one finds itself the last.
        flock(&self.namespace, FlockOperation::Unlock)?;
        let is_last = flock(&self.namespace, FlockOperation::NonBlockingLockExclusive).is_ok();
        let mut routing = Routing::open()?;
        let rules = routing.rules()?;
        if is_last && !forwards("all")? {
            let recorded = own_rules(&rules).filter_map(|(_, rule)| match rule {
                OwnRule::DropFrom(name) => Some(name),
                OwnRule::HostRoutesTo(_) => None,
            });
            recorded.chain(&self.enabled).try_for_each(|name| set(name, "0"))?;
        }
        own_rules(&rules)
            .filter(|(_, rule)| is_last || **rule == OwnRule::HostRoutesTo(self.subnet))
            .try_for_each(|(priority, rule)| routing.delete_rule(priority, rule))
    }
}

fn own_rules(rules: &[RoutingRule]) -> impl Iterator<Item = (u32, &OwnRule)> {
    rules.iter().filter_map(|rule| match &rule.kind {
        RuleKind::Own(own) => Some((rule.priority, own)),
        RuleKind::Table(_) | RuleKind::Vrf => None,
    })
}

/// A priority above 0 that follows every rule that delivers packets to the host, and precedes the other rules, which
/// could forward them. `None` if the main table is not among those others.
fn blackhole_priority(rules: &[RoutingRule], has_local_routes: impl Fn(u32) -> bool) -> Option<u32> {
    let delivers = |rule: &&RoutingRule| match rule.kind {
        RuleKind::Table(table) => has_local_routes(table),
        RuleKind::Vrf => true,
        RuleKind::Own(_) => false,
    };
    let last_local = rules.iter().filter(delivers).map(|rule| rule.priority).max()?;
    let later = rules.iter().filter(|rule| rule.priority > last_local && matches!(rule.kind, RuleKind::Table(_)));
    later.clone().find(|rule| rule.kind == RuleKind::Table(libc::RT_TABLE_MAIN.into()))?;
    let next = later.map(|rule| rule.priority).min()?;
    Some(USUAL_PRIORITY.max(last_local + 1).min(next - 1).max(1))
}

/// Enables forwarding of the packets that arrive on `interface`. Reads first, because `/proc/sys` may be read-only on
/// a host that forwards already.
pub(super) fn enable(interface: &str) -> io::Result<()> {
    if forwards(interface).unwrap_or(false) { Ok(()) } else { set(interface, "1") }
}

fn forwards(interface: &str) -> io::Result<bool> {
    Ok(fs::read_to_string(setting(interface))?.trim() != "0")
}

/// An interface that has vanished is not an error.
fn set(interface: &str, value: &str) -> io::Result<()> {
    match fs::write(setting(interface), value) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(io::Error::new(error.kind(), format!("cannot write {}: {error}", setting(interface))))
        }
        _ => Ok(()),
    }
}

fn setting(interface: &str) -> String {
    format!("/proc/sys/net/ipv4/conf/{interface}/forwarding")
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCAL: RuleKind = RuleKind::Table(255);
    const MAIN: (u32, RuleKind) = (32_766, RuleKind::Table(254));

    fn priority<const N: usize>(rules: [(u32, RuleKind); N], local_tables: &[u32]) -> Option<u32> {
        let rules = rules.map(|(priority, kind)| RoutingRule { priority, kind });
        blackhole_priority(&rules, |table| local_tables.contains(&table))
    }

    #[test]
    fn blackholes_follow_local_delivery_and_precede_other_tables() {
        let own = RuleKind::Own(OwnRule::DropFrom("eth0".to_owned()));
        assert_eq!(priority([(0, LOCAL), (7, own), MAIN], &[255]), Some(USUAL_PRIORITY));
        assert_eq!(priority([(0, LOCAL), (5270, RuleKind::Table(52)), MAIN], &[255]), Some(5269), "a VPN");
        assert_eq!(priority([(0, LOCAL), (1000, RuleKind::Vrf), (32_765, LOCAL), MAIN], &[255]), Some(32_765), "a VRF");
        let proxy = (32_700, RuleKind::Table(100));
        assert_eq!(priority([(0, LOCAL), proxy, MAIN], &[255, 100]), Some(32_701), "a transparent proxy");
        assert_eq!(priority([(0, LOCAL), MAIN, (32_767, RuleKind::Table(253))], &[255, 254]), None);
    }
}

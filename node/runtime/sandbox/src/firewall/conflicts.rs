//! Finds nftables chains of other tools, such as firewalld, that drop container traffic.
//!
//! A packet must pass every table, so the node cannot override such a chain; the operator has to add a rule to it. A
//! chain counts as a conflict if it denies by default and has no rule for the containers' interfaces or addresses or,
//! at the input hook, for the API port.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use super::{
    nftables::{PORT_OFFSET, SOURCE_OFFSET, TABLE_PREFIX, message, uapi::*},
    rules::{Containers, Interfaces},
};
use crate::{
    netlink::{Attributes, Netlink},
    network::COMMON_PREFIX,
};

/// A base chain at the input or forward hook.
struct BaseChain {
    name: String,
    forwards: bool,
    policy_drops: bool,
}

/// What a rule does with a new connection from a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    /// It selects the containers by interface or address, and accepts or passes them to another chain.
    Admits,
    /// It does so only for the API port.
    AdmitsApi,
    /// It drops or rejects every packet.
    DeniesAll,
    Other,
}

/// Returns a warning with the remedy for each table that is in the way.
pub(super) fn find(socket: &mut Netlink, containers: &Containers) -> io::Result<Vec<String>> {
    let mut tables = BTreeMap::<(i32, String), Vec<BaseChain>>::new();
    socket.query(message(libc::NFT_MSG_GETCHAIN, libc::NLM_F_DUMP, libc::NFPROTO_UNSPEC), |body| {
        let (family, attributes) = (body.first().map_or(0, |family| i32::from(*family)), Attributes::after(4, body));
        let hook = number(&attributes.nested(CHAIN_HOOK), HOOK_HOOKNUM);
        if let (Some(table), Some(name)) = (attributes.text(CHAIN_TABLE), attributes.text(CHAIN_NAME))
            && matches!(family, libc::NFPROTO_IPV4 | libc::NFPROTO_INET)
            && matches!(hook, Some(libc::NF_INET_LOCAL_IN | libc::NF_INET_FORWARD))
            && attributes.text(CHAIN_TYPE) == Some("filter")
            && !table.starts_with(TABLE_PREFIX)
        {
            tables.entry((family, table.to_owned())).or_default().push(BaseChain {
                name: name.to_owned(),
                forwards: hook == Some(libc::NF_INET_FORWARD),
                policy_drops: number(&attributes, CHAIN_POLICY) == Some(libc::NF_DROP),
            });
        }
    })?;
    let mut warnings = Vec::new();
    for ((family, table), chains) in tables {
        let (mut effects, mut last_effect) = (BTreeSet::new(), BTreeMap::new());
        let mut request = message(libc::NFT_MSG_GETRULE, libc::NLM_F_DUMP, family);
        request.text(RULE_TABLE, &table);
        socket.query(request, |body| {
            let attributes = Attributes::after(4, body);
            let chain = attributes.text(RULE_CHAIN).unwrap_or_default().to_owned();
            let effect = effect(attributes.nested(RULE_EXPRESSIONS), containers);
            // A rule after one that denies everything is never reached.
            let last = last_effect.entry(chain.clone()).or_insert(Effect::Other);
            if *last != Effect::DeniesAll {
                *last = effect;
                effects.insert((chain, effect));
            }
        })?;
        // Jumps are not followed: a rule in any regular chain is assumed to be reached.
        let admits = |chain: &&BaseChain| {
            effects.iter().any(|(name, effect)| {
                (*name == chain.name || chains.iter().all(|base| base.name != *name))
                    && (*effect == Effect::Admits || (*effect == Effect::AdmitsApi && !chain.forwards))
            })
        };
        let denies =
            |chain: &&BaseChain| chain.policy_drops || last_effect.get(&chain.name) == Some(&Effect::DeniesAll);
        let conflicts: Vec<_> = chains.iter().filter(denies).filter(|chain| !admits(chain)).collect();
        if !conflicts.is_empty() {
            let family = if family == libc::NFPROTO_INET { "inet" } else { "ip" };
            warnings.push(warning(&format!("{family} {table}"), &conflicts, containers));
        }
    }
    Ok(warnings)
}

fn warning(table: &str, chains: &[&BaseChain], containers: &Containers) -> String {
    let (interfaces, port) = match (&containers.interfaces, containers.api_port) {
        (Interfaces::Prefix(_), _) => (Interfaces::Prefix(COMMON_PREFIX.to_owned()), String::new()),
        // The node's own rules do not keep the containers on a Docker bridge from the host's other ports.
        (bridge, port) => (bridge.clone(), port.map(|port| format!(" tcp dport {port}")).unwrap_or_default()),
    };
    if table == "inet firewalld" {
        return format!(
            "firewalld rejects traffic from containers, so actions have no network: run `firewall-cmd --permanent \
             --zone=trusted --add-interface={} && firewall-cmd --reload`",
            interfaces.pattern('+')
        );
    }
    let pattern = interfaces.pattern('*');
    let mut commands = Vec::new();
    for BaseChain { name, forwards, .. } in chains {
        let tests = if *forwards { &[("iifname", ""), ("oifname", "")][..] } else { &[("iifname", port.as_str())] };
        for (key, port) in tests {
            commands.push(format!("insert rule {table} {name} {key} \"{pattern}\"{port} accept"));
        }
    }
    format!(
        "the nftables table `{table}` denies by default and has no rule for containers, so actions may not reach the API \
         or other hosts: run `nft '{}'` and add the same rules to the host's ruleset",
        commands.join("; ")
    )
}

/// Evaluates a rule's tests of the incoming interface, source address and destination port. A rule with other tests
/// affects only some of a container's traffic, unless they concern the address family or the outgoing interface.
fn effect(expressions: Attributes<'_>, containers: &Containers) -> Effect {
    // The value of the field that was loaded last, in a container's call to the API; `None` if it may be anything.
    let mut field: Option<Vec<u8>> = None;
    let (mut is_conditional, mut tests_source, mut tests_protocol, mut tests_port) = (false, false, false, false);
    for (_, element) in expressions {
        let element = Attributes::after(0, element);
        let data = element.nested(EXPR_DATA);
        let constant = |kind| data.nested(kind).get(DATA_VALUE).unwrap_or_default();
        match element.text(EXPR_NAME).unwrap_or_default() {
            "counter" | "log" => {}
            "meta" => match number(&data, META_KEY) {
                Some(libc::NFT_META_IIFNAME) => {
                    let mut name = containers.interfaces.pattern('*').into_bytes();
                    name.resize(libc::IFNAMSIZ, 0);
                    (field, tests_source) = (Some(name), true);
                }
                Some(libc::NFT_META_L4PROTO) => (field, tests_protocol) = (Some(vec![libc::IPPROTO_TCP as u8]), true),
                Some(libc::NFT_META_NFPROTO | libc::NFT_META_OIFNAME) => field = None,
                _ => return Effect::Other,
            },
            "payload" => match (number(&data, PAYLOAD_BASE), number(&data, PAYLOAD_OFFSET), containers.api_port) {
                // The gateway stands for any address in the containers' network.
                (Some(libc::NFT_PAYLOAD_NETWORK_HEADER), Some(SOURCE_OFFSET), _) => {
                    (field, tests_source) = (Some(containers.gateway.octets().to_vec()), true);
                }
                (Some(libc::NFT_PAYLOAD_TRANSPORT_HEADER), Some(PORT_OFFSET), Some(port)) => {
                    (field, tests_port) = (Some(port.to_be_bytes().to_vec()), true);
                }
                _ => return Effect::Other,
            },
            "bitwise" => field.iter_mut().flatten().zip(constant(BITWISE_MASK)).for_each(|(byte, mask)| *byte &= mask),
            "cmp" => {
                is_conditional = true;
                let Some(field) = &field else { continue };
                let equal = field.starts_with(constant(CMP_DATA));
                if number(&data, CMP_OP) != Some(if equal { libc::NFT_CMP_EQ } else { libc::NFT_CMP_NEQ }) {
                    return Effect::Other;
                }
            }
            name @ ("immediate" | "reject") => {
                let verdict = number(&data.nested(IMMEDIATE_DATA).nested(DATA_VERDICT), VERDICT_CODE);
                let passes = matches!(verdict, Some(libc::NF_ACCEPT | libc::NFT_JUMP | libc::NFT_GOTO));
                return match (passes, name == "reject" || verdict == Some(libc::NF_DROP)) {
                    (true, _) if tests_port => Effect::AdmitsApi,
                    (true, _) if tests_source && !tests_protocol => Effect::Admits,
                    (_, true) if !is_conditional => Effect::DeniesAll,
                    _ => Effect::Other,
                };
            }
            _ => return Effect::Other,
        }
    }
    Effect::Other
}

fn number(attributes: &Attributes<'_>, kind: u16) -> Option<i32> {
    attributes.array(kind).map(i32::from_be_bytes)
}

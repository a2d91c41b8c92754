//! `whisp node`.

mod drain;

use std::net::SocketAddr;

use clap::Subcommand;
use serde_json::json;
use url::form_urlencoded::Serializer;
use whisp_admin_api::{
    Done, DrainNode, ListedNode, NodeRole, NodeState, RemovalAccepted, RemoveNode, WhichNode, enumerate,
};

use super::{CliError, Target, client, print};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List all nodes of the cluster
    List(Target),
    /// Check that every Raft group keeps its quorum if a node stops now; exits with 1 if not
    CanStop(One),
    /// Stop a node from taking new work or leading Raft groups until `undrain`; persists across restarts
    Drain(drain::Drain),
    /// Return a drained node to service
    Undrain(One),
    /// Permanently remove a node, running or not; refused if the other nodes would have no quorum
    Remove(Removed),
}

#[derive(Debug, clap::Args)]
pub struct One {
    /// Node name or ID [default: the node that is contacted]
    node: Option<String>,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, clap::Args)]
pub struct Removed {
    /// Node name or ID
    node: String,
    /// Remove it even if a shared setting or a parameter key ends with it
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    target: Target,
}

pub fn run(command: Command) -> Result<(), CliError> {
    match command {
        Command::List(target) => {
            let nodes: Vec<ListedNode> = client::get(&target, "/nodes")?;
            print(&target, &table(&nodes), &nodes)
        }
        Command::CanStop(One { node, target }) => {
            let query = Serializer::new(String::new()).extend_pairs(node.map(|name| ("node", name))).finish();
            let spare: WhichNode = client::get(&target, &format!("/nodes/can-stop?{query}"))?;
            print(&target, &format!("{} can stop safely", spare.node), &spare)
        }
        Command::Drain(command) => command.run(),
        Command::Undrain(one) => one.set_draining(false),
        Command::Remove(Removed { node, force, target }) => {
            let RemovalAccepted { waits_for, ended_settings } =
                client::post(&target, "/nodes/remove", &RemoveNode { node: node.clone(), force })?;
            let mut text = match enumerate(waits_for.iter().cloned()).as_str() {
                "" => format!("removed node {node}; its replicas move to the other nodes"),
                down => format!(
                    "removed node {node}, but its replicas wait to move until you start or replace {down}; \
                     do not stop it or delete its data while `whisp status` lists the removal"
                ),
            };
            if !ended_settings.is_empty() {
                text += "\nthese shared settings have ended with it; to keep one, set it on the other nodes: ";
                text += &ended_settings.join(", ");
            }
            print(&target, &text, &json!({ "removed": node, "waits_for": waits_for, "ended_settings": ended_settings }))
        }
    }
}

impl One {
    fn set_draining(&self, on: bool) -> Result<(), CliError> {
        let _: Done = client::post(&self.target, "/nodes/drain", &DrainNode { node: self.node.clone(), on })?;
        Ok(())
    }
}

fn table(nodes: &[ListedNode]) -> String {
    let header =
        ["ID", "NAME", "STATE", "CLUSTER", "API", "RUNNING", "WAITING", "FREE", "VERSION", "ROLE", "ZONE", "TAGS"];
    let mut rows = vec![header.map(String::from)];
    for ListedNode { info: node, labels, evicted } in nodes {
        let state = match node.state {
            NodeState::Here => "here",
            NodeState::Live => "live",
            NodeState::Draining => "draining",
            NodeState::Silent if *evicted => "evicted",
            NodeState::Silent => "down",
        };
        let dash = |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };
        rows.push([
            node.id.to_string(),
            node.name.clone(),
            state.to_owned(),
            dash(&node.address),
            dash(&reachable(&node.api_addr, &node.address)),
            node.running.to_string(),
            node.queued.to_string(),
            format!("{} MB", node.memory_free_mb),
            dash(&node.version),
            labels.role.as_str().to_owned(),
            dash(labels.zone.as_deref().unwrap_or_default()),
            dash(&Vec::from_iter(labels.tags.iter().cloned()).join(",")),
        ]);
    }
    let mut labels = nodes.iter().map(|node| &node.labels);
    if labels.all(|labels| labels.role == NodeRole::All && labels.zone.is_none() && labels.tags.is_empty()) {
        return super::table::render(rows.into_iter().map(|[unlabelled @ .., _, _, _]| unlabelled), &[5, 6, 7]);
    }
    super::table::render(rows, &[5, 6, 7])
}

/// Replaces a wildcard in `listening` with the host of the node's `advertised` cluster address.
fn reachable(listening: &str, advertised: &str) -> String {
    match (listening.parse::<SocketAddr>(), advertised.rsplit_once(':')) {
        // A listener on 0.0.0.0 does not serve an IPv6 address.
        (Ok(address), Some((host, _)))
            if address.ip().is_unspecified() && (address.is_ipv6() || !host.contains(':')) =>
        {
            format!("{host}:{}", address.port())
        }
        _ => listening.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_api_addresses_that_a_client_can_use() {
        for (api_addr, address, state, shown) in [
            ("0.0.0.0:3233", "10.0.0.2:3234", NodeState::Live, ["live", "10.0.0.2:3233"]),
            ("0.0.0.0:3233", "n1.test:3234", NodeState::Live, ["live", "n1.test:3233"]),
            ("[::]:3233", "[fd00::2]:3234", NodeState::Live, ["live", "[fd00::2]:3233"]),
            ("0.0.0.0:3233", "[fd00::2]:3234", NodeState::Live, ["live", "0.0.0.0:3233"]),
            ("127.0.0.1:3233", "10.0.0.2:3234", NodeState::Live, ["live", "127.0.0.1:3233"]),
            ("0.0.0.0:3233", "", NodeState::Here, ["here", "0.0.0.0:3233"]),
            ("", "10.0.0.2:3234", NodeState::Silent, ["down", "-"]),
        ] {
            let info = whisp_admin_api::NodeInfo {
                id: 1,
                name: "n1".to_owned(),
                address: address.to_owned(),
                state,
                api_addr: api_addr.to_owned(),
                version: String::new(),
                running: 0,
                queued: 0,
                memory_free_mb: 0,
            };
            let text = table(&[ListedNode { info, labels: Default::default(), evicted: false }]);
            let cells: Vec<_> = text.lines().nth(1).unwrap().split_whitespace().collect();
            assert_eq!([cells[2], cells[4]], shown, "{text}");
        }
    }
}

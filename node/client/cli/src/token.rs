//! `whisp token`, and the command line that joins a new node to the cluster.

mod rotate;

use std::net::SocketAddr;

use serde_json::json;
use whisp_admin_api::{NodeInfo, NodeState, Token};
use whisp_plan::shell::quote;

use super::{CliError, Target, client, print};

/// Maximum number of addresses in a join command. One reachable member is enough.
const MAX_SEEDS: usize = 5;

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Arguments {
    #[command(subcommand)]
    verb: Option<Verb>,
    /// Print the shell command that starts a node on another machine and joins it; it contains the token
    #[arg(long)]
    join_command: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// Replace the token on all nodes without downtime, or finish an interrupted rotation
    Rotate(rotate::Arguments),
}

pub fn run(Arguments { verb, join_command, target }: Arguments) -> Result<(), CliError> {
    if let Some(Verb::Rotate(arguments)) = verb {
        return rotate::run(arguments);
    }
    let token: Token = client::get(&target, "/token")?;
    if !join_command {
        return print(&target, &token.token, &token);
    }
    let nodes: Vec<NodeInfo> = client::get(&target, "/nodes")?;
    let command = command(&token.token, &nodes)?;
    if is_on_loopback(&nodes) {
        eprintln!(
            "whisp: the cluster listens on loopback, so this command works only on its machine; for other machines, \
             restart the nodes with --cluster-addr on an address that they can reach"
        );
    }
    print(&target, &command, &json!({ "token": token.token, "join_command": command }))
}

fn seeds(nodes: &[NodeInfo]) -> impl Iterator<Item = &str> {
    let reachable = nodes.iter().filter(|node| node.state != NodeState::Silent && !node.address.is_empty());
    reachable.map(|node| node.address.as_str()).take(MAX_SEEDS)
}

fn is_on_loopback(nodes: &[NodeInfo]) -> bool {
    seeds(nodes).all(|seed| {
        seed.starts_with("localhost:") || seed.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback())
    })
}

fn command(token: &str, nodes: &[NodeInfo]) -> Result<String, CliError> {
    let seeds = seeds(nodes).collect::<Vec<_>>().join(",");
    if seeds.is_empty() {
        return Err(CliError::Refused(
            "this node has no cluster address, so no machine can join it; restart it with --cluster-addr IP:7233 \
             (cluster.addr in its configuration file), where IP is its address on a private network, and try again"
                .to_owned(),
        ));
    }
    if token.contains(char::is_control) {
        let reason = "the token has control characters and does not fit on a command line; copy it from `whisp token`";
        return Err(CliError::Refused(reason.to_owned()));
    }
    let addresses = if is_on_loopback(nodes) {
        // The members already use the default ports, name and data directory of this machine.
        let name = format!("node-{}", nodes.iter().map(|node| node.id).max().unwrap_or(0) + 1);
        format!("--cluster-addr 127.0.0.1:0 --api-addr 127.0.0.1:0 --node-name {name} --data-dir whisp-{name}")
    } else {
        "--cluster-addr auto:7233".to_owned()
    };
    // In the environment, the token is hidden from other users' process lists.
    Ok(format!("WHISP_TOKEN={} whisp start --join {} {addresses}", quote(token), quote(&seeds)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(address: &str, state: NodeState) -> NodeInfo {
        let (name, api_addr, version) = Default::default();
        let address = address.to_owned();
        NodeInfo { id: 1, name, address, state, api_addr, version, running: 0, queued: 0, memory_free_mb: 0 }
    }

    #[test]
    fn the_command_lists_reachable_members_and_quotes_its_words() {
        let nodes = [
            node("a.test:7233", NodeState::Here),
            node("b.test:7233", NodeState::Silent),
            node("[fd00::3]:7233", NodeState::Draining),
        ];
        assert_eq!(
            command("it's $x", &nodes).unwrap(),
            r"WHISP_TOKEN='it'\''s $x' whisp start --join 'a.test:7233,[fd00::3]:7233' --cluster-addr auto:7233"
        );
        assert!(command("two\nlines", &nodes).unwrap_err().to_string().contains("control characters"));
    }
}

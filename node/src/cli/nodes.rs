//! `whisp node`.

mod drain;

use clap::Subcommand;

use super::{CliError, Target, client, print};
use crate::admin::{Done, DrainNode, NodeInfo, NodeState, WhichNode};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List all nodes of the cluster
    List(Target),
    /// Stop a node from taking new work or leading Raft groups until `undrain`; persists across restarts
    Drain(drain::Drain),
    /// Return a drained node to service
    Undrain(One),
    /// Permanently remove a node, running or not; its replicas move to other nodes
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
    #[command(flatten)]
    target: Target,
}

pub fn run(command: Command) -> Result<(), CliError> {
    match command {
        Command::List(target) => {
            let nodes: Vec<NodeInfo> = client::get(&target, "/nodes")?;
            print(&target, &table(&nodes), &nodes)
        }
        Command::Drain(command) => command.run(),
        Command::Undrain(one) => one.set_draining(false),
        Command::Remove(Removed { node, target }) => {
            let _: Done = client::post(&target, "/nodes/remove", &WhichNode { node })?;
            Ok(())
        }
    }
}

impl One {
    fn set_draining(&self, on: bool) -> Result<(), CliError> {
        let _: Done = client::post(&self.target, "/nodes/drain", &DrainNode { node: self.node.clone(), on })?;
        Ok(())
    }
}

fn table(nodes: &[NodeInfo]) -> String {
    let header = ["ID", "NAME", "STATE", "CLUSTER", "API", "RUNNING", "WAITING", "FREE", "VERSION"];
    let mut rows = vec![header.map(String::from)];
    for node in nodes {
        let state = match node.state {
            NodeState::Here => "here",
            NodeState::Live => "live",
            NodeState::Draining => "draining",
            NodeState::Silent => "silent",
        };
        let dash = |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };
        rows.push([
            node.id.to_string(),
            node.name.clone(),
            state.to_owned(),
            dash(&node.address),
            dash(&node.api_addr),
            node.running.to_string(),
            node.queued.to_string(),
            format!("{} MB", node.memory_free_mb),
            dash(&node.version),
        ]);
    }
    super::table::render(rows, &[5, 6, 7])
}

//! A cluster with zones and compute nodes, each node on its own host and disk. Nodes are identified by their index.

use std::{
    ops::Range,
    path::PathBuf,
    process::{Command, Output},
    sync::Arc,
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;

use super::{DEADLINE, Plan};
use crate::{
    chaos::{DISK, FREE, items},
    cluster::Cluster,
    machine::Disk,
    network::Network,
    node::Options,
    slow_disks::SlowDisks,
};

pub(super) const ZONES: [&str; 3] = ["a", "b", "c"];

pub(super) struct Testbed {
    pub cluster: Cluster,
    pub network: Arc<Network>,
    pub slow_disks: SlowDisks,
    /// The IDs of the nodes that store data, which come before the compute nodes.
    storage_ids: Vec<Value>,
    gates: TempDir,
}

/// A Raft group, as its most advanced replica reports it.
#[derive(Debug, Clone, Default)]
pub(super) struct Group {
    pub name: String,
    pub leader: Option<usize>,
    /// The node to which the leadership of a shard returns in a healthy cluster.
    pub preferred: Option<usize>,
    pub voters: Vec<usize>,
    pub term: u64,
    pub applied: u64,
}

pub(super) fn name(node: usize) -> String {
    format!("n{}", node + 1)
}

pub(super) fn names(nodes: &[usize]) -> String {
    nodes.iter().copied().map(name).collect::<Vec<_>>().join("+")
}

fn zone_of(node: usize) -> &'static str {
    ZONES[node % ZONES.len()]
}

impl Testbed {
    pub fn start(plan: &Plan) -> Self {
        let zones: Vec<&str> = (0..plan.voters + plan.voters / 2).map(zone_of).collect();
        let network = Arc::new(Network::with_seed(zones.len(), plan.seed));
        let slow_disks = SlowDisks::build();
        let config = format!("{FREE}http.shutdown_delay = \"0s\"\n{}", plan.like.config);
        // No job should wait for memory, even if a single node is left to run them all.
        let like = slow_disks.preload(Options { config, memory: "16GB", ..plan.like.clone() });
        let cluster = Cluster::start_in_zones(&network, plan.program.clone(), plan.voters, like, DISK, &zones);
        let storage_ids = cluster.nodes[..plan.voters].iter().map(|node| node.status()["node"].take()).collect();
        let gates = tempfile::tempdir().expect("a temporary folder");
        Self { cluster, network, slow_disks, storage_ids, gates }
    }

    pub fn nodes(&self) -> Range<usize> {
        0..self.cluster.nodes.len()
    }

    pub fn nodes_except(&self, excluded: &[usize]) -> Vec<usize> {
        self.nodes().filter(|node| !excluded.contains(node)).collect()
    }

    pub fn nodes_in(&self, zone: &str) -> Vec<usize> {
        self.nodes().filter(|node| zone_of(*node) == zone).collect()
    }

    pub fn stores_data(&self, node: usize) -> bool {
        node < self.storage_ids.len()
    }

    pub fn disk(&mut self, node: usize) -> &Disk {
        self.cluster.with_disks().nth(node).expect("the node exists").1
    }

    /// The path of a file that does not exist yet. Once created, it lasts for the run, because a call may start late.
    pub fn new_gate(&self) -> PathBuf {
        self.gates.path().join(rand::random::<u64>().to_string())
    }

    /// Runs `whisp ARGUMENTS` on `node`. A command that hangs ends with the exit code 124.
    fn run(&self, node: usize, arguments: &[&str]) -> Result<Output> {
        let node = &self.cluster.nodes[node];
        let mut command = Command::new("timeout");
        command.arg("--foreground").arg(DEADLINE.as_secs().to_string());
        command.arg(node.program()).args(arguments).arg("--data-dir").arg(node.data_dir());
        Ok(command.output()?)
    }

    /// The output of a command that must succeed.
    pub fn command(&self, node: usize, arguments: &[&str]) -> Result<Vec<u8>> {
        let Output { status, stdout, stderr } = self.run(node, arguments)?;
        let stderr = String::from_utf8_lossy(&stderr);
        ensure!(status.success(), "`{}` on {}: {status}: {}", arguments.join(" "), name(node), stderr.trim());
        Ok(stdout)
    }

    pub fn status(&self, node: usize) -> Result<Value> {
        serde_json::from_slice(&self.command(node, &["status", "--json"])?).context("the status is not JSON")
    }

    pub fn statuses(&self, nodes: &[usize]) -> Result<Vec<Value>> {
        nodes.iter().map(|node| self.status(*node)).collect()
    }

    /// The names of the nodes that `console` does not list as live.
    pub fn silent_nodes(&self, console: usize) -> Result<Vec<String>> {
        let list: Vec<Value> = serde_json::from_slice(&self.command(console, &["node", "list", "--json"])?)?;
        let is_live = |name: &String| {
            list.iter().any(|node| node["name"] == *name && (node["state"] == "live" || node["state"] == "here"))
        };
        Ok(self.nodes().map(name).filter(|name| !is_live(name)).collect())
    }

    /// Asks `console` whether `node` can stop.
    pub fn can_stop(&self, console: usize, node: usize) -> Result<bool> {
        match self.command(console, &["node", "can-stop", &name(node)]) {
            Ok(_) => Ok(true),
            Err(refusal) if refusal.to_string().contains("cannot stop safely") => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The groups that have a replica in `statuses`. `meta` comes first.
    pub fn groups(&self, statuses: &[Value]) -> Vec<Group> {
        let index = |id: &Value| self.storage_ids.iter().position(|known| known == id);
        let replicas = statuses.iter().flat_map(|status| items(&status["groups"]).iter().map(move |it| (status, it)));
        let mut groups = Vec::from_iter(replicas.map(|(status, replica)| Group {
            name: replica["group"].as_str().expect("a group has a name").to_owned(),
            leader: index(&replica["leader"]),
            preferred: replica["group"].as_str().and_then(|group| index(&status["preferred_leaders"][group])),
            voters: items(&replica["voters"]).iter().filter_map(index).collect(),
            term: replica["term"].as_u64().expect("a group has a term"),
            applied: replica["applied"].as_u64().expect("a group has an applied index"),
        }));
        groups.sort_by(|one, other| one.name.cmp(&other.name).then(other.applied.cmp(&one.applied)));
        groups.dedup_by(|later, first| later.name == first.name);
        groups
    }
}

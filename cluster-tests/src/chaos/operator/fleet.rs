//! The servers of one cluster, and the procedures that return it to its full size.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use protocol::level::FeatureLevel;

use super::{
    DEADLINE, Plan, items,
    server::{Role, Server},
};
use crate::cluster::TOKEN;

/// Most polls start a process for each node.
const POLL_INTERVAL: Duration = Duration::from_millis(400);
/// The exit code of a node that was removed.
const REMOVED: i32 = 4;

pub(super) struct Fleet {
    /// One more than `size`, so that a node can join before another leaves.
    pub servers: Vec<Server>,
    /// The server for clones, which no client or node knows.
    pub outsider: Server,
    /// The number of members between two rounds.
    pub size: usize,
    pub shards: u16,
    pub token: String,
    /// The variables with which a new node joins.
    pub seeds: Vec<(&'static str, String)>,
    /// The IDs of the members that the current round has killed or deprived of their data.
    pub lost: BTreeSet<u64>,
}

impl Fleet {
    pub fn new(plan: &Plan) -> Self {
        // Without a reserve, a disk is quick to copy.
        let config = format!("min_free_disk = \"0MB\"\nraft.profile = \"{}\"\n", plan.profile);
        let server = |name| Server::new(&plan.program, name, &config);
        let servers: Vec<Server> = (1..=plan.nodes + 1).map(|number| server(format!("n{number}"))).collect();
        let addresses: Vec<String> = servers.iter().map(|server| server.cluster_address.to_string()).collect();
        Self {
            servers,
            outsider: server("clone".to_owned()),
            size: plan.nodes,
            shards: 0,
            token: TOKEN.to_owned(),
            seeds: vec![("WHISP_JOIN", addresses.join(",")), ("WHISP_BOOTSTRAP_EXPECT", plan.nodes.to_string())],
            lost: BTreeSet::new(),
        }
    }

    /// Starts a single node on data of the previous release.
    pub fn found(&mut self, plan: &Plan) -> Result<()> {
        self.servers[0].configure(TOKEN, &[]);
        match &plan.previous {
            Some(previous) => {
                let founder = &mut self.servers[0].node;
                founder.set_program(previous.clone());
                founder.start_again();
                founder.stop();
                founder.set_program(plan.program.clone());
            }
            None => self.restore_fixture()?,
        }
        self.servers[0].launch(Role::Joining);
        self.await_joins()?;
        self.shards = u16::try_from(items(&self.servers[0].status()?["groups"]).len() - 1)?;
        Ok(())
    }

    fn restore_fixture(&self) -> Result<()> {
        let fixture = format!("{}/fixtures/level-{}.zip", env!("CARGO_MANIFEST_DIR"), FeatureLevel::NEWEST.0 - 1);
        let folder = tempfile::tempdir()?;
        zip::ZipArchive::new(File::open(&fixture).context(fixture)?)?.extract(folder.path())?;
        self.servers[0].command(&["cluster", "restore", &folder.path().join("backup").to_string_lossy()])?;
        // The fixture's unfinished work runs until this file exists, and would hold up every drain.
        for server in &self.servers {
            fs::write(server.node.data_dir().with_file_name("gate"), "")?;
        }
        Ok(())
    }

    /// The indexes of the servers that have `role`.
    pub fn with_role(&self, role: Role) -> Vec<usize> {
        (0..self.servers.len()).filter(|index| self.servers[*index].role == role).collect()
    }

    pub fn members(&self) -> impl Iterator<Item = &Server> {
        self.servers.iter().filter(|server| server.role == Role::Member)
    }

    pub fn any_member(&self) -> Result<&Server> {
        self.members().next().context("no member runs")
    }

    /// Repeats `attempt` until it succeeds. Fails after [`DEADLINE`], and as soon as a member has exited.
    pub fn wait<T>(&mut self, what: &str, mut attempt: impl FnMut(&mut Self) -> Result<T>) -> Result<T> {
        let deadline = Instant::now() + DEADLINE;
        loop {
            self.check_exits()?;
            match attempt(self) {
                Ok(value) => return Ok(value),
                Err(error) if Instant::now() > deadline => bail!("waited {DEADLINE:?} for {what}: {error:#}"),
                Err(_) => sleep(POLL_INTERVAL),
            }
        }
    }

    fn check_exits(&mut self) -> Result<()> {
        for server in self.servers.iter_mut().chain([&mut self.outsider]) {
            server.poll_exit();
            if let (Role::Member, Some(status)) = (server.role, server.exit) {
                bail!("{} ended with {status}: {}", server.name, server.log().lines().last().unwrap_or_default());
            }
        }
        Ok(())
    }

    pub fn kill(&mut self, index: usize) {
        self.lost.insert(self.servers[index].id);
        self.servers[index].kill(Role::Down);
    }

    pub fn restart_killed(&mut self) -> Result<()> {
        let killed = self.with_role(Role::Down);
        for index in &killed {
            self.servers[*index].launch(Role::Member);
        }
        for index in killed {
            self.wait("a killed node to return", |fleet| fleet.servers[index].become_member())?;
        }
        Ok(())
    }

    /// Starts a new node on a spare server.
    pub fn add_node(&mut self) -> Result<()> {
        let spare = self.with_role(Role::Spare).pop().context("no server is spare")?;
        self.start_empty(spare)
    }

    /// Replaces whatever is on a server with a new node.
    pub fn start_empty(&mut self, index: usize) -> Result<()> {
        let server = &mut self.servers[index];
        server.kill(Role::Spare);
        server.empty_disk()?;
        server.configure(&self.token, &self.seeds);
        server.launch(Role::Joining);
        Ok(())
    }

    pub fn await_joins(&mut self) -> Result<()> {
        for index in self.with_role(Role::Joining) {
            self.wait("a new node to join", |fleet| {
                let server = &mut fleet.servers[index];
                server.become_member().map_err(|error| {
                    // A rotation may have overtaken the node.
                    if server.token != fleet.token {
                        server.kill(Role::Joining);
                        server.configure(&fleet.token, &fleet.seeds);
                        server.launch(Role::Joining);
                    }
                    anyhow!("{error}: {}", server.log().lines().last().unwrap_or_default())
                })
            })?;
        }
        Ok(())
    }

    /// Repeats `whisp node remove` until the node is no longer listed. The command may refuse while replicas move.
    pub fn unregister(&mut self, id: u64) -> Result<()> {
        self.wait("a node's removal", |fleet| {
            let console = fleet.any_member()?;
            if console.node_list()?.iter().any(|node| node["id"] == id) {
                console.command(&["node", "remove", &id.to_string()])?;
            }
            Ok(())
        })
    }

    /// Removes a running node, and waits until it has left.
    pub fn retire(&mut self, index: usize) -> Result<()> {
        self.servers[index].role = Role::Exempt;
        self.unregister(self.servers[index].id)?;
        let status = self.wait("a removed node to exit", |fleet| fleet.servers[index].exit.context("it still runs"))?;
        ensure!(status.code() == Some(REMOVED), "the removed node ended with {status}");
        self.servers[index].role = Role::Spare;
        Ok(())
    }

    /// Adds nodes until the cluster has its size, and waits until it has settled.
    pub fn refill(&mut self) -> Result<()> {
        for _ in self.members().count()..self.size {
            self.add_node()?;
        }
        self.await_joins()?;
        self.settle()?;
        self.lost.clear();
        Ok(())
    }

    /// Waits until every group has all its voters among the members, and no member reports a problem.
    pub fn settle(&mut self) -> Result<()> {
        self.wait("the cluster to settle", |fleet| fleet.check_settled())
    }

    fn check_settled(&self) -> Result<()> {
        let members = self.members().count();
        let meta_voters = if members < 5 { 3 } else { 5 };
        let mut replicas = 0;
        for server in self.members() {
            ensure!(server.is_ready(), "{} is not ready", server.name);
            let status = server.status()?;
            // A busy machine can look like a lossy network.
            let is_well = items(&status["problems"]).iter().all(|problem| problem["kind"] == "packet_loss");
            ensure!(is_well, "{} reports {}", server.name, status["problems"]);
            for group in items(&status["groups"]) {
                let voters = items(&group["voters"]);
                let wanted = if group["group"] == "meta" { meta_voters } else { 3 };
                let are_members = voters.iter().all(|voter| self.members().any(|member| *voter == member.id));
                ensure!(voters.len() == wanted && are_members, "{} has {group}", server.name);
                replicas += 1;
            }
        }
        ensure!(replicas == members + 3 * usize::from(self.shards), "the members have {replicas} replicas");
        self.check_node_list()
    }

    fn check_node_list(&self) -> Result<()> {
        let list = self.any_member()?.node_list()?;
        let is_listed = |server: &Server| {
            let (api, peer) = (server.node.address().to_string(), server.cluster_address.to_string());
            list.iter().any(|node| node["id"] == server.id && node["api_addr"] == api && node["address"] == peer)
        };
        ensure!(list.len() == self.members().count() && self.members().all(is_listed), "the node list is {list:?}");
        Ok(())
    }
}

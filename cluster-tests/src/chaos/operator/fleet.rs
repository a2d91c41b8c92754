//! The servers of one cluster, and the procedures that return it to its full size.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    process::ExitStatus,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use protocol::level::FeatureLevel;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{
    DEADLINE, Plan, items,
    ledger::send,
    server::{NodeRole, Role, Server, Settings},
};
use crate::{client::Api, cluster::TOKEN, layout::Layout};

pub(super) const ZONES: [&str; 3] = ["a", "b", "c"];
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
        let Some(previous) = &plan.previous else { return self.found_on_fixture() };
        let founder = &mut self.servers[0].node;
        founder.set_program(previous.clone());
        founder.start_again();
        founder.stop();
        founder.set_program(plan.program.clone());
        self.start_founder()
    }

    /// Starts a single new node in a zone, so that later nodes get zones too.
    pub fn found_in_zone(&mut self) -> Result<()> {
        self.servers[0].settings.zone = Some(ZONES[0]);
        self.servers[0].configure(TOKEN, &[]);
        self.start_founder()
    }

    fn start_founder(&mut self) -> Result<()> {
        self.servers[0].launch(Role::Joining);
        self.await_joins()?;
        self.shards = u16::try_from(items(&self.servers[0].status()?["groups"]).len() - 1)?;
        Ok(())
    }

    fn found_on_fixture(&mut self) -> Result<()> {
        let fixture = format!("{}/fixtures/level-{}.zip", env!("CARGO_MANIFEST_DIR"), FeatureLevel::NEWEST.0 - 1);
        let folder = tempfile::tempdir()?;
        zip::ZipArchive::new(File::open(&fixture).context(fixture)?)?.extract(folder.path())?;
        self.servers[0].command(&["cluster", "restore", &folder.path().join("backup").to_string_lossy()])?;
        self.start_founder()?;

        // The fixture's queued calls need a tag that no node has, so the status would report them throughout.
        let expected: Value = serde_json::from_slice(&fs::read(folder.path().join("expected.json"))?)?;
        let api = Api::new(self.servers[0].node.address(), expected["key"].as_str().context("the fixture has no key")?);
        for id in items(&expected["queued"]).iter().filter_map(Value::as_str) {
            send(&api, "POST", &format!("/activations/{id}/cancel"), &json!({}))?;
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

    /// Kills all members in `zone` at once.
    pub fn kill_zone(&mut self, zone: &str) {
        let mut doomed = self.with_role(Role::Member);
        doomed.retain(|index| self.servers[*index].settings.zone == Some(zone));
        for index in &doomed {
            self.servers[*index].node.signal(Signal::KILL);
        }
        for index in doomed {
            self.kill(index);
        }
    }

    /// Sends SIGTERM to a node, which must exit with 0.
    pub fn stop(&mut self, index: usize) -> Result<()> {
        self.servers[index].role = Role::Exempt;
        self.servers[index].node.signal(Signal::TERM);
        let status = self.await_exit(index)?;
        ensure!(status.success(), "{} ended with {status} after SIGTERM", self.servers[index].name);
        Ok(())
    }

    pub fn await_exit(&mut self, index: usize) -> Result<ExitStatus> {
        let what = format!("{} to exit", self.servers[index].name);
        self.wait(&what, |fleet| fleet.servers[index].exit.context("it still runs"))
    }

    /// Restarts a member with other settings.
    pub fn reconfigure(&mut self, index: usize, change: impl FnOnce(&mut Settings)) -> Result<()> {
        self.stop(index)?;
        change(&mut self.servers[index].settings);
        self.servers[index].launch(Role::Member);
        self.await_return(index)
    }

    /// Waits until a restarted node is ready. It must have kept its ID.
    pub fn await_return(&mut self, index: usize) -> Result<()> {
        let id = self.servers[index].id;
        self.wait("a node to return", |fleet| fleet.servers[index].become_member())?;
        ensure!(self.servers[index].id == id, "node {id} has returned as node {}", self.servers[index].id);
        Ok(())
    }

    pub fn restart_killed(&mut self) -> Result<()> {
        let killed = self.with_role(Role::Down);
        for index in &killed {
            self.servers[*index].launch(Role::Member);
        }
        for index in killed {
            self.await_return(index)?;
        }
        Ok(())
    }

    /// Starts a new node on a spare server.
    pub fn add_node(&mut self) -> Result<()> {
        self.start_empty(self.spare()?)
    }

    pub fn spare(&self) -> Result<usize> {
        self.with_role(Role::Spare).pop().context("no server is spare")
    }

    /// Replaces whatever is on a server with a new node.
    pub fn start_empty(&mut self, index: usize) -> Result<()> {
        self.start_empty_as(index, NodeRole::All)
    }

    pub fn start_empty_as(&mut self, index: usize, node_role: NodeRole) -> Result<()> {
        self.servers[index].kill(Role::Spare);
        let zone = self.smallest_zone();
        let server = &mut self.servers[index];
        server.settings = Settings { node_role, zone, ..Settings::default() };
        server.empty_disk()?;
        server.configure(&self.token, &self.seeds);
        server.launch(Role::Joining);
        Ok(())
    }

    /// `None` while the cluster has no zones.
    fn smallest_zone(&self) -> Option<&'static str> {
        let in_use = self.servers.iter().filter(|server| server.role != Role::Spare);
        let zones: Vec<&str> = in_use.filter_map(|server| server.settings.zone).collect();
        let smallest = ZONES.into_iter().min_by_key(|zone| zones.iter().filter(|other| *other == zone).count());
        smallest.filter(|_| !zones.is_empty())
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
        let status = self.await_exit(index)?;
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

    /// Waits until every group has all its voters where roles and zones want them, and no member reports a problem.
    pub fn settle(&mut self) -> Result<()> {
        self.wait("the cluster to settle", |fleet| fleet.check_settled())
    }

    fn check_settled(&self) -> Result<()> {
        let members = self.members().count();
        let list = self.any_member()?.node_list()?;
        self.check_node_list(&list)?;
        let layout = Layout::new(self.members().map(|server| server.id), &list);
        // A busy machine can look like a lossy network, and a removal can empty a zone.
        let is_excused = |kind: &Value| kind == "packet_loss" || (kind == "zones" && !layout.tolerates_zone_loss());
        let mut replicas = 0;
        for server in self.members() {
            ensure!(server.is_ready(), "{} is not ready", server.name);
            let status = server.status()?;
            let is_well = items(&status["problems"]).iter().all(|problem| is_excused(&problem["kind"]));
            ensure!(is_well, "{} reports {}", server.name, status["problems"]);
            if layout.tolerates_zone_loss() {
                let tolerated = &status["tolerated_zones"];
                ensure!(*tolerated == json!(ZONES), "{} tolerates the loss of the zones {tolerated}", server.name);
            }
            for group in items(&status["groups"]) {
                ensure!(layout.is_complete(group), "{} has {group}", server.name);
                replicas += 1;
            }
        }
        ensure!(replicas == members + 3 * usize::from(self.shards), "the members have {replicas} replicas");
        Ok(())
    }

    /// Requires that the last node of a server is not in `whisp node list`.
    pub fn check_unlisted(&self, index: usize) -> Result<()> {
        let (server, list) = (&self.servers[index], self.any_member()?.node_list()?);
        ensure!(list.iter().all(|node| node["id"] != server.id), "{} is still listed: {list:?}", server.name);
        Ok(())
    }

    fn check_node_list(&self, list: &[Value]) -> Result<()> {
        let is_listed = |server: &Server| {
            let (api, peer) = (server.node.address().to_string(), server.cluster_address.to_string());
            let Some(node) = list.iter().find(|node| node["id"] == server.id) else { return false };
            let has_role = node["role"].as_str().unwrap_or("all") == server.settings.node_role.as_str();
            let has_zone = node["zone"].as_str() == server.settings.zone;
            node["api_addr"] == api && node["address"] == peer && has_role && has_zone
        };
        ensure!(list.len() == self.members().count() && self.members().all(is_listed), "the node list is {list:?}");
        Ok(())
    }
}

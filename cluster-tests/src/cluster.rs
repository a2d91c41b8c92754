//! Several nodes, each a process of its own, on loopback or on hosts of their own.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use protocol::{EntityName, ShardId};
use serde_json::Value;

use crate::{
    layout::Layout,
    machine::Disk,
    network::{Host, Network},
    node::{self, Options, TestNode, free_address},
    wait,
};

/// What all nodes of a test's cluster have in common.
pub const TOKEN: &str = "a token of the tests";
/// As both configurations say.
const SHARDS: usize = 4;
/// Elections that a busy machine does not bring about.
pub const RELAXED: &str = r#"
[raft]
shards = 4
meta = { heartbeat = "250ms", election_min = "1s", election_max = "2s" }
shard = { heartbeat = "250ms", election_min = "1s", election_max = "2s" }
"#;

/// No timers are set: a new cluster has the default ones, and other nodes have their cluster's.
pub const USUAL: &str = "[raft]\nshards = 4\n";
/// Too short for a debug build beside other tests.
pub const FAST: &str = "[raft]\nshards = 4\nprofile = \"fast\"\n";
/// Three times as slow as [`FAST`]: a debug build beside other tests notices a failed leader soon, but tolerates one that
/// waits for a processor.
pub const UNHURRIED: &str = r#"
[raft]
shards = 4
meta = { heartbeat = "120ms", election_min = "300ms", election_max = "600ms" }
shard = { heartbeat = "120ms", election_min = "300ms", election_max = "600ms" }
"#;
const CLUSTER_PORT: u16 = 7233;

/// Nodes that know each other. They end with it.
pub struct Cluster {
    pub nodes: Vec<TestNode>,
    /// The number of shards. A test that restores a backup with another number sets it.
    pub shards: usize,
    program: PathBuf,
    like: Options,
    places: Vec<Place>,
}

/// Where a node listens to others, and has its data.
struct Place {
    address: SocketAddr,
    host: Option<Host>,
    disk: Option<Disk>,
    /// Flags that only the node in this place has.
    arguments: Vec<String>,
}

impl Place {
    fn on_loopback() -> Self {
        Self { address: free_address(), host: None, disk: None, arguments: Vec::new() }
    }

    fn on(host: &Host) -> Self {
        Self {
            address: (host.address, CLUSTER_PORT).into(),
            host: Some(host.clone()),
            disk: None,
            arguments: Vec::new(),
        }
    }

    fn with_disk(host: &Host, disk: Disk, arguments: &[&str]) -> Self {
        let arguments = arguments.iter().copied().map(str::to_owned).collect();
        Self { disk: Some(disk), arguments, ..Self::on(host) }
    }
}

impl Cluster {
    /// Starts `size` new nodes at once on loopback, which found a cluster together, and waits until they have
    /// [settled](Self::settle). The user `tester` acts on all.
    ///
    /// # Panics
    /// If that does not come about.
    pub fn start(program: PathBuf, size: usize) -> Self {
        Self::start_like(program, size, with_config(RELAXED))
    }

    /// The same with nodes that are `like` this in all but name and addresses.
    ///
    /// # Panics
    /// If that does not come about.
    pub fn start_like(program: PathBuf, size: usize, like: Options) -> Self {
        Self::found(program, like, (0..size).map(|_| Place::on_loopback()).collect())
    }

    /// The same with a node on each of the first `size` hosts of `network`.
    ///
    /// # Panics
    /// If that does not come about.
    pub fn start_on(network: &Network, program: PathBuf, size: usize, like: Options) -> Self {
        Self::found(program, like, network.hosts().iter().take(size).map(Place::on).collect())
    }

    /// The same, each with a disk of its own of so many megabytes.
    ///
    /// # Panics
    /// If that does not come about.
    pub fn start_on_disks(network: &Network, program: PathBuf, size: usize, like: Options, megabytes: u32) -> Self {
        let hosts = network.hosts().iter().take(size);
        let places = hosts.map(|host| Place::with_disk(host, Disk::new(megabytes), &[]));
        Self::found(program, like, places.collect())
    }

    /// The same with disks in memory, and one node for each entry of `zones`. All but the first `size` are compute nodes.
    pub(crate) fn start_in_zones(
        network: &Network,
        program: PathBuf,
        size: usize,
        like: Options,
        megabytes: u32,
        zones: &[&str],
    ) -> Self {
        let place = |index: usize, role| {
            Place::with_disk(
                &network.hosts()[index],
                Disk::in_memory(megabytes),
                &["--zone", zones[index], "--node-role", role],
            )
        };
        let mut cluster = Self::found(program, like, (0..size).map(|index| place(index, "all")).collect());
        for index in size..zones.len() {
            cluster.launch(place(index, "compute")).wait_ready();
        }
        cluster.settle();
        cluster
    }

    fn found(program: PathBuf, like: Options, places: Vec<Place>) -> Self {
        let size = places.len();
        let starting: Vec<_> = (0..size)
            .map(|number| {
                let (program, options) = (program.clone(), options(&like, number, &places, size));
                thread::spawn(move || TestNode::start_without_user(program, options))
            })
            .collect();
        let nodes = starting.into_iter().map(|node| node.join().expect("the node starts")).collect();
        let mut cluster = Self { nodes, shards: SHARDS, program, like, places };
        let key = cluster.nodes[0].create_user("tester");
        cluster.nodes.iter_mut().for_each(|node| node.use_key(&key));
        cluster.settle();
        cluster
    }

    /// Starts the first node of a cluster on loopback, whose data directory `fill` makes: it is given an empty one. Tests act with
    /// `key`.
    ///
    /// # Panics
    /// If it does not start.
    pub fn begin_with(program: PathBuf, key: &str, fill: impl FnOnce(&Path)) -> Self {
        Self::begin_like(program, with_config(RELAXED), key, fill)
    }

    /// The same with nodes that are `like` this in all but name and addresses.
    ///
    /// # Panics
    /// If it does not start.
    pub fn begin_like(program: PathBuf, like: Options, key: &str, fill: impl FnOnce(&Path)) -> Self {
        Self::begin_at(Place::on_loopback(), program, like, key, fill)
    }

    /// The same on `host`.
    pub fn begin_on(host: &Host, program: PathBuf, like: Options, key: &str, fill: impl FnOnce(&Path)) -> Self {
        Self::begin_at(Place::on(host), program, like, key, fill)
    }

    fn begin_at(place: Place, program: PathBuf, like: Options, key: &str, fill: impl FnOnce(&Path)) -> Self {
        let places = vec![place];
        let mut node = TestNode::start_on(program.clone(), options(&like, 0, &places, 1), fill);
        node.use_key(key);
        Self { nodes: vec![node], shards: SHARDS, program, like, places }
    }

    /// Nodes on loopback that know each other's addresses, and that the test fills and starts. Tests act with `key`.
    pub fn stopped(program: PathBuf, size: usize, like: Options, key: &str) -> Self {
        let places: Vec<Place> = (0..size).map(|_| Place::on_loopback()).collect();
        let new = |number| TestNode::new(program.clone(), options(&like, number, &places, 0));
        let mut nodes: Vec<TestNode> = (0..size).map(new).collect();
        nodes.iter_mut().for_each(|node| node.use_key(key));
        Self { nodes, shards: SHARDS, program, like, places }
    }

    /// Starts one more node on loopback, which joins through the others.
    ///
    /// # Panics
    /// If it does not start.
    pub fn join(&mut self) {
        self.launch(Place::on_loopback()).wait_ready();
    }

    /// Starts one more node on loopback with another binary, and does not wait for it. Later nodes use that binary too.
    ///
    /// # Panics
    /// If it cannot be started.
    pub fn launch_program(&mut self, program: PathBuf) -> &mut TestNode {
        self.program = program;
        self.launch(Place::on_loopback())
    }

    /// Starts one more node on `host`, which joins through the others, and does not wait for it.
    ///
    /// # Panics
    /// If it cannot be started.
    pub fn launch_on(&mut self, host: &Host) -> &mut TestNode {
        self.launch(Place::on(host))
    }

    /// Adds a node on loopback that joins through the others once the test starts it.
    pub fn add_stopped(&mut self) -> &mut TestNode {
        self.add(Place::on_loopback())
    }

    /// The same on `host`.
    pub fn add_stopped_on(&mut self, host: &Host) -> &mut TestNode {
        self.add(Place::on(host))
    }

    fn launch(&mut self, place: Place) -> &mut TestNode {
        let node = self.add(place);
        node.launch();
        node
    }

    fn add(&mut self, place: Place) -> &mut TestNode {
        self.places.push(place);
        let options = options(&self.like, self.nodes.len(), &self.places, 0);
        let mut node = TestNode::new(self.program.clone(), options);
        node.use_key(self.nodes[0].key());
        self.nodes.push(node);
        self.nodes.last_mut().expect("one was just added")
    }

    /// All nodes, each with the disk of its own.
    ///
    /// # Panics
    /// If one has none.
    pub fn with_disks(&mut self) -> impl Iterator<Item = (&mut TestNode, &Disk)> {
        let disks = self.places.iter().map(|place| place.disk.as_ref().expect("the node has a disk of its own"));
        self.nodes.iter_mut().zip(disks)
    }

    /// The place in `nodes` of the one that leads `group`, if it is known. All must run.
    pub fn leader_of(&self, group: &str) -> Option<usize> {
        let statuses: Vec<Value> = self.nodes.iter().map(TestNode::status).collect();
        let groups = statuses.iter().filter_map(|status| status["groups"].as_array()).flatten();
        let leader = groups.filter(|one| one["group"] == group).find_map(|one| one["leader"].as_u64())?;
        statuses.iter().position(|status| status["node"] == leader)
    }

    /// Drains `nodes[index]`, and waits until other nodes lead all groups. The command alone returns before the elections.
    ///
    /// # Panics
    /// If that takes more than a minute.
    pub fn drain(&self, index: usize) {
        self.nodes[index].command(&["node", "drain"]);
        let drained = self.nodes[index].status()["node"].take();
        wait::eventually(Duration::from_secs(60), "leadership to leave the drained node", || {
            let statuses: Vec<Value> = self.nodes.iter().map(TestNode::status).collect();
            let mut groups = statuses.iter().filter_map(|status| status["groups"].as_array()).flatten();
            let unsettled = groups.find(|group| group["leader"].is_null() || group["leader"] == drained);
            unsettled.map_or(Ok(()), |group| Err(group.to_string()))
        });
    }

    /// The group that holds the activations of a namespace.
    ///
    /// # Panics
    /// If there can be no such namespace.
    pub fn shard_of(&self, namespace: &str) -> String {
        let namespace = EntityName::new(namespace).expect("a name");
        format!("shard {}", ShardId::of(&namespace, self.shards as u16))
    }

    /// Waits until the nodes that run share all there is: an odd number of them votes in `meta`, five at most, three (or all, if
    /// they are fewer) in every shard, and all groups have a leader. Who does not run votes nowhere then.
    /// Compute nodes do not count, and none of three or more zones has a majority in any group.
    /// Each shard is led by its preferred node, so no leader changes afterwards unless the test causes it.
    ///
    /// # Panics
    /// If that takes more than a minute.
    pub fn settle(&self) {
        let nodes: Vec<&TestNode> = self.nodes.iter().filter(|node| node.runs()).collect();
        wait::eventually(Duration::from_secs(60), "all groups to have their voters and preferred leaders", || {
            let statuses: Vec<Value> = nodes.iter().map(|node| node.status()).collect();
            let groups: Vec<&Value> =
                statuses.iter().filter_map(|status| status["groups"].as_array()).flatten().collect();
            let output = nodes[0].try_command(&["node", "list", "--json"]);
            let list: Vec<Value> = serde_json::from_slice(&output.stdout).map_err(|_| format!("{output:?}"))?;
            let layout = Layout::new(statuses.iter().filter_map(|status| status["node"].as_u64()), &list);
            let ready = |group: &&Value| layout.is_complete(group) && !group["leader"].is_null();
            let all = groups.len() == nodes.len() + self.shards * layout.shard_replicas();
            if all && groups.iter().all(ready) && has_preferred_leaders(&statuses) {
                return Ok(());
            }
            Err(format!("{groups:?}, preferred: {}", statuses[0]["preferred_leaders"]))
        });
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // After a failure, each node first prints the end of its log, which should not be about the shutdown.
        if !thread::panicking() {
            node::stop_immediately(&mut self.nodes);
        }
    }
}

/// `meta` has no preferred leader, earlier releases report none, and a drained or full node takes no leadership.
fn has_preferred_leaders(statuses: &[Value]) -> bool {
    let may_lead = |status: &&Value| status["containers"]["draining"] != true && status["disk"]["is_short"] != true;
    let candidates: Vec<&Value> = statuses.iter().filter(may_lead).map(|status| &status["node"]).collect();
    statuses.iter().all(|status| {
        let mut groups = status["groups"].as_array().into_iter().flatten();
        groups.all(|group| {
            let name = group["group"].as_str().expect("a group has a name");
            let preferred = &status["preferred_leaders"][name];
            *preferred == group["leader"] || !candidates.contains(&preferred)
        })
    })
}

/// Nodes without containers, with a configuration such as [`RELAXED`] or [`USUAL`].
pub fn with_config(config: &str) -> Options {
    Options { backend: "simulated", config: config.to_owned(), ..Options::default() }
}

fn options(like: &Options, number: usize, places: &[Place], expect: usize) -> Options {
    if places.len() > 1 {
        whisp_testkit::assert_in_module(&["cluster", "chaos", "slow"]);
    }
    let others = places.iter().map(|place| place.address.to_string()).collect::<Vec<_>>().join(",");
    let here = &places[number];
    let arguments = ["--cluster-addr", &here.address.to_string(), "--join", &others, "--token", TOKEN];
    let mut arguments = arguments.map(str::to_owned).to_vec();
    arguments.extend(["--bootstrap-expect".to_owned(), expect.to_string()]);
    arguments.extend_from_slice(&here.arguments);
    let disk = here.disk.as_ref().map(Disk::path).or_else(|| like.disk.clone());
    Options { name: format!("n{}", number + 1), arguments, host: here.host.clone(), disk, ..like.clone() }
}

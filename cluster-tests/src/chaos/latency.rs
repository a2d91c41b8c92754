//! Every disk and link of a cluster is slow. It must hold no needless election and fail no request, and it must replace
//! a killed leader.

use std::{
    collections::BTreeMap,
    fmt,
    path::PathBuf,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    thread,
    time::{Duration, Instant},
};

use serde_json::json;

use super::{Findings, SetOnDrop, failover::Times, keep_logs, lost_with};
use crate::{
    client::Api,
    cluster::Cluster,
    network::{Link, Network},
    node::{Options, TestNode},
    slow_disks::SlowDisks,
    wait,
};

const TIMEOUT: Duration = Duration::from_secs(120);
/// Between two requests of a client, so that the fast ones leave CPU time to the nodes.
const PAUSE: Duration = Duration::from_millis(50);
/// A successor may have to repeat its vote request. Under load, its own vote and a peer's each wait for a running fsync
/// and take another: with the round trip, that is 900 ms at [`Latency::TOLERATED`], as long as the election timeout.
const TERMS_PER_TRANSFER: u64 = 2;

/// How slow the cluster's hardware is.
#[derive(Debug, Clone, Copy)]
pub struct Latency {
    pub fsync: Duration,
    pub round_trip: Duration,
}

impl Latency {
    /// What the default timers must tolerate.
    pub const TOLERATED: Self = Self { fsync: Duration::from_millis(200), round_trip: Duration::from_millis(100) };

    /// Slows down the first `nodes` hosts. Clients keep their fast links.
    pub fn apply(self, network: &Network, disks: &SlowDisks, nodes: usize) {
        disks.set_all(self.fsync);
        for (from, to) in (1..=nodes).flat_map(|from| (1..=nodes).map(move |to| (from, to))) {
            network.set(from, to, Link { delay: self.round_trip / 2, ..Link::default() });
        }
    }

    /// Whether `node` measures at least this latency, which shows that the faults are in effect.
    fn is_measured_by(self, node: &TestNode) -> bool {
        let timers = node.status()["timers"].take();
        let reaches = |key: &str, time: Duration| timers[key].as_f64() >= Some(time.as_secs_f64() * 1e3);
        reaches("fsync_ms", self.fsync) && reaches("round_trip_ms", self.round_trip)
    }
}

/// One run.
pub struct Plan {
    pub program: PathBuf,
    pub nodes: usize,
    pub like: Options,
    pub latency: Latency,
    /// Whether the bootstrap is slow too. Otherwise the latency rises suddenly afterwards.
    pub from_start: bool,
    /// Requests of each client before the first kill, at least.
    pub requests: usize,
    /// How often the leader of `meta` is killed.
    pub kills: usize,
}

/// What a run was like.
#[derive(Debug, Default)]
pub struct Report {
    pub requests: usize,
    /// Invocations before the first kill that were marked stale.
    pub stale: usize,
    /// Elections before the first kill that no leader asked for.
    pub elections: u64,
    /// From each kill until a write that began after it was acknowledged.
    pub failovers: Times,
    pub wrong: Findings,
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { requests, stale, elections, failovers, wrong } = self;
        writeln!(formatter, "  {requests} requests; before the first kill {stale} stale, {elections} elections")?;
        write!(formatter, "  first entity written after its leader was killed: {failovers}\n  {wrong}")
    }
}

/// Runs `plan`. Call it from within [`crate::machine::own`].
///
/// # Panics
/// If the cluster does not start, or clients get no answers.
pub fn run(plan: &Plan) -> Report {
    let (network, disks) = (Network::new(plan.nodes), SlowDisks::build());
    if plan.from_start {
        plan.latency.apply(&network, &disks, plan.nodes);
    }
    let mut cluster = Cluster::start_on(&network, plan.program.clone(), plan.nodes, disks.preload(plan.like.clone()));
    cluster.nodes[0].api().put("/actions/work", &action()).expect(200);
    plan.latency.apply(&network, &disks, plan.nodes);

    let mut report = Report::default();
    let steady = Load::new(&cluster, None);
    steady.run(|| {
        wait::until(TIMEOUT, "all nodes to measure the latency", || {
            cluster.nodes.iter().all(|node| plan.latency.is_measured_by(node))
        });
        steady.wait_for(plan.requests);
    });
    report.stale = steady.stale.load(SeqCst);
    steady.add_to(&mut report);
    let elections = unplanned_elections(&cluster);
    report.elections = elections.values().sum();
    if report.elections > 0 {
        report.wrong.misses.push(format!("elections although no node failed: {elections:?}"));
    }

    for kill in 1..=plan.kills {
        let victim = wait::eventually(TIMEOUT, "a leader", || cluster.leader_of("meta").ok_or("there is none"));
        let load = Load::new(&cluster, Some(victim));
        load.run(|| {
            let survivor = cluster.nodes[(victim + 1) % plan.nodes].api();
            cluster.nodes[victim].kill();
            let killed = Instant::now();
            load.send(&survivor, Kind::Write, "after-kill");
            report.failovers.0.push(killed.elapsed());
            load.wait_for(2);
        });
        load.add_to(&mut report);
        if kill < plan.kills {
            cluster.nodes[victim].start_again();
            cluster.settle();
        }
    }
    if !report.wrong.is_empty() {
        println!("    the logs of the nodes are in {}", keep_logs(&cluster, rand::random()).display());
    }
    // Speeds up the shutdown.
    Latency { fsync: Duration::ZERO, round_trip: Duration::ZERO }.apply(&network, &disks, plan.nodes);
    report
}

/// The terms of each group since the bootstrap, less those of leadership transfers.
fn unplanned_elections(cluster: &Cluster) -> BTreeMap<String, u64> {
    let mut terms = BTreeMap::<String, u64>::new();
    for status in cluster.nodes.iter().map(TestNode::status) {
        for group in status["groups"].as_array().expect("a list of groups") {
            let term = terms.entry(group["group"].as_str().expect("a name").to_owned()).or_default();
            *term = group["term"].as_u64().expect("a term").max(*term);
        }
    }
    // Read after the terms, because a transfer is logged before its election.
    let logs: String = cluster.nodes.iter().map(TestNode::log).collect();
    for (group, term) in &mut terms {
        let transfers = logs.matches(&format!("transferring leadership group={group} ")).count() as u64;
        *term = (*term - 1).saturating_sub(transfers * TERMS_PER_TRANSFER);
    }
    terms
}

fn action() -> serde_json::Value {
    json!({ "exec": { "kind": "nodejs:20", "code": "x" } })
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    Write,
    Read,
    List,
    Accept,
    Invoke,
}

/// One client for each kind of request on each node. No request is retried.
struct Load {
    /// Each client, with the number of its answered requests.
    clients: Vec<(Api, Kind, AtomicUsize)>,
    /// The node that will be killed. It has no clients.
    victim: Option<usize>,
    is_over: AtomicBool,
    stale: AtomicUsize,
    failures: Mutex<Vec<String>>,
}

impl Load {
    fn new(cluster: &Cluster, victim: Option<usize>) -> Self {
        let kinds = [Kind::Write, Kind::Read, Kind::List, Kind::Accept, Kind::Invoke];
        let nodes = cluster.nodes.iter().enumerate().filter(|(place, _)| Some(*place) != victim);
        let clients = nodes.flat_map(|(_, node)| kinds.map(|kind| (node.api(), kind, AtomicUsize::new(0)))).collect();
        Self { clients, victim, is_over: false.into(), stale: 0.into(), failures: Mutex::default() }
    }

    /// Sends requests until `meanwhile` returns.
    fn run(&self, meanwhile: impl FnOnce()) {
        thread::scope(|scope| {
            let _over = SetOnDrop(&self.is_over);
            for (number, (api, kind, count)) in self.clients.iter().enumerate() {
                scope.spawn(move || {
                    while !self.is_over.load(SeqCst) {
                        self.send(api, *kind, &format!("client-{number}"));
                        count.fetch_add(1, SeqCst);
                        thread::sleep(PAUSE);
                    }
                });
            }
            meanwhile();
        });
    }

    /// `name`: the action that a write stores.
    fn send(&self, api: &Api, kind: Kind, name: &str) {
        let (method, path, body, status) = match kind {
            Kind::Write => ("PUT", format!("/actions/{name}?overwrite=true"), Some(action()), 200),
            Kind::Read => ("GET", "/actions/work".to_owned(), None, 200),
            Kind::List => ("GET", "/activations?limit=1".to_owned(), None, 200),
            Kind::Accept => ("POST", "/actions/work".to_owned(), Some(json!({})), 202),
            Kind::Invoke => ("POST", "/actions/work?blocking=true".to_owned(), Some(json!({})), 200),
        };
        let failure = match api.request(method, &path, body.as_ref()) {
            Ok(reply) if reply.status == status => {
                self.stale.fetch_add(usize::from(reply.headers.contains_key("x-whisp-stale")), SeqCst);
                return;
            }
            // It had been forwarded to the killed node.
            Ok(reply) if self.victim.is_some_and(|victim| reply.text.contains(&lost_with(victim))) => return,
            Ok(reply) => format!("{}: {}", reply.status, reply.text),
            Err(error) => error.to_string(),
        };
        let when = if self.victim.is_some() { "during a failover" } else { "while all nodes ran" };
        self.failures.lock().unwrap_or_else(PoisonError::into_inner).push(format!("{kind:?} {when}: {failure}"));
    }

    /// Waits until every client has had `count` answers in total.
    fn wait_for(&self, count: usize) {
        let within = TIMEOUT + Duration::from_secs(5 * count as u64);
        wait::until(within, "answers for all clients", || {
            self.clients.iter().all(|client| client.2.load(SeqCst) >= count)
        });
    }

    fn add_to(self, report: &mut Report) {
        report.requests += self.clients.iter().map(|client| client.2.load(SeqCst)).sum::<usize>();
        report.wrong.misses.extend(self.failures.into_inner().unwrap_or_else(PoisonError::into_inner));
    }
}

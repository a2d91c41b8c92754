//! A cluster under load while everything fails that can fail, and what must hold nevertheless.
//!
//! | module | what it does |
//! | --- | --- |
//! | [`faults`] | kills, stops and pauses nodes; cuts, loses and delays what they say to each other; fills and slows their disks |
//! | [`registers`] | management and state operations through all nodes; a checker of linearizability judges them |
//! | [`invocations`] | blocking calls and accepted work |
//! | [`flows`] | trigger fires and sequences, and their checker |
//! | [`retries`] | retryable work with repeated idempotency keys, and its checker |
//! | [`keys`] | ordering keys with a rate, debounced calls, and their checker |
//! | [`maps`] | maps whose action is replaced, and their checker |
//! | [`apps`] | requests to an app while it is deployed again, and their checker |
//! | [`processes`] | rollouts, tasks and workers, and their checker |
//! | [`notifications`] | failing jobs, and the notices that must arrive |
//! | [`Starts`] | every start of user code, noted outside the cluster |
//! | [`accepted`] | when accepted work has its record, and what that says |
//! | [`records`] | whether each activation has one |
//! | [`effects`] | what the faults brought about: leases, leaders and nodes that were lost |
//! | [`failover`] | leaders are killed, and it is measured how long nobody takes a write |
//! | [`takeover`] | nodes are lost with accepted work, and it is measured when that has its records |
//! | [`rolling`] | all nodes are restarted or replaced under load |
//! | [`latency`] | all disks and links are slow, and the cluster must stay stable |
//! | [`quorum`] | a majority is killed, and the remaining node must refuse writes |
//! | [`operator`] | an operator removes, clones, empties and rolls back nodes, also at the wrong moment |
//! | [`partial`] | links, disks or a log half work for a minute, while all work must progress and the status must be true |
//! | [`overload`] | a single node is offered ten times its capacity |
//! | [`backlog`] | a single node is killed with a backlog of accepted work |
//! | [`etcd`] | the same kills, for comparison |
//!
//! A run that did not bring about what it is for is a failure, too: see [`Report::wrong`].

mod accepted;
mod apps;
pub mod backlog;
pub mod effects;
pub mod etcd;
pub mod failover;
pub mod faults;
mod findings;
mod flows;
pub mod invocations;
mod keys;
pub mod latency;
mod maps;
mod notifications;
pub mod operator;
pub mod overload;
pub mod partial;
mod processes;
pub mod quorum;
mod records;
mod registers;
mod retries;
pub mod rolling;
mod starts;
pub mod takeover;
mod usage;

use std::{
    fmt,
    net::SocketAddr,
    path::PathBuf,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

use rand::{Rng, SeedableRng, rngs::StdRng};
use serde_json::Value;

use crate::{
    client::Api,
    cluster::Cluster,
    network::Network,
    node::{Options, TestNode},
    slow_disks::SlowDisks,
    wait,
};
use effects::Effects;
use failover::Times;
use faults::{Done, Fault};
pub use findings::Findings;
use flows::Flows;
use invocations::{Counts, Invocations};
use keys::Keys;
use maps::Maps;
use notifications::FailingJobs;
use processes::Processes;
use registers::Registers;
use retries::Retries;
pub use starts::Starts;

/// The disk of each node, in megabytes, of which so much is to stay free.
const DISK: u32 = 1024;
const FREE: &str = "min_free_disk = \"64MB\"\n";
/// Timeout for a client with one call. Nodes refuse what they cannot do within 2 s, or 10 s on slow hardware.
const TIMEOUT: Duration = Duration::from_secs(12);
/// The same of who asks another node then.
const HURRY: Duration = Duration::from_secs(2);
/// What a run is about, at least: seconds without a lease …
const WITHOUT_LEASE: f64 = 0.5;
/// … and in each second so many operations, calls with an answer, accepted activations, and updates that these must not miss.
const OPERATIONS: f64 = 5.0;
const ANSWERED: f64 = 3.0;
const ACCEPTED: f64 = 3.0;
const UPDATES: f64 = 0.5;
/// However slow the machine is, clients continue until they have done as much as these rates yield in this time.
const MIN_LOAD: Duration = Duration::from_secs(10);
/// Timeout for that, from the last fault.
const MIN_LOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// What the clients invoke.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mix {
    /// Plain actions only, which every feature level has.
    Actions,
    /// Trigger fires and sequences take the place of some of those invocations, and an app gets requests. Random
    /// faults also get retryable work, keys, maps, operations on state, rollouts, tasks, workers and notifications.
    WithFlows,
}

/// One run.
#[derive(Debug, Clone)]
pub struct Plan {
    pub program: PathBuf,
    /// 3 or 5.
    pub nodes: usize,
    /// What each is like.
    pub like: Options,
    /// What may happen.
    pub faults: &'static [Fault],
    /// Minimum duration. The run continues until the required faults have happened.
    pub time: Duration,
    /// The share of answers that may be marked stale outside partitions, and of failures while nothing is the matter. 0.01
    /// where nodes get the processor in time.
    pub stale: f64,
    /// How long after a fault accepted work has its record at the latest, beside its run. 5 s where nodes get the processor in
    /// time.
    pub recorded_within: Duration,
    /// Of faults, packets that get lost, and clients. What else happens depends on the machine.
    pub seed: u64,
}

/// What a run was like.
#[derive(Debug)]
pub struct Report {
    pub plan: Plan,
    pub done: Done,
    pub effects: Effects,
    pub calls: Counts,
    /// From a fault of their owner or runner to the records of accepted activations, without their run.
    pub recorded: Times,
    /// Management operations that were checked.
    pub operations: usize,
    /// Everything that must not be, and what had to happen and did not.
    pub wrong: Findings,
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { plan, done, effects, calls, recorded, operations, wrong } = self;
        writeln!(formatter, "{} nodes, {:?}, seed {}", plan.nodes, plan.time, plan.seed)?;
        writeln!(formatter, "  faults: {done}")?;
        writeln!(formatter, "  {effects}")?;
        writeln!(formatter, "  {calls}; {operations} management operations")?;
        writeln!(formatter, "  records of accepted work after a fault of its node: {recorded}")?;
        write!(formatter, "  {wrong}")
    }
}

/// What all clients know.
pub(crate) struct Clients {
    apis: Vec<Api>,
    /// The same for who asks another node instead of waiting.
    hurried: Vec<Api>,
    began: Instant,
    time: Duration,
    /// The pause between two operations of a client of registers. The clients of retries and maps slow down with it.
    think_time: Duration,
    is_over: AtomicBool,
    /// Of any kind.
    faults: Spells,
    /// Faults that keep a node that serves from the log of the others.
    partitions: Spells,
}

/// Times in which something is so. Grows with each beginning and end, so that it is odd during one.
#[derive(Default)]
struct Spells(AtomicUsize);

impl Spells {
    /// Perhaps before the last one was over.
    fn begin(&self) {
        self.0.fetch_or(1, Ordering::SeqCst);
    }

    fn end(&self) {
        self.0.fetch_add(self.now() % 2, Ordering::SeqCst);
    }

    fn now(&self) -> usize {
        self.0.load(Ordering::SeqCst)
    }

    /// `before`: what [`Self::now`] said then.
    fn none_since(&self, before: usize) -> bool {
        before.is_multiple_of(2) && before == self.now()
    }
}

/// How things were from the beginning of a call to its end.
#[derive(Debug, Clone, Copy)]
struct During {
    /// Nothing was the matter with any node.
    peace: bool,
    /// There was no partition.
    connected: bool,
}

impl Clients {
    fn new(nodes: &[SocketAddr], key: &str, time: Duration) -> Self {
        let apis = |timeout| nodes.iter().map(|node| Api::with_timeout(*node, key, timeout)).collect();
        Self {
            apis: apis(TIMEOUT),
            hurried: apis(HURRY),
            began: Instant::now(),
            time,
            think_time: Duration::from_millis(10),
            is_over: AtomicBool::new(false),
            faults: Spells::default(),
            partitions: Spells::default(),
        }
    }

    fn go_on(&self) -> bool {
        !self.is_over.load(Ordering::SeqCst)
    }

    fn any(&self, rng: &mut impl Rng) -> &Api {
        &self.apis[self.any_place(rng)]
    }

    fn any_place(&self, rng: &mut impl Rng) -> usize {
        rng.random_range(0..self.apis.len())
    }

    fn during<T>(&self, call: impl FnOnce() -> T) -> (T, During) {
        let (faults, partitions) = (self.faults.now(), self.partitions.now());
        let outcome = call();
        (outcome, During { peace: self.faults.none_since(faults), connected: self.partitions.none_since(partitions) })
    }

    fn say(&self, what: &str) {
        println!("    {:7.3} {what}", self.began.elapsed().as_secs_f64());
    }
}

/// [`run_with`] plain actions only.
///
/// # Panics
/// As [`run_with`].
pub fn run(plan: &Plan) -> Report {
    run_with(plan, Mix::Actions)
}

/// Runs `plan`. Call it from within [`crate::machine::own`].
///
/// # Panics
/// If the cluster does not start, or a node does not come back.
pub fn run_with(plan: &Plan, mix: Mix) -> Report {
    println!("    seed {}", plan.seed);
    let network = Network::with_seed(plan.nodes, plan.seed);
    let slow_disks = SlowDisks::build();
    let like = slow_disks.preload(Options { config: format!("{FREE}{}", plan.like.config), ..plan.like.clone() });
    let mut cluster = Cluster::start_on_disks(&network, plan.program.clone(), plan.nodes, like, DISK);
    let addresses: Vec<SocketAddr> = cluster.nodes.iter().map(TestNode::address).collect();
    let clients = Clients::new(&addresses, cluster.nodes[0].key(), plan.time);
    let registers = Registers::default();
    let state = (mix == Mix::WithFlows).then(Registers::default);
    let mut invocations = Invocations::new(&clients.apis[0]);
    let flows = (mix == Mix::WithFlows).then(|| Flows::create(&clients.apis[0]));
    let retries = (mix == Mix::WithFlows).then(|| Retries::create(&cluster.nodes, HURRY));
    let app = (mix == Mix::WithFlows).then(|| apps::App::create(&clients.apis[0]));
    let processes = (mix == Mix::WithFlows).then(|| Processes::create(&cluster.nodes, HURRY));
    let jobs = (mix == Mix::WithFlows).then(|| FailingJobs::create(&cluster.nodes, HURRY));
    let maps = (mix == Mix::WithFlows).then(|| Maps::create(&cluster.nodes, HURRY));
    let keys = (mix == Mix::WithFlows).then(|| Keys::create(&cluster.nodes, HURRY));
    let mut effects = Effects::default();
    let mut rng = StdRng::seed_from_u64(plan.seed);
    let (done, lossy_leaders) = thread::scope(|scope| {
        let (clients, registers, invocations) = (&clients, &registers, &invocations);
        let mut callers = Vec::new();
        let mut another = || StdRng::from_rng(&mut rng);
        for rng in [another(), another(), another(), another()] {
            scope.spawn(move || registers.use_them(clients, rng));
        }
        for (flows, rng) in [(None, another()), (None, another()), (flows.as_ref(), another())] {
            callers.push(scope.spawn(move || match flows {
                Some(flows) => invocations.run_flows(flows, clients, rng),
                None => invocations.call(clients, rng),
            }));
        }
        for rng in [another(), another(), another()] {
            callers.push(scope.spawn(move || invocations.fire(clients, rng)));
        }
        if let Some(retries) = &retries {
            // Not from `rng`, so that a seed gives the same faults with and without this client.
            scope.spawn(move || retries.send(clients, StdRng::seed_from_u64(!plan.seed)));
        }
        if let Some(app) = &app {
            scope.spawn(move || app.deploy(clients, StdRng::seed_from_u64(plan.seed.rotate_left(16))));
            scope.spawn(move || app.visit(clients, StdRng::seed_from_u64(plan.seed.rotate_left(32))));
        }
        if let Some(processes) = &processes {
            scope.spawn(move || processes.send(clients, StdRng::seed_from_u64(plan.seed.rotate_left(24))));
        }
        if let Some(jobs) = &jobs {
            scope.spawn(move || jobs.send(clients, StdRng::seed_from_u64(plan.seed.rotate_left(40))));
        }
        if let Some(maps) = &maps {
            scope.spawn(move || maps.send(clients, StdRng::seed_from_u64(plan.seed.rotate_left(8))));
        }
        if let Some(keys) = &keys {
            scope.spawn(move || keys.send(clients, StdRng::seed_from_u64(plan.seed.rotate_left(48))));
        }
        if let Some(state) = &state {
            for client in 1..=3 {
                scope.spawn(move || state.use_as_state(clients, StdRng::seed_from_u64(plan.seed ^ (client << 48))));
            }
        }
        let updates = another();
        scope.spawn(move || invocations.update(clients, updates));
        scope.spawn(move || invocations.accepted.watch(clients, || callers.iter().all(|caller| caller.is_finished())));
        let _over = SetOnDrop(&clients.is_over);
        let done = faults::trouble(&mut cluster, &network, &slow_disks, clients, plan.faults, &mut effects, &mut rng);
        wait::eventually(MIN_LOAD_TIMEOUT, "the minimum load", || {
            let mut lacking = too_few_calls(MIN_LOAD, &invocations.counts());
            lacking.extend(flows.iter().flat_map(|flows| flows.lacking(&flows::Kind::ALL)));
            lacking.extend(retries.iter().flat_map(Retries::lacking));
            lacking.extend(app.iter().flat_map(apps::App::lacking));
            lacking.extend(processes.iter().flat_map(Processes::lacking));
            lacking.extend(maps.as_ref().and_then(Maps::lacking));
            lacking.extend(keys.as_ref().and_then(Keys::lacking));
            if lacking.is_empty() { Ok(()) } else { Err(lacking.join(", ")) }
        });
        done
    });
    cluster.settle();
    effects.look(&cluster);

    let api = cluster.nodes[0].api();
    let (operations, mut violations) = registers.check();
    let (calls, found) = invocations.check(&api, clients.began, &done.0);
    violations.extend(found);
    violations.extend(cluster.nodes[0].different_copies().iter().map(|group| format!("copies differ: {group}")));
    let mut wrong = Findings { violations, ..Findings::default() };
    let recorded = invocations.accepted.check(&api, &done.0, &lossy_leaders, plan.recorded_within, &mut wrong);
    if let Some(flows) = flows {
        wrong.extend(flows.check(&api, &done.0));
    }
    if let Some(retries) = retries {
        wrong.extend(retries.check(plan.time));
    }
    if let Some((operations, violations)) = state.map(Registers::check) {
        clients.say(&format!("{operations} state operations were checked"));
        wrong.violations.extend(violations.iter().map(|violation| format!("state: {violation}")));
        wrong.misses.extend(shortfall(
            operations,
            OPERATIONS * MIN_LOAD.as_secs_f64(),
            "state operations were checked",
        ));
    }
    if let Some(app) = app {
        wrong.extend(app.check(plan.stale));
    }
    if let Some(maps) = maps {
        wrong.extend(maps.check());
    }
    if let Some(keys) = keys {
        wrong.extend(keys.check());
    }
    if let Some(jobs) = jobs {
        wrong.extend(jobs.check());
    }
    if let Some(processes) = processes {
        wrong.extend(processes.check(&cluster.nodes));
    }
    let Counts { stale_connected, answered_connected, answered_in_peace, failed_in_peace, .. } = calls;
    if stale_connected as f64 > plan.stale * answered_connected as f64 {
        wrong
            .timing
            .push(format!("{stale_connected} of {answered_connected} answers outside partitions were marked stale"));
    }
    if failed_in_peace as f64 > plan.stale * answered_in_peace as f64 {
        wrong
            .timing
            .push(format!("{failed_in_peace} calls failed in peace beside {answered_in_peace} that were answered"));
    }
    wrong.misses.extend(missing(plan, &done, &effects, operations, &calls));
    wrong.timing.extend(too_few_operations(plan.time, operations));
    wrong.timing.extend(too_few_calls(plan.time, &calls));
    if !wrong.is_empty() {
        println!("    the logs of the nodes are in {}", keep_logs(&cluster, plan.seed).display());
    }
    Report { plan: plan.clone(), done, effects, calls, recorded, operations, wrong }
}

/// What did not happen, so that the run says little.
fn missing(plan: &Plan, done: &Done, effects: &Effects, operations: usize, calls: &Counts) -> Vec<String> {
    let missing = [
        (effects.without_lease() < WITHOUT_LEASE, "no node lost its lease".to_owned()),
        (effects.leaders == 0, "meta had one leader all the time".to_owned()),
        (effects.lost() == 0.0 || effects.fences() == 0.0, "no node was given up for lost and fenced".to_owned()),
    ];
    let missing = missing.into_iter().filter(|(is_missing, _)| *is_missing).map(|(_, what)| what);
    let never = done.lack(plan.faults, plan.time).map(|fault| format!("{fault:?} never happened"));
    missing.chain(too_few_operations(MIN_LOAD, operations)).chain(too_few_calls(MIN_LOAD, calls)).chain(never).collect()
}

fn too_few_operations(time: Duration, operations: usize) -> Option<String> {
    shortfall(operations, OPERATIONS * time.as_secs_f64(), "management operations were checked")
}

fn too_few_calls(time: Duration, calls: &Counts) -> Vec<String> {
    let seconds = time.as_secs_f64();
    let shortfalls = [
        shortfall(calls.answered, ANSWERED * seconds, "calls were answered"),
        shortfall(calls.accepted, ACCEPTED * seconds, "activations were accepted"),
        shortfall(calls.updates, UPDATES * seconds, "updates of the action were acknowledged"),
        shortfall(calls.answered_in_peace, 1.0, "calls were answered between faults"),
    ];
    shortfalls.into_iter().flatten().collect()
}

fn shortfall(count: usize, required: f64, what: &str) -> Option<String> {
    ((count as f64) < required).then(|| format!("only {count} {what}"))
}

/// Copies the logs of all nodes to a folder that stays, named after `run`.
///
/// # Panics
/// If they cannot be written.
pub fn keep_logs(cluster: &Cluster, run: u64) -> PathBuf {
    let folder = std::env::temp_dir().join(format!("whisp-chaos-{run}"));
    std::fs::create_dir_all(&folder).expect("a folder in the temporary one");
    for (number, node) in (1..).zip(&cluster.nodes) {
        std::fs::write(folder.join(format!("n{number}.log")), node.log()).expect("a log can be copied");
    }
    folder
}

/// The elements of a JSON array; none for any other value.
fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// The number at the end of `0.0.N`.
fn version(entity: &Value) -> Option<u64> {
    entity["version"].as_str()?.rsplit('.').next()?.parse().ok()
}

/// What is said of an activation that ran on the node at that place in the cluster when it was lost.
pub fn lost_with(node: usize) -> String {
    format!("The node 'n{}' was lost while it ran this activation.", node + 1)
}

/// Ends what goes on until the value is true, also if a panic ends what it goes on for.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Did the request certainly not reach the node?
fn was_never_sent(error: &ureq::Error) -> bool {
    match error {
        ureq::Error::Io(error) => error.kind() == std::io::ErrorKind::ConnectionRefused,
        ureq::Error::ConnectionFailed => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_without_faults_effects_or_load_is_found() {
        let plan = Plan {
            program: PathBuf::new(),
            nodes: 3,
            like: Options::default(),
            faults: faults::ALL,
            time: Duration::from_secs(10),
            stale: 0.0,
            recorded_within: Duration::ZERO,
            seed: 0,
        };
        let (done, effects) = (Done::default(), Effects::default());
        let missing = |operations, calls: &Counts| missing(&plan, &done, &effects, operations, calls);
        let calls = Counts { answered: 30, accepted: 30, updates: 5, answered_in_peace: 1, ..Counts::default() };
        let without_load = missing(49, &Counts { accepted: 29, ..calls.clone() });
        let expected = [
            "no node lost its lease",
            "meta had one leader all the time",
            "no node was given up for lost and fenced",
            "only 49 management operations were checked",
            "only 29 activations were accepted",
            "Kill never happened",
            "Stop never happened",
            "Pause never happened",
            "Split never happened",
        ];
        assert_eq!(without_load, expected);
        assert_eq!(missing(50, &calls).len(), expected.len() - 2);
        assert_eq!(missing(0, &Counts::default()).len(), expected.len() + 3);
    }
}

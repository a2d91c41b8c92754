//! `./dev chaos`: everything that a cluster has to survive, as long as one likes, and what it took.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use clap::{Parser, ValueEnum};
use cluster_tests::{
    chaos::{
        self, Mix, Plan, backlog,
        etcd::Etcd,
        failover, faults,
        latency::{self, Latency},
        operator::{self, Step},
        overload, partial, quorum, rolling, takeover,
    },
    cluster::{Cluster, FAST, USUAL, with_config},
    machine,
    network::Network,
    node::Options,
};
use serde_json::{Value, json};

/// How long after a fault accepted work has its record at the latest, beside its run.
const RECORDED_WITHIN: Duration = Duration::from_secs(5);
/// A node without a quorum refuses writes within 2 s. The rest allows for the round trip.
const REFUSED_WITHIN: Duration = Duration::from_millis(2500);
/// From the restart of a single node to the last record of its backlog.
const RECOVERED_WITHIN: Duration = Duration::from_secs(30);

/// Troubles clusters of real processes on hosts of their own, and checks that nothing is lost, doubled or out of order.
///
/// Needs root, for network namespaces. Ends with 1 if anything was wrong.
#[derive(Debug, Clone, Parser)]
#[command(name = "./dev chaos")]
struct Arguments {
    /// Sizes of cluster, each with all that follows
    #[arg(long, value_delimiter = ',', default_values_t = [3, 5], value_parser = clap::value_parser!(u8).range(3..=5))]
    nodes: Vec<u8>,
    /// Raft timers of the clusters
    #[arg(long, value_enum, default_value_t = Profile::Default)]
    profile: Profile,
    /// Seconds of random faults, of partial faults, and of the operator's schedule
    #[arg(long, default_value_t = 300)]
    seconds: u64,
    /// Seed of all three [default: another each time]
    #[arg(long)]
    seed: Option<u64>,
    /// Run only the operator's schedule
    #[arg(long, conflicts_with_all = ["kills", "losses", "slow_kills", "requests", "rate", "without_flows"])]
    operator: bool,
    /// Run only the loss of each of three zones of nine nodes
    #[arg(long, conflicts_with_all = ["operator", "nodes", "seconds", "kills", "losses", "slow_kills", "requests", "rate", "without_flows", "without_operator"])]
    zones: bool,
    /// Run only the partial faults: those of links, disks and logs, with --nodes voters and further compute nodes
    #[arg(long, conflicts_with_all = ["operator", "zones", "kills", "losses", "slow_kills", "requests", "rate", "without_flows"])]
    partial: bool,
    /// Skip the partial faults
    #[arg(long, conflicts_with = "partial")]
    without_partial: bool,
    /// The kinds of partial faults [default: all]
    #[arg(long, value_enum, value_delimiter = ',', requires = "partial")]
    faults: Vec<partial::Kind>,
    /// Seconds that each partial fault lasts
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(30..=300))]
    fault_seconds: u64,
    /// Skip the operator's schedule, the steps during partial faults, and the loss of zones
    #[arg(long, conflicts_with = "operator")]
    without_operator: bool,
    /// The operator's steps [default: all]
    #[arg(long, value_enum, value_delimiter = ',', requires = "operator")]
    steps: Vec<Step>,
    /// The previous release, to create the operator's cluster with eight shards [default: restore a fixture with two]
    #[arg(long, value_name = "WHISP", requires = "operator", value_parser = |path: &str| Path::new(path).canonicalize())]
    previous: Option<PathBuf>,
    /// How often leaders are killed; etcd's, too, to compare with, but at most 20 times
    #[arg(long, default_value_t = 100)]
    kills: usize,
    /// How often nodes are lost with accepted work
    #[arg(long, default_value_t = 2 * takeover::CASES)]
    losses: usize,
    /// How often leaders are killed on slow disks, on slow links and on both; 0: skip these, as the fast profile does
    #[arg(long, default_value_t = 5)]
    slow_kills: usize,
    /// Skip the loss of a majority
    #[arg(long)]
    without_quorum_loss: bool,
    /// Skip the overload and the crash recovery of a single node
    #[arg(long)]
    without_single_node: bool,
    /// Send no trigger fires or sequences, for a program that lacks them
    #[arg(long)]
    without_flows: bool,
    /// Compare with nothing
    #[arg(long)]
    without_etcd: bool,
    /// Requests during a restart of all nodes, one after the other; 0: none are restarted
    #[arg(long, default_value_t = 20_000)]
    requests: usize,
    /// Requests a second meanwhile, at least
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u16).range(1..))]
    rate: u16,
    /// The program under test [default: beside this one]
    #[arg(long)]
    whisp: Option<PathBuf>,
    /// Save the times of failovers, recoveries and restarts for `./dev bench page`, if nothing was wrong
    #[arg(long, value_name = "FILE", conflicts_with_all = ["operator", "zones", "partial"], value_parser = |path: &str| std::path::absolute(path))]
    figures: Option<PathBuf>,
}

/// Times that the performance page publishes, as facts of a benchmark's report.
#[derive(Default)]
struct PublishedTimes(Vec<Value>);

impl PublishedTimes {
    fn add(&mut self, nodes: usize, what: &str, time: Option<Duration>) {
        let seconds = time.as_ref().map(Duration::as_secs_f64);
        self.0.push(json!({ "what": format!("{nodes} nodes, {what}"), "value": seconds, "unit": "s" }));
    }

    fn save(&self, path: &Path) -> bool {
        let report = json!({ "sections": [{ "name": "chaos", "facts": self.0 }] });
        let written = std::fs::write(path, report.to_string());
        written.inspect_err(|error| eprintln!("chaos: cannot write {}: {error}", path.display())).is_ok()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Profile {
    Default,
    Fast,
}

impl Profile {
    fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Fast => "fast",
        }
    }

    fn options(self) -> Options {
        with_config(match self {
            Self::Default => USUAL,
            Self::Fast => FAST,
        })
    }

    /// Limits on the median and the longest time from a leader's death to the next write.
    fn failover_limits(self) -> [Duration; 2] {
        match self {
            Self::Default => [1000, 1500].map(Duration::from_millis),
            Self::Fast => [500, 1000].map(Duration::from_millis),
        }
    }
}

impl Arguments {
    fn takes(&self, step: Step) -> bool {
        self.steps.is_empty() || self.steps.contains(&step)
    }

    fn skips_operator(&self) -> bool {
        // A program without flows has no state either.
        self.without_operator || self.without_flows || self.seconds == 0
    }

    fn mix(&self) -> Mix {
        if self.without_flows { Mix::Actions } else { Mix::WithFlows }
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if !cluster_tests::is_root() {
        eprintln!("chaos: network namespaces require root");
        return ExitCode::FAILURE;
    }
    let program = arguments.whisp.clone().unwrap_or_else(cluster_tests::node::program);
    // Nodes start in directories of their own.
    let Some(program) = program.canonicalize().ok().filter(|program| program.is_file()) else {
        eprintln!("chaos: there is no program at {}", program.display());
        return ExitCode::FAILURE;
    };
    let (sender, outcome) = std::sync::mpsc::channel();
    machine::own(move || {
        let _ = sender.send(run(&arguments, &program));
    });
    match outcome.recv() {
        Ok(true) => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

/// The share of answers that may be out of date while no node is cut off.
const STALE: f64 = 0.01;

/// True: nothing was wrong.
fn run(arguments: &Arguments, program: &Path) -> bool {
    if arguments.zones {
        return zone_loss(arguments, program);
    }
    if arguments.partial {
        return arguments.nodes.iter().fold(true, |is_well, nodes| {
            println!("{nodes} nodes");
            is_well & partial_faults(arguments, program, usize::from(*nodes))
        });
    }
    let mut is_well = arguments.operator || arguments.without_single_node || single_node(program);
    is_well &= arguments.operator || arguments.skips_operator() || zone_loss(arguments, program);
    let mut times = PublishedTimes::default();
    let is_well = arguments.nodes.iter().fold(is_well, |is_well, nodes| {
        println!("{nodes} nodes");
        let nodes = usize::from(*nodes);
        if arguments.operator {
            return is_well & operator_schedule(arguments, program, nodes);
        }
        // Each tells more, whatever the other said.
        is_well
            & leaders_go(arguments, program, nodes, &mut times)
            & slow_hardware(arguments, program, nodes)
            & random_faults(arguments, program, nodes)
            & partial_faults(arguments, program, nodes)
            & operator_schedule(arguments, program, nodes)
    });
    is_well && arguments.figures.as_ref().is_none_or(|path| times.save(path))
}

/// Slow disks, slow links, then both.
fn slow_hardware(arguments: &Arguments, program: &Path, nodes: usize) -> bool {
    if arguments.slow_kills == 0 || arguments.profile == Profile::Fast {
        return true;
    }
    let both = Latency::TOLERATED;
    let mut is_well = true;
    for latency in [Latency { round_trip: Duration::ZERO, ..both }, Latency { fsync: Duration::ZERO, ..both }, both] {
        println!("  {:?} per fsync, {:?} per round trip", latency.fsync, latency.round_trip);
        let report = latency::run(&latency::Plan {
            program: program.to_owned(),
            nodes,
            like: arguments.profile.options(),
            latency,
            from_start: true,
            requests: 30,
            kills: arguments.slow_kills,
        });
        println!("{report}");
        is_well &= report.wrong.is_empty();
    }
    is_well
}

/// Overload, then a crash with a backlog.
fn single_node(program: &Path) -> bool {
    println!("1 node\n  ten times its capacity is offered");
    let mut is_well = true;
    for backend in ["process", "simulated"] {
        let wrong = overload::run(program.to_owned(), backend);
        println!("  {wrong}");
        is_well &= wrong.is_empty();
    }
    let took = backlog::recovery_time(program.to_owned());
    println!("  from a restart to the last record of {} queued activations: {} ms", backlog::QUEUED, took.as_millis());
    if took > RECOVERED_WITHIN {
        println!("  TOO LATE: the limit is {RECOVERED_WITHIN:?}");
    }
    is_well && took <= RECOVERED_WITHIN
}

/// Restarts in order, then kills, each with what clients saw.
fn leaders_go(arguments: &Arguments, program: &Path, nodes: usize, times: &mut PublishedTimes) -> bool {
    if arguments.kills == 0 && arguments.requests == 0 && arguments.losses == 0 && arguments.without_quorum_loss {
        return true;
    }
    let mut is_well = true;
    let network = Network::new(nodes);
    let mut cluster = Cluster::start_on(&network, program.to_owned(), nodes, arguments.profile.options());
    if arguments.requests > 0 {
        println!("  all nodes are restarted, one after the other");
        let seen =
            rolling::restart_all_with(&mut cluster, arguments.rate.into(), arguments.requests, STALE, arguments.mix());
        println!("{seen}");
        times.add(nodes, "slowest request", seen.answered.iter().max().copied());
        is_well &= seen.wrong.is_empty();
    }
    let mut median = None;
    if arguments.kills > 0 {
        println!("  leaders are killed");
        let seen = failover::kill_leaders(&mut cluster, arguments.kills);
        is_well &= are_hardly_missed(&seen, arguments.profile);
        times.add(nodes, "failover", seen.writes.median());
        median = seen.writes.median().max(seen.accepted.median());
    }
    if arguments.losses > 0 {
        println!("  nodes are lost with accepted work");
        let seen = takeover::lose_nodes(&mut cluster, arguments.losses, RECORDED_WITHIN);
        println!("{seen}");
        times.add(nodes, "recovery", seen.recorded.0.iter().max().copied());
        is_well &= seen.wrong.is_empty();
    }
    if arguments.losses > 0 && nodes >= 5 {
        println!("  nodes are lost with accepted work while the leader loses packets");
        let losses = arguments.losses.div_ceil(2);
        let seen = takeover::lose_nodes_under_lossy_leader(&mut cluster, &network, losses, RECORDED_WITHIN);
        println!("{seen}");
        is_well &= seen.wrong.is_empty();
    }
    if !arguments.without_quorum_loss {
        is_well &= refuses_in_time(&mut cluster);
    }
    if !is_well {
        println!("  the logs of the nodes are in {}", chaos::keep_logs(&cluster, rand::random()).display());
    }
    drop(cluster);
    if let Some(median) = median {
        is_well &= arguments.without_etcd || beats_etcd(&network, arguments.kills.min(20), median, times);
    }
    is_well
}

/// Kills a majority.
fn refuses_in_time(cluster: &mut Cluster) -> bool {
    let times = quorum::lose_majority(cluster);
    println!("  writes refused without a majority: {times}");
    let in_time = times.are_within(REFUSED_WITHIN, REFUSED_WITHIN);
    if !in_time {
        println!("  TOO LATE: the limit is {REFUSED_WITHIN:?}");
    }
    in_time
}

fn are_hardly_missed(seen: &failover::Failover, profile: Profile) -> bool {
    println!("{seen}");
    let [half, all] = profile.failover_limits();
    let in_time = [&seen.writes, &seen.accepted].iter().all(|times| times.are_within(half, all));
    if !in_time {
        println!("  TOO LATE: half of these times may be {half:?}, and none more than {all:?}");
    }
    in_time && seen.wrong.is_empty()
}

/// Kills etcd's leaders on the same hosts, and compares its median failover time with Whisp's.
fn beats_etcd(network: &Network, kills: usize, median: Duration, published: &mut PublishedTimes) -> bool {
    let Some(mut etcd) = Etcd::start(network.hosts()) else {
        println!("  NOTHING TO COMPARE WITH: there is no etcd here (--without-etcd does without)");
        return false;
    };
    let times = etcd.kill_leaders(kills);
    println!("  etcd's first write: {times}");
    published.add(network.hosts().len(), "failover of etcd", times.median());
    let is_faster = times.median() > Some(median);
    if !is_faster {
        println!("  TOO LATE: etcd's median is lower");
    }
    is_faster
}

fn operator_schedule(arguments: &Arguments, program: &Path, nodes: usize) -> bool {
    if arguments.skips_operator() && !arguments.operator {
        return true;
    }
    println!("  an operator's schedule");
    let report = operator::run(&operator::Plan {
        program: program.to_owned(),
        previous: arguments.previous.clone(),
        nodes,
        profile: arguments.profile.name(),
        steps: Step::all().iter().copied().filter(|step| arguments.takes(*step)).collect(),
        time: Duration::from_secs(arguments.seconds),
        seed: arguments.seed.unwrap_or_else(rand::random),
    });
    println!("{report}");
    report.wrong.is_empty()
}

fn zone_loss(arguments: &Arguments, program: &Path) -> bool {
    println!("9 nodes\n  each of three zones is killed");
    let seed = arguments.seed.unwrap_or_else(rand::random);
    let report = operator::lose_each_zone(program.to_owned(), arguments.profile.name(), seed);
    println!("{report}");
    report.wrong.is_empty()
}

fn partial_faults(arguments: &Arguments, program: &Path, nodes: usize) -> bool {
    if !arguments.partial && (arguments.without_partial || arguments.without_flows || arguments.seconds == 0) {
        return true;
    }
    println!("  partial faults");
    let plan = partial::Plan {
        program: program.to_owned(),
        voters: nodes,
        like: arguments.profile.options(),
        pace: partial::Pace::Timed(Duration::from_secs(arguments.fault_seconds)),
        seed: arguments.seed.unwrap_or_else(rand::random),
    };
    let kinds = if arguments.faults.is_empty() { partial::Kind::value_variants() } else { &arguments.faults };
    let cases = partial::random_cases(plan.seed, kinds, Duration::from_secs(arguments.seconds));
    let cases = cases.map(|case| partial::Case { step: case.step.filter(|_| !arguments.without_operator), ..case });
    let wrong = partial::run(&plan, cases);
    println!("  {wrong}");
    wrong.is_empty()
}

fn random_faults(arguments: &Arguments, program: &Path, nodes: usize) -> bool {
    if arguments.seconds == 0 {
        return true;
    }
    println!("  random faults");
    let plan = Plan {
        program: program.to_owned(),
        nodes,
        like: arguments.profile.options(),
        faults: faults::ALL,
        time: Duration::from_secs(arguments.seconds),
        stale: STALE,
        recorded_within: RECORDED_WITHIN,
        seed: arguments.seed.unwrap_or_else(rand::random),
    };
    let report = chaos::run_with(&plan, arguments.mix());
    println!("{report}");
    report.wrong.is_empty()
}

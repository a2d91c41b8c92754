//! `./dev chaos`: everything that a cluster has to survive, as long as one likes, and what it took.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use clap::Parser;
use cluster_tests::{
    chaos::{self, Mix, Plan, backlog, etcd::Etcd, failover, faults, overload, quorum, rolling, takeover},
    cluster::{Cluster, USUAL, with_config},
    machine,
    network::Network,
};

/// How long nobody may take a write after its leader was killed: half of the times, and ever.
const NO_LEADER: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(1)];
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
    /// Seconds of random faults
    #[arg(long, default_value_t = 300)]
    seconds: u64,
    /// Of the random faults [default: another each time]
    #[arg(long)]
    seed: Option<u64>,
    /// How often leaders are killed; etcd's, too, to compare with, but at most 20 times
    #[arg(long, default_value_t = 100)]
    kills: usize,
    /// How often nodes are lost with accepted work
    #[arg(long, default_value_t = 2 * takeover::CASES)]
    losses: usize,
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
}

impl Arguments {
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
    let program = arguments.whisp.clone().unwrap_or_else(|| {
        let here = std::env::current_exe().unwrap_or_default();
        here.with_file_name("whisp-node")
    });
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
    let is_well = arguments.without_single_node || single_node(program);
    arguments.nodes.iter().fold(is_well, |is_well, nodes| {
        println!("{nodes} nodes");
        let nodes = usize::from(*nodes);
        // Each tells more, whatever the other said.
        is_well & leaders_go(arguments, program, nodes) & random_faults(arguments, program, nodes)
    })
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
fn leaders_go(arguments: &Arguments, program: &Path, nodes: usize) -> bool {
    if arguments.kills == 0 && arguments.requests == 0 && arguments.losses == 0 && arguments.without_quorum_loss {
        return true;
    }
    let mut is_well = true;
    let network = Network::new(nodes);
    let mut cluster = Cluster::start_on(&network, program.to_owned(), nodes, with_config(USUAL));
    if arguments.requests > 0 {
        println!("  all nodes are restarted, one after the other");
        let seen =
            rolling::restart_all_with(&mut cluster, arguments.rate.into(), arguments.requests, STALE, arguments.mix());
        println!("{seen}");
        is_well &= seen.wrong.is_empty();
    }
    if arguments.kills > 0 {
        is_well &= are_hardly_missed(&mut cluster, arguments.kills);
    }
    if arguments.losses > 0 {
        println!("  nodes are lost with accepted work");
        let seen = takeover::lose_nodes(&mut cluster, arguments.losses, RECORDED_WITHIN);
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
    if arguments.kills > 0 {
        is_well &= arguments.without_etcd || can_be_compared(&network, arguments.kills.min(20));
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

/// Kills leaders.
fn are_hardly_missed(cluster: &mut Cluster, kills: usize) -> bool {
    println!("  leaders are killed");
    let seen = failover::kill_leaders(cluster, kills);
    println!("{seen}");
    let [half, all] = NO_LEADER;
    let in_time = [&seen.writes, &seen.accepted].iter().all(|times| times.are_within(half, all));
    if !in_time {
        println!("  TOO LATE: half of these times may be {half:?}, and none more than {all:?}");
    }
    in_time && seen.wrong.is_empty()
}

/// Kills etcd's, on the same hosts.
fn can_be_compared(network: &Network, kills: usize) -> bool {
    let Some(mut etcd) = Etcd::start(network.hosts()) else {
        println!("  NOTHING TO COMPARE WITH: there is no etcd here (--without-etcd does without)");
        return false;
    };
    println!("  etcd's first write: {}", etcd.kill_leaders(kills));
    true
}

fn random_faults(arguments: &Arguments, program: &Path, nodes: usize) -> bool {
    if arguments.seconds == 0 {
        return true;
    }
    println!("  random faults");
    let plan = Plan {
        program: program.to_owned(),
        nodes,
        like: with_config(USUAL),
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

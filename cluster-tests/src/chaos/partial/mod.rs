//! Links, disks or a log half work for a long time. Meanwhile all work must progress, and the status must be true.
//!
//! | module | what it does |
//! | --- | --- |
//! | `cases` | the kinds of faults, victims and steps, and their random schedule |
//! | `testbed` | the cluster with its network and disks |
//! | `fault` | picks the victims of a case, injects its fault and repairs it |
//! | `steps` | stops what the cluster says that it can spare |
//! | `load`, `probe`, `tenant` | run jobs of every workload in every shard, and measure their stalls |
//! | `queue` | gives a node unstarted work, and measures how soon that starts |
//! | `truth` | compares the status, the tolerance and `can-stop` with the fault |
//! | `round` | one case, from its injection to the recovery |
//!
//! A *witness* is a node that neither the fault nor the step touches. `docs/internals/partial-faults.md` has the rules.

mod cases;
mod fault;
mod load;
mod probe;
mod queue;
mod round;
mod steps;
mod tenant;
mod testbed;
mod truth;

use std::{
    net::SocketAddr,
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use rand::{SeedableRng, rngs::StdRng};

pub use self::cases::{Case, Kind, Step, Target, random_cases};
use self::{load::Load, round::Round, testbed::Testbed};
use super::{
    Clients, Findings, HURRY, SetOnDrop, keep_logs, maps::Maps, registers::Registers, retries::Retries, shortfall,
};
use crate::node::{Options, TestNode};

/// The timeout for anything that has no limit of its own.
const DEADLINE: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between two requests of the clients that check safety.
const THINK_TIME: Duration = Duration::from_secs(1);

/// One run.
#[derive(Debug, Clone)]
pub struct Plan {
    pub program: PathBuf,
    /// The nodes that store data, 3 to 5. Half as many compute nodes join them.
    pub voters: usize,
    pub like: Options,
    pub pace: Pace,
    pub seed: u64,
}

/// How long a fault lasts.
#[derive(Debug, Clone, Copy)]
pub enum Pace {
    /// For this time, during which the status is checked continuously.
    Timed(Duration),
    /// Until the status has been true once and every workload has progressed.
    UntilSeen,
}

/// Runs `cases` in turn on one cluster. Call it from within [`crate::machine::own`].
///
/// # Panics
/// If the cluster does not start.
pub fn run(plan: &Plan, cases: impl IntoIterator<Item = Case>) -> Findings {
    println!("    seed {}", plan.seed);
    let mut testbed = Testbed::start(plan);
    let mut wrong = Findings::default();
    // The helpers for nodes and clients panic on a failure, which must not discard the findings and the logs.
    match catch_unwind(AssertUnwindSafe(|| run_under_load(plan, cases, &mut testbed, &mut wrong))) {
        Ok(Ok(())) => {}
        Ok(Err(error)) => wrong.misses.push(format!("the run ended early: {error:#}")),
        Err(_) => wrong.misses.push("the run ended with the panic above".to_owned()),
    }
    for node in &testbed.cluster.nodes {
        wrong.misses.extend(node.log().lines().find(|line| line.contains("panicked")).map(str::to_owned));
    }
    if !wrong.is_empty() {
        println!("    the logs of the nodes are in {}", keep_logs(&testbed.cluster, rand::random()).display());
    }
    wrong
}

/// The probes of `load` use a victim only if it must serve, whereas the clients that check safety use all nodes.
fn run_under_load(
    plan: &Plan,
    cases: impl IntoIterator<Item = Case>,
    testbed: &mut Testbed,
    wrong: &mut Findings,
) -> Result<()> {
    let nodes = &testbed.cluster.nodes;
    let (retries, maps) = (Retries::create(nodes, HURRY), Maps::create(nodes, HURRY));
    let (entities, state) = (Registers::default(), Registers::default());
    let load = Load::create(&testbed.cluster);
    let addresses: Vec<SocketAddr> = nodes.iter().map(TestNode::address).collect();
    let clients = Clients { think_time: THINK_TIME, ..Clients::new(&addresses, nodes[0].key(), Duration::ZERO) };
    let rng = |client: u64| StdRng::seed_from_u64(plan.seed ^ (client << 48));
    let outcome = thread::scope(|scope| {
        let _over = [SetOnDrop(&clients.is_over), SetOnDrop(&load.control.is_over)];
        scope.spawn(|| entities.use_them(&clients, rng(1)));
        scope.spawn(|| entities.use_them(&clients, rng(2)));
        scope.spawn(|| state.use_as_state(&clients, rng(3)));
        scope.spawn(|| state.use_as_state(&clients, rng(4)));
        scope.spawn(|| retries.send(&clients, rng(5)));
        scope.spawn(|| maps.send(&clients, rng(6)));
        load.spawn(scope);
        load.await_progress(DEADLINE).context("before the first fault")?;
        let mut rng = rng(7);
        for case in cases {
            Round::new(testbed, &load, plan.pace, case, &mut rng)?.play(wrong)?;
        }
        anyhow::Ok(())
    });
    for (name, registers) in [("entities", entities), ("state", state)] {
        let (operations, violations) = registers.check();
        wrong.violations.extend(violations.iter().map(|violation| format!("{name}: {violation}")));
        wrong.misses.extend(shortfall(operations, 1.0, &format!("operations on {name} were checked")));
    }
    outcome?;
    wrong.extend(load.check());
    wrong.extend(retries.check(Duration::ZERO));
    wrong.extend(maps.check());
    let different = testbed.cluster.nodes[0].different_copies();
    wrong.violations.extend(different.iter().map(|group| format!("copies differ: {group}")));
    Ok(())
}

/// Repeats `attempt` until it succeeds. Returns its last error if that does not happen `within` that time.
fn poll<T>(within: Duration, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + within;
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => thread::sleep(POLL_INTERVAL),
            outcome => return outcome.with_context(|| format!("after {within:?}")),
        }
    }
}

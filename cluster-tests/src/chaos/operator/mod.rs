//! A cluster under a light load while an operator works on it, often at the wrong moment.
//!
//! `schedule` draws rounds from the seed, and `steps` carries them out on a `fleet` of servers. `service` checks that
//! the cluster serves or says why not, and `ledger` that no acknowledged write is lost. `docs/internals/operator-test.md`
//! has the details. `zone_loss` is a fixed scenario with the same load and checks.

mod fleet;
mod ledger;
mod schedule;
mod server;
mod service;
mod steps;
mod zone_loss;

use std::{collections::BTreeMap, fmt, fs, net::SocketAddr, path::PathBuf, thread, time::Duration};

use anyhow::{Context, Result, ensure};
use rand::{SeedableRng, rngs::StdRng};

use self::{fleet::Fleet, ledger::Ledger, schedule::Schedule, server::Role, steps::Operator};
pub use self::{schedule::Step, zone_loss::lose_each_zone};
use super::{Clients, Findings, SetOnDrop, items, registers::Registers, shortfall};

/// How long any expected state may take to come about. The run checks outcomes, not speed.
const DEADLINE: Duration = Duration::from_secs(90);
/// The pause between two requests of a client.
const THINK_TIME: Duration = Duration::from_millis(200);

/// One run.
#[derive(Debug, Clone)]
pub struct Plan {
    pub program: PathBuf,
    /// The previous release, which then creates the cluster. `None`: the cluster is restored from that release's fixture.
    pub previous: Option<PathBuf>,
    /// The schedule needs 3 to 5.
    pub nodes: usize,
    /// The value of `raft.profile`.
    pub profile: &'static str,
    pub steps: Vec<Step>,
    /// Minimum duration. The run continues until it has taken each of the steps.
    pub time: Duration,
    pub seed: u64,
}

/// The outcome of a run.
#[derive(Debug, Default)]
pub struct Report {
    /// Completed rounds by step.
    pub rounds: BTreeMap<Step, usize>,
    /// Acknowledged writes that were read back.
    pub writes: usize,
    /// Operations on entities and state that were checked for linearizability.
    pub operations: usize,
    pub wrong: Findings,
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { rounds, writes, operations, wrong } = self;
        if !rounds.is_empty() {
            writeln!(formatter, "  {} rounds: {rounds:?}", rounds.values().sum::<usize>())?;
        }
        writeln!(formatter, "  {writes} writes read back; {operations} operations checked for linearizability")?;
        write!(formatter, "  {wrong}")
    }
}

/// Runs `plan` on loopback. The first round that fails ends the run, because the next would need a whole cluster.
///
/// # Panics
/// If a process cannot be started or stopped.
pub fn run(plan: &Plan) -> Report {
    run_script(
        plan,
        |fleet| fleet.found(plan),
        |fleet, ledger, clients, report| follow_schedule(plan, fleet, ledger, clients, report),
    )
}

/// Starts the first node with `found`, adds the others, and runs `script` under load.
fn run_script(
    plan: &Plan,
    found: impl FnOnce(&mut Fleet) -> Result<()>,
    script: impl FnOnce(&mut Fleet, &Ledger, &Clients, &mut Report) -> Result<()>,
) -> Report {
    println!("    seed {}", plan.seed);
    let mut fleet = Fleet::new(plan);
    let mut report = Report::default();
    if let Err(error) = found(&mut fleet).and_then(|()| run_under_load(plan, &mut fleet, &mut report, script)) {
        report.wrong.misses.push(format!("{error:#}"));
    }
    for server in fleet.servers.iter_mut().chain([&mut fleet.outsider]) {
        server.kill(Role::Spare);
        if let Some(line) = server.node.log().lines().find(|line| line.contains("panicked")) {
            report.wrong.misses.push(format!("{}: {line}", server.name));
        }
    }
    if !report.wrong.is_empty() {
        println!("    the logs of the nodes are in {}", keep_logs(&fleet).expect("logs can be copied").display());
    }
    report
}

fn run_under_load(
    plan: &Plan,
    fleet: &mut Fleet,
    report: &mut Report,
    script: impl FnOnce(&mut Fleet, &Ledger, &Clients, &mut Report) -> Result<()>,
) -> Result<()> {
    let ledger = Ledger::create(fleet.any_member()?, fleet.shards)?;
    fleet.refill()?;
    let nodes: Vec<SocketAddr> = fleet.servers.iter().map(|server| server.node.address()).collect();
    let clients = Clients { think_time: THINK_TIME, ..Clients::new(&nodes, &ledger.keys[0], plan.time) };
    let (entities, state) = (Registers::default(), Registers::default());
    let rng = |client: u64| StdRng::seed_from_u64(plan.seed ^ (client << 48));
    let outcome = thread::scope(|scope| {
        scope.spawn(|| ledger.keep_writing(&clients, &nodes, rng(1)));
        scope.spawn(|| entities.use_them(&clients, rng(2)));
        scope.spawn(|| entities.use_them(&clients, rng(3)));
        scope.spawn(|| state.use_as_state(&clients, rng(4)));
        scope.spawn(|| state.use_as_state(&clients, rng(5)));
        let _over = SetOnDrop(&clients.is_over);
        script(fleet, &ledger, &clients, report)
    });
    for (name, registers) in [("entities", entities), ("state", state)] {
        let (operations, violations) = registers.check();
        report.operations += operations;
        report.wrong.violations.extend(violations.iter().map(|violation| format!("{name}: {violation}")));
        report.wrong.misses.extend(shortfall(operations, 1.0, &format!("operations on {name} were checked")));
    }
    report.wrong.violations.extend(ledger.starts.violations(&[]));
    outcome?;
    // A later round may have lost what an earlier one read back.
    report.writes = 0;
    read_back(fleet, &ledger, report)
}

fn follow_schedule(
    plan: &Plan,
    fleet: &mut Fleet,
    ledger: &Ledger,
    clients: &Clients,
    report: &mut Report,
) -> Result<()> {
    if !plan.steps.contains(&Step::Finalize) && plan.steps.iter().any(|step| step.needs_finalize()) {
        fleet.wait("the newest level", |fleet| fleet.any_member()?.command(steps::FINALIZE))?;
    }
    for (number, round) in Schedule::new(plan.seed, plan.nodes, &plan.steps).enumerate() {
        if number >= plan.steps.len() && clients.began.elapsed() >= plan.time {
            break;
        }
        let name = || format!("round {} ({:?}, {:?})", number + 1, round.step, round.moment);
        Operator::new(fleet, ledger, clients, &round).play().with_context(name)?;
        read_back(fleet, ledger, report).with_context(name)?;
        *report.rounds.entry(round.step).or_default() += 1;
    }
    Ok(())
}

/// Reads back the writes that `report` does not count yet.
fn read_back(fleet: &Fleet, ledger: &Ledger, report: &mut Report) -> Result<()> {
    let nodes: Vec<SocketAddr> = fleet.members().map(|server| server.node.address()).collect();
    let acknowledged = ledger.acknowledged();
    let lost = ledger.lost(&nodes, report.writes)?;
    report.writes = acknowledged;
    report.wrong.violations.extend_from_slice(&lost);
    ensure!(lost.is_empty(), "{} acknowledged writes are lost", lost.len());
    Ok(())
}

fn keep_logs(fleet: &Fleet) -> Result<PathBuf> {
    let folder = tempfile::Builder::new().prefix("whisp-operator-").tempdir()?.keep();
    for server in fleet.servers.iter().chain([&fleet.outsider]) {
        fs::write(folder.join(format!("{}.log", server.name)), server.node.log())?;
    }
    Ok(folder)
}

//! Nine nodes in three zones, of which each is killed in turn under load.

use std::{
    net::SocketAddr,
    path::PathBuf,
    sync::OnceLock,
    thread::{self, sleep},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};

use super::{
    DEADLINE, Plan, Report,
    fleet::{Fleet, ZONES},
    ledger::{Ledger, Write},
    read_back, run_script, service,
    steps::VERIFY,
};
use crate::chaos::Clients;

const NODES: usize = 9;
/// From the kill until every group has taken a write. A later write is a timing finding.
const TARGET: Duration = Duration::from_secs(3);
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(100);

/// Runs the scenario on loopback, and prints how long writes took to resume.
///
/// # Panics
/// If a process cannot be started or stopped.
pub fn lose_each_zone(program: PathBuf, profile: &'static str, seed: u64) -> Report {
    let plan = Plan { program, previous: None, nodes: NODES, profile, steps: Vec::new(), time: Duration::ZERO, seed };
    run_script(&plan, Fleet::found_in_zone, |fleet, ledger, clients, report| {
        for zone in ZONES {
            lose(zone, fleet, ledger, clients, report).with_context(|| format!("zone {zone}"))?;
        }
        Ok(())
    })
}

fn lose(zone: &str, fleet: &mut Fleet, ledger: &Ledger, clients: &Clients, report: &mut Report) -> Result<()> {
    let doomed = fleet.members().find(|server| server.settings.zone == Some(zone)).context("the zone is empty")?;
    let doomed = doomed.node.address();
    service::check(fleet, ledger)?;
    fleet.wait("an upload of code", |_| ledger.write(doomed, 0, Write::Code))?;

    let killed = Instant::now();
    fleet.kill_zone(zone);
    let (outage, group) = longest_outage(fleet, ledger, killed)?;
    let summary = format!("without zone {zone}, writes resumed after {} ms, last in {group}", outage.as_millis());
    clients.say(&summary);
    if outage > TARGET {
        report.wrong.timing.push(format!("{summary}; the limit is {TARGET:?}"));
    }
    ensure!(service::check(fleet, ledger)? == 0, "a node reports a lost quorum");
    // The two remaining zones must have everything.
    report.writes = 0;
    read_back(fleet, ledger, report)?;

    fleet.restart_killed()?;
    fleet.refill()?;
    fleet.wait("equal replicas", |fleet| fleet.any_member()?.command(VERIFY).map(drop))
}

/// The time from `killed` until every group has taken a write, and the last group.
fn longest_outage(fleet: &Fleet, ledger: &Ledger, killed: Instant) -> Result<(Duration, String)> {
    let survivors: Vec<SocketAddr> = fleet.members().map(|server| server.node.address()).collect();
    let probes: Vec<_> = ledger.probes().map(|probe| (probe, OnceLock::new())).collect();
    let pending = || probes.iter().filter(|(_, resumed)| resumed.get().is_none());
    thread::scope(|scope| {
        for node in survivors.iter().cycle().take_while(|_| pending().next().is_some() && killed.elapsed() < DEADLINE) {
            // No attempt waits for an earlier one, which may have gone to a dead leader.
            for ((_, shard, write), resumed) in pending() {
                scope.spawn(move || {
                    if ledger.write(*node, *shard, *write).is_ok() {
                        resumed.get_or_init(|| killed.elapsed());
                    }
                });
            }
            sleep(ATTEMPT_INTERVAL);
        }
    });
    let mut outages = Vec::new();
    for ((group, ..), resumed) in probes {
        let outage = resumed.into_inner().with_context(|| format!("{group} took no write for {DEADLINE:?}"))?;
        outages.push((outage, group));
    }
    outages.into_iter().max().context("there is no group")
}

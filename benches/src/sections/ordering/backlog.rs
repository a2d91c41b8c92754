//! Whether an ordered event costs the same at ten times the backlog.

use std::path::Path;

use anyhow::Context;

use super::{
    CLIENTS, WHISP, scaled,
    workload::{MANY_KEYS, ONE_KEY, Workload, WorkloadNode},
};
use crate::{
    process,
    report::{Budget, Rounds, Row, Section, median},
    sections::Bench,
};

/// Room for two containers. They run events much more slowly than the node accepts them, so a burst becomes a backlog.
const MEMORY: &str = "512MB";
/// Each workload with the events of its smaller burst.
const BURSTS: [(Workload, u64); 2] = [(MANY_KEYS, 2_000), (ONE_KEY, 500)];
const GROWTH: u64 = 10;
/// The highest ratio of costs that counts as flat. It allows for noise.
const MAX_COST_RATIO: f64 = 1.2;

pub(super) async fn measure(bench: &Bench, binary: &Path, section: &mut Section) -> anyhow::Result<()> {
    for (workload, events) in BURSTS {
        let events = scaled(bench, events);
        let node = WorkloadNode::start(bench, binary, "ordering-backlog", MEMORY, workload).await?;
        // Cold starts would raise the cost of the smaller burst, and so hide growth.
        node.run(CLIENTS, 2 * events).await?;
        let mut small = BurstSeries::new(workload, events);
        let mut large = BurstSeries::new(workload, GROWTH * events);
        for _ in 0..bench.rounds(2, 1) {
            small.measure(&node).await?;
            large.measure(&node).await?;
            small.measure(&node).await?;
        }
        node.verify_and_stop().await?;

        let small = small.report(None, section);
        let large = large.report(Some(&small), section);
        let cpu_us = |row: &Row| row.node_cpu_us.context("no CPU time was measured");
        let time_ratio = small.per_second / large.per_second;
        let cpu_ratio = cpu_us(&large)? / cpu_us(&small)?;
        for (cost, ratio) in [("time", time_ratio), ("node CPU", cpu_ratio)] {
            let what = format!("{}: {cost} per event at {GROWTH} times the backlog", workload.name);
            section.budgets.push(Budget::at_most(what, ratio, MAX_COST_RATIO, "x"));
        }
    }
    Ok(())
}

/// The measured bursts of one size.
struct BurstSeries {
    events: u64,
    rounds: Rounds,
    backlogs: Vec<f64>,
}

impl BurstSeries {
    fn new(workload: Workload, events: u64) -> Self {
        let name = format!("{}, burst of {events}", workload.row_name(WHISP));
        Self { events, rounds: Rounds::new(name, "2 containers"), backlogs: Vec::new() }
    }

    async fn measure(&mut self, node: &WorkloadNode) -> anyhow::Result<()> {
        let cpu_before = process::cpu_time(node.whisp.pid())?;
        let drained = node.run(CLIENTS, self.events).await?;
        let cpu = process::cpu_time(node.whisp.pid())?.saturating_sub(cpu_before);
        self.rounds.add_with_cpu(drained.sample, cpu);
        self.backlogs.push(drained.backlog as f64);
        Ok(())
    }

    /// Adds the results to `section`, and returns their row.
    fn report(self, floor: Option<&Row>, section: &mut Section) -> Row {
        let row = self.rounds.row(floor);
        section.add_fact(format!("{}, backlog reached", row.system), median(self.backlogs), "events");
        section.add_fact(format!("{}, time per event", row.system), 1e6 / row.per_second, "us");
        section.rows.push(row.clone());
        row
    }
}

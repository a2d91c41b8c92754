//! Prints the waits, cold starts and shares of fixed workloads, for comparing one scheduler with another:
//!
//! ```sh
//! ./dev test -p whisp-containers --lib simulation::report --run-ignored only --no-capture
//! ```

use std::collections::BTreeMap;

use super::{
    cluster::simulate,
    statistics::Statistics,
    workload::{Lane, NodeSize, Workload, scenarios},
};

const SEEDS: u64 = 40;
const LAYOUTS: [(&str, &[NodeSize]); 4] = [
    ("1 small", scenarios::SMALL_NODE),
    ("1 large", scenarios::LARGE_NODE),
    ("3 equal", scenarios::EQUAL_NODES),
    ("3 unequal", scenarios::UNEQUAL_NODES),
];
const COLUMNS: [&str; 11] = [
    "call",
    "call p99",
    "accepted",
    "recovered",
    "item",
    "later map",
    "finish",
    "cold",
    "forwards",
    "missed",
    "behind",
];
const LEGEND: &str = "\
Times are in ms. A wait lasts until the job's code begins, and is a mean unless marked. Rows of several seeds pool their
waits, and add up finish, cold and forwards. missed: the most starts in other lanes while one lane got none. behind: the
most later jobs of its lane that overtook one job. later map: the items of all maps but the first. Shares are of the
container time while at least two, and at least three, namespaces wait.";

#[test]
#[ignore = "prints a table"]
fn print() {
    println!("\n{LEGEND}\n");
    print_line("workload", "nodes", COLUMNS.map(String::from), "shares; faults (runs)");
    for (name, scenario) in scenarios::ALL {
        for (layout, nodes) in LAYOUTS {
            print_row(name, layout, [scenario(nodes)].into_iter());
        }
    }
    print_row("admission mixes", "1", (0..SEEDS).map(scenarios::admission_mix));
    for count in 1..=3 {
        let mixes = (0..).map(scenarios::queue_mix).filter(|mix| mix.nodes.len() == count);
        print_row("queue mixes", &count.to_string(), mixes.take(SEEDS as usize));
    }
}

fn print_row(name: &str, layout: &str, workloads: impl Iterator<Item = Workload>) {
    let runs = Vec::from_iter(workloads.map(|workload| simulate(&workload)));
    let waits = |is_included: fn(Lane) -> bool| {
        let all = runs.iter().flat_map(|run| &run.waits_ms);
        Vec::from_iter(all.filter(|(lane, _)| is_included(*lane)).map(|(_, ms)| *ms))
    };
    let sum = |of: fn(&Statistics) -> u64| Some(runs.iter().map(of).sum());
    let max = |of: fn(&Statistics) -> usize| runs.iter().map(|run| of(run) as u64).max();
    let cells = [
        mean(&waits(|lane| lane == Lane::Caller)),
        p99(waits(|lane| lane == Lane::Caller)),
        mean(&waits(|lane| lane == Lane::Accepted)),
        mean(&waits(|lane| lane == Lane::Recovered)),
        mean(&waits(|lane| matches!(lane, Lane::Map(_)))),
        mean(&waits(|lane| matches!(lane, Lane::Map(1..)))),
        sum(|run| run.end_ms),
        sum(|run| run.cold_starts as u64),
        sum(|run| run.forwards as u64),
        max(|run| run.order.most_missed_turns),
        max(|run| run.order.most_later_starts),
    ];
    let cells = cells.map(|cell| cell.map_or("-".to_owned(), |number| number.to_string()));
    print_line(name, layout, cells, &[shares(&runs, 2), shares(&runs, 3), faults(&runs)].concat().join(" "));
}

fn print_line(name: &str, layout: &str, cells: [String; COLUMNS.len()], notes: &str) {
    let cells = cells.map(|cell| format!("{cell:>10}")).concat();
    println!("{name:<21}{layout:<10}{cells}  {notes}");
}

fn mean(waits: &[u64]) -> Option<u64> {
    waits.iter().sum::<u64>().checked_div(waits.len() as u64)
}

fn p99(mut waits: Vec<u64>) -> Option<u64> {
    waits.sort_unstable();
    waits.get(waits.len() * 99 / 100).copied()
}

/// Each namespace's share of the container time while at least `rivals` namespaces waited.
fn shares(runs: &[Statistics], rivals: usize) -> Vec<String> {
    let mut times: BTreeMap<&str, u64> = BTreeMap::new();
    for (name, totals) in runs.iter().flat_map(|run| &run.namespaces) {
        totals.contended_ms.range(rivals..).for_each(|(_, ms)| *times.entry(name).or_default() += ms);
    }
    let total = times.values().sum::<u64>() as f64;
    let heading = (!times.is_empty()).then(|| format!("{rivals}+:"));
    let shares = times.iter().map(|(name, ms)| format!("{name}={:.1}%", 100.0 * *ms as f64 / total));
    heading.into_iter().chain(shares).collect()
}

fn faults(runs: &[Statistics]) -> Vec<String> {
    let mut counts = BTreeMap::new();
    for fault in runs.iter().flat_map(|run| run.faults.keys()) {
        *counts.entry(fault).or_insert(0) += 1;
    }
    counts.iter().map(|(fault, count)| format!("{fault:?}({count})")).collect()
}

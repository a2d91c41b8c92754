//! A capacity model for clusters that cannot be measured on one machine.
//!
//! Costs per call come from a saved report. How often calls are forwarded comes from the placement simulation
//! (`node/runtime/containers/examples/placement/`). The model multiplies them, and labels each figure with its source.

use anyhow::{Context, ensure};
use serde::Deserialize;

use crate::{
    report::number,
    saved::{Report, Row},
    sections::{cluster, nodes, scaling},
};

/// The CPU times of the functions for which capacity is computed.
const FUNCTION_CPU_MS: [f64; 3] = [1.0, 10.0, 100.0];
/// The upper limit of `raft.shards`.
const MAX_SHARDS: f64 = 64.0;

/// One run of the placement simulation.
#[derive(Debug, Deserialize)]
pub struct Simulated {
    nodes: u32,
    cores_per_node: u32,
    /// The fraction of all cores that activations use.
    load: f64,
    /// Includes forwards that the peer refuses.
    forwards_per_call: f64,
    cold_fraction: f64,
    /// Relative to a scheduler that knows the current state of every node.
    throughput_ratio: f64,
    p99_ratio: f64,
}

/// Measured on three nodes. CPU times are the sum over all three, so they include replication.
#[derive(Debug)]
struct Costs {
    blocking_cpu_us: f64,
    accepted_cpu_us: f64,
    forward_cpu_us: f64,
    /// Rates of one namespace, and so of one shard.
    shard_blocking_rate: f64,
    shard_accepted_rate: f64,
    entity_write_rate: f64,
    /// What each node beyond three adds to a call. `None` without the section `nodes`.
    cpu_per_node_us: Option<f64>,
}

impl Costs {
    fn from_report(report: &Report) -> anyhow::Result<Costs> {
        // The last row of a system is the one with the most clients.
        let figure = |section: &str, system: &str, field: fn(&Row) -> Option<f64>| {
            let value = report.rows(section).filter(|row| row.system == system).last().and_then(field);
            value.with_context(|| format!("the report lacks \"{system}\"; run `./dev bench cluster scaling`"))
        };
        let cpu = |section, system| figure(section, system, |row| row.node_cpu_us);
        let rate = |section, system| figure(section, system, |row| row.per_second);
        let calls = report.rows("nodes").filter(|row| row.system == nodes::CALLS);
        let by_size: Vec<f64> = calls.filter_map(|row| row.node_cpu_us).collect();
        let [smallest, .., largest] = nodes::SIZES;
        let growth = by_size.first().zip(by_size.get(nodes::SIZES.len() - 1)).map(|(first, last)| last - first);
        Ok(Costs {
            cpu_per_node_us: growth.map(|growth| growth.max(0.0) / (largest - smallest) as f64),
            blocking_cpu_us: cpu("scaling", scaling::THREE_NODES)?,
            accepted_cpu_us: cpu("scaling", scaling::EXECUTED)?,
            forward_cpu_us: (cpu("cluster", cluster::FORWARDED)? - cpu("cluster", cluster::LOCAL)?).max(0.0),
            shard_blocking_rate: rate("scaling", scaling::THREE_NODES)?,
            shard_accepted_rate: rate("scaling", scaling::EXECUTED)?,
            entity_write_rate: rate("cluster", cluster::WRITES)?,
        })
    }
}

/// What a cluster sustains with one kind of call.
#[derive(Debug, PartialEq)]
struct Capacity {
    calls_per_second: f64,
    /// The shards that its records need.
    shards: f64,
}

/// `call_cpu_us` is the function's CPU time plus the platform's, without forwarding.
fn capacity(cluster: &Simulated, call_cpu_us: f64, forward_cpu_us: f64, shard_rate: f64) -> Capacity {
    let cores = f64::from(cluster.nodes * cluster.cores_per_node) * cluster.load;
    let cpu_bound = cores * 1e6 / (call_cpu_us + cluster.forwards_per_call * forward_cpu_us);
    let calls_per_second = (cpu_bound * cluster.throughput_ratio.min(1.0)).min(MAX_SHARDS * shard_rate);
    Capacity { calls_per_second, shards: (calls_per_second / shard_rate).ceil().min(MAX_SHARDS) }
}

/// Renders the model as Markdown, with a column for each simulated cluster.
///
/// # Errors
/// If the report lacks the sections `cluster` and `scaling`, or nothing was simulated.
pub fn render(report: &Report, clusters: &[Simulated]) -> anyhow::Result<String> {
    ensure!(!clusters.is_empty(), "the simulation has no cluster");
    let costs = Costs::from_report(report)?;
    let mut lines = vec![format!("Measured on three nodes that share {}.", report.machine)];
    lines.extend(report.caveat().map(str::to_owned));
    lines.extend(["", "| Measured | Result |", "| --- | --- |"].map(str::to_owned));
    for (what, value, unit) in [
        ("Node CPU per blocking call, including its replicated record", costs.blocking_cpu_us, " µs"),
        ("Node CPU per executed 202", costs.accepted_cpu_us, " µs"),
        ("Node CPU added by one forward, without batching", costs.forward_cpu_us, " µs"),
        ("Blocking calls of one shard", costs.shard_blocking_rate, "/s"),
        ("Executed 202s of one shard", costs.shard_accepted_rate, "/s"),
        ("Entity writes, which more nodes do not increase", costs.entity_write_rate, "/s"),
    ] {
        lines.push(format!("| {what} | {}{unit} |", number(value)));
    }
    let growth =
        costs.cpu_per_node_us.map_or("not measured; run `./dev bench nodes`".to_owned(), |us| number(us) + " µs");
    lines.push(format!("| Node CPU that each further node adds to a call, from 3 to 25 | {growth} |"));

    lines.push(String::new());
    let mut row = |what: &str, source: &str, cell: &dyn Fn(&Simulated) -> String| {
        lines.push(format!("| {what} | {source} | {} |", clusters.iter().map(cell).collect::<Vec<_>>().join(" | ")));
    };
    let percent = |fraction: f64| format!("{}%", number(100.0 * fraction));
    row("Figure", "Source", &|cluster| format!("{} nodes of {} cores", cluster.nodes, cluster.cores_per_node));
    row("---", "---", &|_| "---".to_owned());
    row("CPU utilization", "Assumed", &|cluster| percent(cluster.load));
    row("Forwards per call", "Simulated", &|cluster| number(cluster.forwards_per_call));
    row("Cold starts", "Simulated", &|cluster| percent(cluster.cold_fraction));
    row("Throughput relative to the oracle", "Simulated", &|cluster| number(cluster.throughput_ratio) + "×");
    row("p99 relative to the oracle", "Simulated", &|cluster| number(cluster.p99_ratio) + "×");
    for (calls, platform_cpu_us, shard_rate) in [
        ("Blocking calls", costs.blocking_cpu_us, costs.shard_blocking_rate),
        ("202s", costs.accepted_cpu_us, costs.shard_accepted_rate),
    ] {
        for function_ms in FUNCTION_CPU_MS {
            row(&format!("{calls} per second, {function_ms} ms of function CPU"), "Computed", &|cluster| {
                let size_cpu_us = costs.cpu_per_node_us.unwrap_or(0.0) * f64::from(cluster.nodes.saturating_sub(3));
                let Capacity { calls_per_second, shards } = capacity(
                    cluster,
                    1e3 * function_ms + platform_cpu_us + size_cpu_us,
                    costs.forward_cpu_us,
                    shard_rate,
                );
                format!("{} (shards: {shards})", number(two_digits(calls_per_second)))
            });
        }
    }
    Ok(lines.join("\n") + "\n")
}

/// Rounds down to two significant digits, because the model has no more.
fn two_digits(value: f64) -> f64 {
    let step = 10_f64.powf(value.log10().floor() - 1.0);
    (value / step).floor() * step
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: Simulated = Simulated {
        nodes: 10,
        cores_per_node: 8,
        load: 0.5,
        forwards_per_call: 2.0,
        cold_fraction: 0.0,
        throughput_ratio: 1.0,
        p99_ratio: 1.0,
    };

    #[test]
    fn capacity_is_bounded_by_cores_and_by_shards() {
        // 40 cores at 1,800 + 2 × 100 µs per call.
        assert_eq!(capacity(&CLUSTER, 1_800.0, 100.0, 6_000.0), Capacity { calls_per_second: 20_000.0, shards: 4.0 });
        assert_eq!(capacity(&CLUSTER, 1_800.0, 100.0, 100.0), Capacity { calls_per_second: 6_400.0, shards: 64.0 });
        let wasteful = Simulated { throughput_ratio: 0.5, ..CLUSTER };
        assert_eq!(capacity(&wasteful, 1_800.0, 100.0, 6_000.0), Capacity { calls_per_second: 10_000.0, shards: 2.0 });
    }

    #[test]
    fn computed_figures_have_two_digits() {
        assert_eq!([58_731.0, 639.9].map(two_digits), [58_000.0, 630.0]);
    }
}

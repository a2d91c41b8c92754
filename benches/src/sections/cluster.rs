//! Three nodes without a runtime: entity writes against etcd on the same disk, and the cost of forwarding.

use std::time::Duration;

use super::{Bench, Options, clients, entities::puts};
use crate::{
    comparison::{Comparison, System},
    endpoint::RoundRobin,
    floor::Runtime,
    load::{Target, open_loop},
    machine::Appends,
    peers::etcd::{self, Etcd},
    report::{Budget, Rounds, Row, Section},
    whisp::{Backend, Whisp},
};

pub(crate) const WRITES: &str = "3 nodes, PUT action";
pub(crate) const LOCAL: &str = "blocking call, run where it comes";
pub(crate) const FORWARDED: &str = "blocking call, run by another node";

const NAME: &str = "cluster";
const CLIENTS: [u32; 3] = [1, 16, 64];
const MEASURE: Duration = Duration::from_millis(900);
/// The open loop of [`super::accept`].
const OPEN_RATE: u32 = 5_000;
const OPEN_CONNECTIONS: u32 = 128;
const OPEN_SETTLE: Duration = Duration::from_millis(200);
const OPEN_MEASURE: Duration = Duration::from_secs(2);
const ACTION: &str = "noop";

pub(super) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    // A multiple of three, so that a single client calls each member equally often.
    let rounds = bench.rounds(6, 3);
    let mut section =
        Section::new(NAME, format!("writes that a majority of three has synced, medians of {rounds} rounds"));
    let mut appends = Appends::open(&bench.folder.join("cluster-appends"))?;
    appends.round(bench.rounds(1_000, 100))?;
    let append = Row::of_timings("append 320 bytes, fdatasync", "1 writer", &appends.latency);
    section.rows.push(append.clone());

    let nodes = bench.start_cluster(NAME, Backend::Simulated).await?;
    let comparison =
        Comparison { clients: &CLIENTS, rounds, duration: bench.time(MEASURE), profiler: options.profiler.as_ref() };
    writes(&comparison, bench, &nodes, &mut section).await?;
    if let Some(node) = nodes.first() {
        node.put_noop(ACTION, Runtime::Nodejs, "nodejs:default").await?;
        forwarding(&Comparison { clients: &[1], ..comparison }, &nodes, &mut section).await?;
        // Last, because accepted work goes on after its 202.
        accepted(bench, node, &append, &mut section).await?;
    }
    nodes.into_iter().try_for_each(Whisp::stop)?;
    Ok(section)
}

pub(super) fn etcd_http_name(etcd: &Etcd) -> String {
    format!("3 members of etcd {}, put over HTTP", etcd.version)
}

async fn writes(
    comparison: &Comparison<'_>,
    bench: &Bench,
    nodes: &[Whisp],
    section: &mut Section,
) -> anyhow::Result<()> {
    let debian = Etcd::start(etcd::DEBIAN, &bench.folder).await?;
    let current = Etcd::start(etcd::CURRENT, &bench.folder).await?;
    let floor = debian.as_ref().map(etcd_http_name).unwrap_or_default();
    let mut systems = Vec::new();
    match &debian {
        Some(etcd) => systems.push(System::new(&floor, etcd.http_puts().await?)),
        None => section.warnings.push("etcd is not installed".to_owned()),
    }
    match &current {
        Some(etcd) => {
            let name = format!("3 members of etcd {}, put over gRPC", etcd.version);
            systems.push(System::new(name, etcd.grpc_puts().await?).against(&floor));
        }
        None => section.warnings.push("a current etcd is not installed".to_owned()),
    }
    if !nodes.is_empty() {
        let puts: RoundRobin<Target> = nodes.iter().map(puts).collect();
        systems.push(System::new(WRITES, puts).against(&floor).on(nodes));
    }
    comparison.run(&systems, section).await?;
    for count in CLIENTS {
        if let Some(ratio) = section.ratio(WRITES, &floor, count) {
            let what = format!("entity writes against etcd's puts, {}", clients(count));
            section.budgets.push(Budget::at_least(what, ratio.rate_ratio, 2.0, "x"));
        }
    }
    Ok(())
}

/// Blocking calls to a node that runs them, and to a drained one, which forwards them.
async fn forwarding(comparison: &Comparison<'_>, nodes: &[Whisp], section: &mut Section) -> anyhow::Result<()> {
    let (drained, drained_name) = (&nodes[0], format!("{NAME}-1"));
    drained.command(&["node", "drain", &drained_name])?;
    let systems = [
        System::new(LOCAL, nodes[1].blocking_calls(ACTION)).on(nodes),
        System::new(FORWARDED, drained.blocking_calls(ACTION)).against(LOCAL).on(nodes),
    ];
    comparison.run(&systems, section).await?;
    drained.command(&["node", "undrain", &drained_name])?;
    if let Some(ratio) = section.ratio(FORWARDED, LOCAL, 1) {
        section.budgets.push(Budget::at_most("p50 added by forwarding", ratio.added_p50_us / 1e3, 0.15, "ms"));
    }
    Ok(())
}

/// 202s at a fixed rate.
async fn accepted(bench: &Bench, node: &Whisp, append: &Row, section: &mut Section) -> anyhow::Result<()> {
    let mut cell = Rounds::new("3 nodes, 202s of one namespace", format!("open {OPEN_RATE}/s"));
    let target = Target::fixed(node.address(), node.accepted_invoke(ACTION), 202);
    let time = bench.time(OPEN_MEASURE);
    for _ in 0..bench.rounds(3, 1) {
        cell.add(open_loop(&target, OPEN_RATE, OPEN_CONNECTIONS, OPEN_SETTLE, time).await?);
        tokio::time::sleep(time).await;
    }
    let row = cell.row(Some(append));
    let limit_us = if append.p50_us <= 200.0 { 2_000.0 } else { 2.0 * append.p50_us + 1_500.0 };
    let offered = f64::from(OPEN_RATE) * 0.99;
    section.budgets.push(Budget::at_least("202s of one namespace, open loop rate", row.per_second, offered, "/s"));
    section.budgets.push(Budget::at_most("202s of one namespace, p50", row.p50_us / 1e3, limit_us / 1e3, "ms"));
    section.rows.push(row);
    section.warnings.extend(cell.warning());
    Ok(())
}

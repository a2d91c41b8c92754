//! Node.js actions on three nodes of one machine: blocking calls against one node, and 202s against etcd's puts.

use std::time::Duration;

use super::{Bench, Options, cluster::etcd_http_name, executed};
use crate::{
    comparison::{Comparison, System},
    endpoint::RoundRobin,
    floor::Runtime,
    peers::etcd::{self, Etcd},
    report::{Budget, Section},
    whisp::{Backend, Setup, Whisp},
};

pub(crate) const THREE_NODES: &str = "3 nodes, blocking calls to all";
pub(crate) const EXECUTED: &str = "3 nodes, 202s until executed";
const ONE_NODE: &str = "1 node, blocking calls";
const ONE_ENTRY: &str = "3 nodes, blocking calls to one";

const BLOCKING_CLIENTS: u32 = 32;
const ACCEPTED_CLIENTS: u32 = 64;
const MEASURE: Duration = Duration::from_millis(1200);
const ACTION: &str = "noop";

pub(super) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let rounds = bench.rounds(5, 2);
    let mut section = Section::new("scaling", format!("a Node.js no-op on three nodes, medians of {rounds} rounds"));
    let nodes = bench.start_cluster("scaling", Backend::Process).await?;
    let comparison = |clients: &'static [u32]| Comparison {
        clients,
        rounds,
        duration: bench.time(MEASURE),
        profiler: options.profiler.as_ref(),
    };
    if let Some(single) = bench.start("scaling-single", Setup::new(Backend::Process)).await? {
        blocking(&comparison(&[BLOCKING_CLIENTS]), &single, &nodes, &mut section).await?;
        single.stop()?;
    }
    accepted(&comparison(&[ACCEPTED_CLIENTS]), bench, &nodes, &mut section).await?;
    nodes.into_iter().try_for_each(Whisp::stop)?;
    Ok(section)
}

async fn blocking(
    comparison: &Comparison<'_>,
    single: &Whisp,
    nodes: &[Whisp],
    section: &mut Section,
) -> anyhow::Result<()> {
    for node in [single, &nodes[0]] {
        node.put_noop(ACTION, Runtime::Nodejs, "nodejs:default").await?;
    }
    let to_all: RoundRobin<_> = nodes.iter().map(|node| node.blocking_calls(ACTION)).collect();
    let systems = [
        System::new(ONE_NODE, single.blocking_calls(ACTION)).on([single]),
        System::new(THREE_NODES, to_all).against(ONE_NODE).on(nodes),
        System::new(ONE_ENTRY, nodes[0].blocking_calls(ACTION)).against(ONE_NODE).on(nodes),
    ];
    comparison.run(&systems, section).await?;
    for name in [THREE_NODES, ONE_ENTRY] {
        if let Some(ratio) = section.ratio(name, ONE_NODE, BLOCKING_CLIENTS) {
            let what = format!("{name}, throughput against 1 node");
            section.budgets.push(Budget::at_least(what, ratio.rate_ratio, 0.8, "x"));
        }
    }
    Ok(())
}

async fn accepted(
    comparison: &Comparison<'_>,
    bench: &Bench,
    nodes: &[Whisp],
    section: &mut Section,
) -> anyhow::Result<()> {
    let etcd = Etcd::start(etcd::DEBIAN, &bench.folder).await?;
    let floor = etcd.as_ref().map(etcd_http_name).unwrap_or_default();
    let mut systems = Vec::new();
    match &etcd {
        Some(etcd) => systems.push(System::new(&floor, etcd.http_puts().await?)),
        None => section.warnings.push("etcd is not installed".to_owned()),
    }
    if !nodes.is_empty() {
        systems.push(executed::system(EXECUTED, nodes).await?.against(&floor));
    }
    comparison.run(&systems, section).await?;
    if let Some(ratio) = section.ratio(EXECUTED, &floor, ACCEPTED_CLIENTS) {
        section.budgets.push(Budget::at_least("executed 202s against etcd's puts", ratio.rate_ratio, 3.0, "x"));
    }
    Ok(())
}

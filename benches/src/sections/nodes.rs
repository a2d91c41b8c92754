//! What idling, a write and a warm call cost as a cluster grows to 25 nodes on one machine.

use std::{
    rc::Rc,
    time::{Duration, Instant},
};

use super::{Bench, density};
use crate::{
    cluster,
    endpoint::{RoundRobin, Target},
    floor::Runtime,
    http::Client,
    load::closed_loop,
    process::total_cpu_time,
    report::{Budget, Rounds, Section},
    whisp::{Backend, Whisp},
};

/// The cluster sizes, and the system whose rows calibrate the capacity model.
pub(crate) const SIZES: [usize; 3] = [3, 9, 25];
pub(crate) const CALLS: &str = "calls of warm functions in turn";
/// Long enough for containers to be paused and shards to quiesce.
const REST: Duration = Duration::from_secs(12);
const MEASURE: Duration = Duration::from_secs(6);

pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let functions = if bench.quick { 200 } else { 1000 };
    let mut section = Section::new("nodes", format!("clusters with {functions} warm Node.js functions, one client"));
    let Some(binary) = &bench.whisp else { return Ok(section) };
    let mut nodes = cluster::start(binary, &bench.folder, "nodes", Backend::Process).await?;
    let mut per_node = Vec::new();
    for size in SIZES {
        cluster::grow(binary, &bench.folder, "nodes", &mut nodes, size).await?;
        per_node.push(measure_size(&nodes, functions, &mut section).await?);
    }
    for (at, what) in ["idle CPU", "CPU per write"].into_iter().enumerate() {
        let ratio = per_node[SIZES.len() - 1][at] / per_node[0][at];
        section.budgets.push(Budget::at_most(format!("{what} of one of 25 nodes against one of 3"), ratio, 1.5, "x"));
    }
    cluster::stop(nodes)?;
    Ok(section)
}

/// Returns the idle CPU and the CPU per write of one node.
async fn measure_size(nodes: &[Whisp], functions: usize, section: &mut Section) -> anyhow::Result<[f64; 2]> {
    let (size, load) = (nodes.len(), format!("{} nodes", nodes.len()));
    let mut clients = Vec::new();
    for node in nodes {
        clients.push(Client::open(&node.address()).await?);
    }
    // The functions stay warm while the cluster grows, but each round asks another node than the one before.
    let is_first = section.rows.is_empty();
    let mut cold = 0;
    for round in usize::from(!is_first)..2 {
        for number in 0..functions {
            let (name, at) = (format!("f{number}"), (number + round) % size);
            if round == 0 {
                nodes[at].put_noop(&name, Runtime::Nodejs, "nodejs:default").await?;
            }
            let (_, is_cold) = density::call(&nodes[at], &mut clients[at], &name).await?;
            cold += u32::from(is_cold && round > 0);
        }
        tokio::time::sleep(REST).await;
        for (client, node) in clients.iter_mut().zip(nodes) {
            *client = Client::open(&node.address()).await?;
        }
    }
    section.add_fact(
        format!("{load}, cold starts of calls to another node"),
        100.0 * f64::from(cold) / functions as f64,
        "%",
    );

    let pids: Vec<u32> = nodes.iter().map(Whisp::pid).collect();
    let (began, before) = (Instant::now(), total_cpu_time(&pids)?);
    tokio::time::sleep(MEASURE).await;
    let idle = (total_cpu_time(&pids)? - before).div_duration_f64(began.elapsed());
    section.add_fact(format!("{load}, idle CPU of one"), 100.0 * idle / size as f64, "% of a core");

    let body = br#"{"exec":{"kind":"nodejs:default","code":"main = () => ({})"}}"#;
    let write =
        |node: &Whisp| Target::fixed(node.address(), node.request("PUT", "/actions/w?overwrite=true", body), 200);
    let call = |node: &Whisp| {
        let requests: Vec<Vec<u8>> = (0..functions).map(|number| node.blocking_invoke(&format!("f{number}"))).collect();
        let request =
            move |_, turn: u64, out: &mut Vec<u8>| out.extend_from_slice(&requests[turn as usize % functions]);
        Target { address: node.address(), request: Rc::new(request), expect: 200 }
    };
    for (system, targets) in
        [(CALLS, nodes.iter().rev().map(call).collect()), ("PUT action", nodes.iter().map(write).collect())]
    {
        let (targets, mut rounds): (RoundRobin<Target>, _) = (targets, Rounds::new(system, &load));
        for _ in 0..3 {
            let (began, before) = (Instant::now(), total_cpu_time(&pids)?);
            let sample = closed_loop(&targets, 1, Duration::ZERO, MEASURE / 3).await?;
            rounds
                .add_with_cpu(sample, (total_cpu_time(&pids)? - before).saturating_sub(began.elapsed().mul_f64(idle)));
        }
        section.warnings.extend(rounds.warning());
        section.rows.push(rounds.row(None));
    }
    let write_us = section.rows.last().and_then(|row| row.node_cpu_us).unwrap_or(f64::NAN);
    Ok([idle, write_us].map(|total| total / size as f64))
}

//! How a backlog drains when compute nodes join. Memory limits each node and the action sleeps, so cores do not matter.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use serde_json::json;

use super::{Bench, executed};
use crate::{
    cluster,
    http::{self, Client},
    load::{Target, burst},
    report::{Budget, Section, median},
    whisp::{Backend, Setup, Whisp},
};

const ACTION: &str = "sleep";
const RUN: Duration = Duration::from_secs(2);
const ACTION_MEMORY_MB: u64 = 256;
const CONTAINERS_PER_NODE: u64 = 4;
const COMPUTE_NODES: usize = 9;
const CLIENTS: u32 = 16;
const POLL_INTERVAL: Duration = Duration::from_millis(25);
const FIRST_WORK_TIMEOUT: Duration = Duration::from_secs(30);
/// The backlog that new nodes find. It outlasts their starts.
const JOIN_BACKLOG: u64 = 600;

pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let calls = if bench.quick { 240 } else { 720 };
    let title =
        format!("{calls} calls that sleep for {RUN:?}, on nodes with memory for {CONTAINERS_PER_NODE} containers");
    let mut section = Section::new("compute", title);
    let Some(binary) = &bench.whisp else { return Ok(section) };
    let members = cluster::start_like(binary, &bench.folder, "member", &setup("all")).await?;
    let entry = &members[0];
    let code = format!("main = () => new Promise(done => setTimeout(done, {}, {{}}))", RUN.as_millis());
    let action =
        json!({ "exec": { "kind": "nodejs:default", "code": code }, "limits": { "memory": ACTION_MEMORY_MB } });
    entry.put_action(ACTION, &action).await?;

    // Both measured backlogs find warm containers.
    drain(entry, 3 * CONTAINERS_PER_NODE * members.len() as u64).await?;
    let small = drain(entry, calls).await?;
    let (compute, delays) = scale_out(binary, &bench.folder, entry).await?;
    let large = drain(entry, calls).await?;
    check_all_succeeded(entry).await?;

    for (nodes, elapsed) in [(members.len(), small), (members.len() + compute.len(), large)] {
        let ideal = RUN.mul_f64(calls as f64 / (CONTAINERS_PER_NODE * nodes as u64) as f64);
        section.add_fact(format!("{nodes} nodes, time to the last record"), elapsed.as_secs_f64(), "s");
        section.add_fact(
            format!("{nodes} nodes, use of their containers"),
            100.0 * ideal.div_duration_f64(elapsed),
            "%",
        );
    }
    let slowest = delays.iter().copied().fold(0.0, f64::max);
    section.add_fact("from a compute node's start to its first work, p50", median(delays), "s");
    section.budgets.push(Budget::at_least("rate of 3 + 9 nodes against 3", small.div_duration_f64(large), 3.6, "x"));
    section.budgets.push(Budget::at_most("from a compute node's start to its first work, max", slowest, 2.0, "s"));
    cluster::stop(compute)?;
    cluster::stop(members)?;
    Ok(section)
}

fn setup(role: &str) -> Setup {
    let memory = format!("{}MB", CONTAINERS_PER_NODE * ACTION_MEMORY_MB);
    let arguments = ["--memory", &memory, "--node-role", role].map(str::to_owned).to_vec();
    Setup { arguments, prewarm: Some(Vec::new()), ..Setup::new(Backend::Process) }
}

fn accepted_calls(entry: &Whisp) -> Target {
    Target::fixed(entry.address(), entry.accepted_invoke(ACTION), 202)
}

/// The time from the first of `calls` to the last record.
async fn drain(entry: &Whisp, calls: u64) -> anyhow::Result<Duration> {
    let target = accepted_calls(entry);
    let sample = executed::drain(burst(&target, CLIENTS, calls), async || entry.recorded().await).await?.sample;
    ensure!(sample.failures == 0, "a call was refused: {:?}", sample.first_failure);
    Ok(sample.elapsed)
}

/// Starts compute nodes in turn during a backlog. Returns them, and the seconds from each start to its first work.
async fn scale_out(binary: &Path, folder: &Path, entry: &Whisp) -> anyhow::Result<(Vec<Whisp>, Vec<f64>)> {
    let (seed, target) = (cluster::seed(entry)?, accepted_calls(entry));
    let (mut nodes, mut delays) = (Vec::new(), Vec::new());
    let load = async {
        let sample = burst(&target, CLIENTS, JOIN_BACKLOG).await?;
        for number in 1..=COMPUTE_NODES {
            let began = Instant::now();
            let node = cluster::join(binary, folder, &format!("compute-{number}"), &seed, setup("compute")).await?;
            await_activations(&node, 1).await?;
            delays.push(began.elapsed().as_secs_f64());
            // On machines of their own, this node's cold starts would not delay the next node.
            await_activations(&node, CONTAINERS_PER_NODE).await?;
            nodes.push(node);
        }
        anyhow::Ok(sample)
    };
    executed::drain(load, async || entry.recorded().await).await?;
    Ok((nodes, delays))
}

/// Waits until `count` activations have got a container on `node`.
async fn await_activations(node: &Whisp, count: u64) -> anyhow::Result<()> {
    let deadline = Instant::now() + FIRST_WORK_TIMEOUT;
    let mut client = Client::open(&node.address()).await?;
    let request = http::request("GET", "/metrics", None, b"");
    loop {
        let metrics = String::from_utf8_lossy(client.call(&request).await?.body).into_owned();
        let starts = metrics.lines().filter(|line| line.starts_with("node_container_starts_total"));
        if starts.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum::<f64>() >= count as f64 {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "a compute node got fewer than {count} calls in {FIRST_WORK_TIMEOUT:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// An activation that fails before it runs has a record too, and would shorten the time.
async fn check_all_succeeded(node: &Whisp) -> anyhow::Result<()> {
    const PAGE: usize = 200;
    for skip in (0..node.recorded().await?).step_by(PAGE) {
        let page = node.call(&node.request("GET", &format!("/activations?limit={PAGE}&skip={skip}"), b"")).await?;
        for record in page.as_array().context("no list of activations")? {
            ensure!(record["statusCode"] == 0, "an accepted activation failed: {record}");
        }
    }
    Ok(())
}

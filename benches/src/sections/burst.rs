//! State writes while their namespace's shard replicates a burst of records over narrow links.

use std::{
    cell::Cell,
    fs::File,
    io::Read,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use futures_util::future::try_join_all;
use tokio::time::sleep;

use super::Bench;
use crate::{
    cluster,
    report::{Budget, Section, median},
    shaped_lan::ShapedLan,
    whisp::{Backend, Setup, Whisp},
};

const NODES: usize = 3;
const MBIT: u32 = 10;
const RECORDS: usize = 24;
const RECORD_BYTES: usize = 500_000;
const ECHO: &str = "/api/v1/namespaces/whisk.system/actions/utils/echo?blocking=true";
const WRITE_PAUSE: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The leader needs 20 s to send the records to both followers.
const TIMEOUT: Duration = Duration::from_secs(180);

/// One client's writes. A write lasts from its first attempt until one succeeds.
#[derive(Default)]
struct Writes {
    seconds: Vec<f64>,
    failed_attempts: u32,
}

pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let binary = bench.whisp.as_ref().context("it has no floors")?;
    let lan = ShapedLan::new(NODES)?;
    let nodes = try_join_all((0..NODES).map(|host| lan.on_host(host, start(binary, &bench.folder, host)))).await?;
    cluster::settle(&nodes).await?;
    let terms_before = sum_of_terms(&nodes[0])?;

    lan.limit(MBIT)?;
    let is_over = Cell::new(false);
    let burst = async {
        let took = write_records(&lan, &nodes).await?;
        is_over.set(true);
        Ok(took)
    };
    let writers = nodes.iter().enumerate().map(|(host, node)| lan.on_host(host, write_state(node, &is_over)));
    let (took, writes) = tokio::try_join!(burst, try_join_all(writers))?;
    let elections = sum_of_terms(&nodes[0])? - terms_before;

    let seconds = Vec::from_iter(writes.iter().flat_map(|client| client.seconds.iter().copied()));
    let slowest = seconds.iter().copied().reduce(f64::max).context("no write was measured")?;
    let failed_attempts: u32 = writes.iter().map(|client| client.failed_attempts).sum();
    let megabytes = RECORDS * RECORD_BYTES / 1_000_000;
    let mut section = Section::new("burst", format!("state writes beside {megabytes} MB of records at {MBIT} Mbit/s"));
    section.add_fact("until all records are stored", took.as_secs_f64(), "s");
    section.add_fact("state writes", seconds.len() as f64, "");
    section.add_fact("failed attempts", f64::from(failed_attempts), "");
    section.add_fact("median state write", median(seconds), "s");
    section.budgets.push(Budget::at_most("slowest state write", slowest, 2.0, "s"));
    section.budgets.push(Budget::at_most("changes of leader", elections as f64, 0.0, ""));
    cluster::stop(nodes)?;
    Ok(section)
}

async fn start(binary: &Path, folder: &Path, host: usize) -> anyhow::Result<Whisp> {
    let addresses = Vec::from_iter((0..NODES).map(|host| format!("{}:7233", ShapedLan::address(host))));
    let (own, seeds, expect) = (&addresses[host], addresses.join(","), NODES.to_string());
    let arguments = ["--cluster-addr", own, "--join", &seeds, "--bootstrap-expect", &expect, "--token", cluster::TOKEN];
    let setup = Setup { arguments: arguments.map(str::to_owned).to_vec(), ..Setup::new(Backend::Simulated) };
    Whisp::start(binary, folder, &format!("burst-{}", host + 1), setup).await
}

/// Makes blocking calls with random results through the nodes in turn. Returns the time until all have their records.
async fn write_records(lan: &ShapedLan, nodes: &[Whisp]) -> anyhow::Result<Duration> {
    let began = Instant::now();
    let (mut source, mut random) = (File::open("/dev/urandom")?, vec![0; RECORD_BYTES / 4 * 3]);
    for (host, node) in nodes.iter().enumerate().cycle().take(RECORDS) {
        source.read_exact(&mut random)?;
        let body = format!(r#"{{"text":"{}"}}"#, STANDARD.encode(&random));
        lan.on_host(host, node.call(&node.absolute_request("POST", ECHO, body.as_bytes()))).await?;
    }
    loop {
        // A shard that is blocked refuses the count too, which the writers report.
        let recorded = lan.on_host(0, nodes[0].recorded()).await;
        if recorded.as_ref().is_ok_and(|count| *count >= RECORDS as u64) {
            return Ok(began.elapsed());
        }
        ensure!(began.elapsed() < TIMEOUT, "the records were not stored within {TIMEOUT:?}: {recorded:?}");
        sleep(POLL_INTERVAL).await;
    }
}

/// Writes a key again and again through `node`, until the burst `is_over`.
async fn write_state(node: &Whisp, is_over: &Cell<bool>) -> anyhow::Result<Writes> {
    let request = node.absolute_request("PUT", "/api/v1/state/containers/_/data/key", b"1");
    let mut writes = Writes::default();
    while !is_over.get() {
        let began = Instant::now();
        while let Err(error) = node.call(&request).await {
            ensure!(began.elapsed() < TIMEOUT, "a state write has failed for {TIMEOUT:?}: {error:#}");
            writes.failed_attempts += 1;
            sleep(WRITE_PAUSE).await;
        }
        writes.seconds.push(began.elapsed().as_secs_f64());
        sleep(WRITE_PAUSE).await;
    }
    Ok(writes)
}

/// Each election and each transfer of leadership begins a term.
fn sum_of_terms(node: &Whisp) -> anyhow::Result<i64> {
    let status = node.status()?;
    let groups = status["groups"].as_array().context("the status has no groups")?;
    groups.iter().map(|group| group["term"].as_i64().context("a group has no term")).sum()
}

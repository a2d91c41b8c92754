//! Whether a retry costs the same while many other activations wait for theirs.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use serde_json::json;

use super::{Bench, executed};
use crate::{
    endpoint::Target,
    http::Client,
    load::burst,
    process,
    report::{Budget, Section, median},
    whisp::{Backend, Setup, Whisp},
};

const WAITING: u64 = 9_000;
const CLIENTS: u32 = 16;
/// The retries of one round, and the most that an action may have. They follow each other, so no two share a scan.
const RETRIES: u32 = 100;
const FAILING_CODE: &str = "const main = () => ({ error: 'on purpose' })";
/// Short against a round, and long enough to cost the node next to nothing.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const ROUND_TIMEOUT: Duration = Duration::from_secs(120);
const MAX_COST_RATIO: f64 = 1.1;

pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let mut section = Section::new("retries", format!("a retry while {WAITING} others wait, against one alone"));
    let Some(binary) = &bench.whisp else { return Ok(section) };
    // Both nodes hold the records of as many failures.
    let alone = start(bench, binary, "retries-alone", "final").await?;
    let crowded = start(bench, binary, "retries-crowded", "waiting").await?;

    let (mut alone_us, mut crowded_us) = (Vec::new(), Vec::new());
    for _ in 0..bench.rounds(21, 7) {
        alone_us.push(cpu_us_per_retry(&alone).await?);
        crowded_us.push(cpu_us_per_retry(&crowded).await?);
    }
    let active = crowded.call(&crowded.request("GET", "/active-activations?name=waiting", b"")).await?;
    ensure!(active.get(0).is_some(), "no activation waits for a retry");
    alone.stop()?;
    crowded.stop()?;

    let ratio = median(crowded_us.iter().zip(&alone_us).map(|(crowded, alone)| crowded / alone).collect());
    section.add_fact("node CPU per retry, none waiting", median(alone_us), "us");
    section.add_fact(format!("node CPU per retry, {WAITING} waiting"), median(crowded_us), "us");
    section.budgets.push(Budget::at_most(format!("CPU with {WAITING} waiting"), ratio, MAX_COST_RATIO, "x"));
    Ok(section)
}

/// Starts a node on which `action` has failed [`WAITING`] times.
async fn start(bench: &Bench, binary: &Path, name: &str, action: &str) -> anyhow::Result<Whisp> {
    let arguments = vec!["--memory".to_owned(), "2GB".to_owned()];
    let setup = Setup { arguments, prewarm: Some(Vec::new()), ..Setup::new(Backend::Process) };
    let node = Whisp::start(binary, &bench.folder, name, setup).await?;
    let exec = json!({ "kind": "nodejs:default", "code": FAILING_CODE });
    node.put_action("final", &json!({ "exec": exec })).await?;
    for (name, backoff) in [("waiting", "1h"), ("measured", "0ms")] {
        let retry = json!({ "key": "retry", "value": { "max": RETRIES, "backoff": backoff } });
        node.put_action(name, &json!({ "exec": exec, "annotations": [retry] })).await?;
    }
    let calls = Target::fixed(node.address(), node.accepted_invoke(action), 202);
    let sample = executed::drain(burst(&calls, CLIENTS, WAITING), async || node.recorded().await).await?.sample;
    ensure!(sample.failures == 0, "a call was refused: {}", sample.first_failure.unwrap_or_default());
    // The first round includes a cold start.
    cpu_us_per_retry(&node).await?;
    Ok(node)
}

/// Lets one call fail all its attempts.
async fn cpu_us_per_retry(node: &Whisp) -> anyhow::Result<f64> {
    let records_before = node.recorded().await?;
    let (began, cpu_before) = (Instant::now(), process::cpu_time(node.pid())?);
    let accepted = node.call(&node.accepted_invoke("measured")).await?;
    let id = accepted["activationId"].as_str().context("no activation ID")?;
    // Reading one dead letter costs the same whatever else the node holds.
    let letter = node.request("GET", &format!("/dead-letters/{id}"), b"");
    let mut client = Client::open(&node.address()).await?;
    while client.call(&letter).await?.status == 404 {
        ensure!(began.elapsed() < ROUND_TIMEOUT, "{RETRIES} retries took more than {ROUND_TIMEOUT:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let cpu = process::cpu_time(node.pid())?.saturating_sub(cpu_before);
    let attempts = node.recorded().await? - records_before;
    ensure!(attempts == u64::from(RETRIES) + 1, "a call with {RETRIES} retries had {attempts} attempts");
    Ok(cpu.as_secs_f64() * 1e6 / f64::from(RETRIES))
}

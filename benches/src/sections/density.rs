//! How many functions a node keeps warm, and what a full node does to cold starts and warm calls.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::ensure;
use futures_util::future::try_join_all;
use hdrhistogram::Histogram;
use serde_json::{Value, json};

use super::{Bench, Options};
use crate::{
    floor::Runtime,
    http::Client,
    load::{closed_loop, histogram},
    report::{Budget, Row, Section, median},
    whisp::{Backend, Setup, Whisp},
};

const BURST: usize = 200;
/// Calls of every function after its first.
const ROUNDS: usize = 3;
const SLEEP: &str = "const main = ({ ms }) => new Promise((done) => setTimeout(done, ms ?? 100, {}))";

pub(super) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let mut section = Section::new("density", "many functions on one node");
    let Some(binary) = &bench.whisp else { return Ok(section) };
    let node = start(bench, binary, "2GB", None).await?;
    call_in_turn(&node, 150, "2 GB", &mut section).await?;
    node.stop()?;
    let node = Whisp::start_with_defaults(binary, &bench.folder, "density").await?;
    call_in_turn(&node, if bench.quick { 300 } else { 1000 }, "default memory", &mut section).await?;
    node.stop()?;

    let mut bursts = Vec::new();
    for (name, binary) in [("whisp", binary)].into_iter().chain(options.baseline.iter().map(|it| ("baseline", it))) {
        cold_starts_when_full(bench, binary, name, &mut section).await?;
        warm_calls_beside_a_waiter(bench, binary, name, &mut section).await?;
        let took = burst(bench, binary).await?.as_secs_f64();
        section.add_fact(format!("{name}, {BURST} calls of a cold 100 ms function"), took, "s");
        bursts.push(took);
    }
    if let [ours, baseline] = bursts[..] {
        section.budgets.push(Budget::at_most("burst against the baseline", ours / baseline, 0.6, "x"));
    }
    Ok(section)
}

async fn start(bench: &Bench, binary: &Path, memory: &str, prewarm: Option<Vec<String>>) -> anyhow::Result<Whisp> {
    let arguments = vec!["--memory".to_owned(), memory.to_owned()];
    Whisp::start(binary, &bench.folder, "density", Setup { arguments, prewarm, ..Setup::new(Backend::Process) }).await
}

/// Returns the latency of a blocking call, and whether its container had to be initialized.
pub(super) async fn call(node: &Whisp, client: &mut Client, action: &str) -> anyhow::Result<(u64, bool)> {
    let request = node.request("POST", &format!("/actions/{action}?blocking=true"), b"{}");
    let began = Instant::now();
    let response = client.call(&request).await?;
    let took = began.elapsed().as_nanos() as u64;
    ensure!(response.status == 200, "{action}: {} {}", response.status, String::from_utf8_lossy(response.body));
    let record: Value = serde_json::from_slice(response.body)?;
    Ok((took, record["annotations"].as_array().into_iter().flatten().any(|it| it["key"] == "initTime")))
}

async fn call_in_turn(node: &Whisp, functions: usize, memory: &str, section: &mut Section) -> anyhow::Result<()> {
    let names: Vec<String> = (0..functions).map(|number| format!("f{number}")).collect();
    for name in &names {
        node.put_noop(name, Runtime::Nodejs, "nodejs:default").await?;
    }
    let mut client = Client::open(&node.address()).await?;
    let (mut first, mut later, mut cold) = (histogram(), histogram(), 0);
    for name in &names {
        first.saturating_record(call(node, &mut client, name).await?.0);
    }
    for name in names.iter().cycle().take(ROUNDS * functions) {
        let (took, is_cold) = call(node, &mut client, name).await?;
        later.saturating_record(took);
        cold += u32::from(is_cold);
    }
    let load = format!("{functions} in {memory}");
    let first = Row::of_timings("first call of each Node.js function", &load, &first);
    let later = Row::of_timings("calls in turn", &load, &later).over(Some(&first));
    let share = 100.0 * f64::from(cold) / (ROUNDS * functions) as f64;
    section.budgets.push(Budget::at_most(format!("{load}, cold starts"), share, 1.0, "%"));
    section.budgets.push(Budget::at_most(
        format!("{load}, p50 against a cold start"),
        later.p50_us / first.p50_us,
        0.05,
        "x",
    ));
    section.rows.extend([first, later]);
    let descriptors = std::fs::read_dir(format!("/proc/{}/fd", node.pid()))?.count();
    section.add_fact(format!("{load}, open files of the node"), descriptors as f64, "");
    Ok(())
}

/// First calls of Python functions, on an empty node and once others have filled it.
async fn cold_starts_when_full(bench: &Bench, binary: &Path, name: &str, section: &mut Section) -> anyhow::Result<()> {
    let node = start(bench, binary, "2GB", Some(Vec::new())).await?;
    let mut client = Client::open(&node.address()).await?;
    let mut first_calls = async |prefix: &str, count: u32, rest: Duration| -> anyhow::Result<Histogram<u64>> {
        let mut timings = histogram();
        for action in (0..count).map(|number| format!("{prefix}{number}")) {
            node.put_noop(&action, Runtime::Python, "python:default").await?;
            tokio::time::sleep(rest).await;
            timings.saturating_record(call(&node, &mut client, &action).await?.0);
        }
        Ok(timings)
    };
    let rest = Duration::from_millis(200);
    first_calls("zygote", 1, rest).await?;
    let empty = Row::of_timings(
        format!("{name}, Python cold start with free memory"),
        "one start",
        &first_calls("empty", 7, rest).await?,
    );
    first_calls("filler", 700, Duration::ZERO).await?;
    let full = first_calls("full", bench.rounds(30, 10), rest).await?;
    let full = Row::of_timings(format!("{name}, Python cold start on a full node"), "one start", &full);
    section.rows.extend([empty.clone(), full.over(Some(&empty))]);
    node.stop()
}

/// Warm calls of a no-op, alone and while another call waits for the memory of a long activation.
async fn warm_calls_beside_a_waiter(
    bench: &Bench,
    binary: &Path,
    name: &str,
    section: &mut Section,
) -> anyhow::Result<()> {
    let node = start(bench, binary, "768MB", Some(Vec::new())).await?;
    node.put_noop("noop", Runtime::Nodejs, "nodejs:default").await?;
    let large = json!({ "exec": { "kind": "nodejs:default", "code": SLEEP }, "limits": { "memory": 512 } });
    node.put_action("large", &large).await?;
    let (calls, second) = (node.blocking_calls("noop"), Duration::from_secs(1));
    let long = node.request("POST", "/actions/large?blocking=true", br#"{"ms":3000}"#);
    let mut ratios = Vec::new();
    for _ in 0..bench.rounds(7, 1) {
        let alone = closed_loop(&calls, 1, second, second).await?.rate();
        let (waiters, beside) =
            tokio::join!(try_join_all([node.call(&long), node.call(&long)]), closed_loop(&calls, 1, second, second));
        waiters?;
        ratios.push(beside?.rate() / alone);
    }
    section.add_fact(format!("{name}, warm calls beside a call that waits for memory"), median(ratios), "x");
    node.stop()
}

/// The median time for simultaneous first calls on a node with default settings.
async fn burst(bench: &Bench, binary: &Path) -> anyhow::Result<Duration> {
    let mut times = Vec::new();
    for _ in 0..bench.rounds(3, 1) {
        let node = Whisp::start_with_defaults(binary, &bench.folder, "density").await?;
        node.put_action("sleep", &json!({ "exec": { "kind": "nodejs:default", "code": SLEEP } })).await?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        let (request, began) = (node.blocking_invoke("sleep"), Instant::now());
        try_join_all((0..BURST).map(|_| node.call(&request))).await?;
        times.push(began.elapsed());
        node.stop()?;
    }
    times.sort_unstable();
    Ok(times[times.len() / 2])
}

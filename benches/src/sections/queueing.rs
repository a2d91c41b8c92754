//! An action's queue under mixed work: a caller beside a map, and three workloads against another build.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::{Bench, Options, executed};
use crate::{
    floor::{Interpreter, Runtime},
    load::{Target, burst, closed_loop},
    report::{Budget, Section},
    whisp::Whisp,
};

const ACTION: &str = "work";
const CODE: &str = "import time
def main(args):
    end = time.process_time() + args.get('compute', 0)
    while time.process_time() < end:
        pass
    if args.get('sleep'):
        time.sleep(args['sleep'])
    return {}
";
const ITEM_TIME: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAP_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy)]
enum Workload {
    WaitingCalls,
    CpuBatch,
    MixedMap,
}

pub(super) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let rounds = bench.rounds(5, 1);
    let title = format!("a Python function on a new node with default settings, medians of {rounds} rounds");
    let mut section = Section::new("queueing", title);
    let Some(binary) = &bench.whisp else { return Ok(section) };
    caller_beside_map(bench, binary, &mut section).await?;

    for workload in [Workload::WaitingCalls, Workload::CpuBatch, Workload::MixedMap] {
        let (mut times, mut baseline_times) = (Vec::new(), Vec::new());
        for _ in 0..rounds {
            times.push(workload.time(bench, binary).await?);
            if let Some(baseline) = &options.baseline {
                baseline_times.push(workload.time(bench, baseline).await?);
            }
        }
        let seconds = median_seconds(times).context("there was no round")?;
        section.add_fact(workload.name(), seconds, "s");
        if let Some(baseline) = median_seconds(baseline_times) {
            let what = format!("{}, time against the baseline", workload.name());
            section.budgets.push(Budget::at_most(what, seconds / baseline, 1.05, "x"));
        }
    }
    Ok(section)
}

async fn caller_beside_map(bench: &Bench, binary: &Path, section: &mut Section) -> anyhow::Result<()> {
    let node = start(bench, binary).await?;
    let map = start_map(&node, vec![json!({ "compute": ITEM_TIME.as_secs_f64() }); 5000]).await?;
    let measured = bench.time(Duration::from_secs(10));
    let sample = closed_loop(&node.blocking_calls(ACTION), 1, Duration::from_secs(2), measured).await?;
    ensure!(sample.failures == 0, "a call failed: {:?}", sample.first_failure);
    ensure!(succeeded(&node, &map).await? > 0, "the callers have starved the map");
    let p99 = Duration::from_nanos(sample.latency.value_at_quantile(0.99));
    let what = "p99 of a no-op call beside its action's map, against an item's time";
    section.budgets.push(Budget::at_most(what, p99.div_duration_f64(ITEM_TIME), 3.0, "x"));
    node.stop()
}

impl Workload {
    fn name(self) -> &'static str {
        match self {
            Self::WaitingCalls => "2,000 calls of 64 clients that wait 100 ms",
            Self::CpuBatch => "32 non-blocking calls that compute for 0.4 s",
            Self::MixedMap => "a map of 6,000 items, of which every third waits 20 ms",
        }
    }

    async fn time(self, bench: &Bench, binary: &Path) -> anyhow::Result<Duration> {
        let node = start(bench, binary).await?;
        let calls = |query: &str, body: &[u8], status| {
            Target::fixed(node.address(), node.request("POST", &format!("/actions/{ACTION}{query}"), body), status)
        };
        let began = Instant::now();
        match self {
            Self::WaitingCalls => {
                let sample = burst(&calls("?blocking=true", br#"{"sleep":0.1}"#, 200), 64, 2000).await?;
                ensure!(sample.failures == 0, "a call failed: {:?}", sample.first_failure);
            }
            Self::CpuBatch => {
                let jobs = calls("", br#"{"compute":0.4}"#, 202);
                let sample = executed::drain(burst(&jobs, 16, 32), async || node.recorded().await).await?.sample;
                ensure!(sample.failures == 0, "a call was refused: {:?}", sample.first_failure);
            }
            Self::MixedMap => {
                let inputs = (0..2000).flat_map(|_| [json!({ "sleep": 0.02 }), json!({}), json!({})]);
                let map = start_map(&node, inputs.collect()).await?;
                while succeeded(&node, &map).await? < 6000 {
                    ensure!(began.elapsed() < MAP_TIMEOUT, "the map did not complete");
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
        }
        let elapsed = began.elapsed();
        node.stop()?;
        Ok(elapsed)
    }
}

async fn start(bench: &Bench, binary: &Path) -> anyhow::Result<Whisp> {
    let kind = Interpreter::find(Runtime::Python, &bench.folder)?.kind();
    let node = Whisp::start_with_defaults(binary, &bench.folder, "queueing").await?;
    node.put_action(ACTION, &json!({ "exec": { "kind": kind, "code": CODE } })).await?;
    Ok(node)
}

/// Returns the map's ID.
async fn start_map(node: &Whisp, inputs: Vec<Value>) -> anyhow::Result<String> {
    let body = json!({ "action": ACTION, "inputs": inputs }).to_string();
    let map = node.call(&node.request("POST", "/maps", body.as_bytes())).await?;
    Ok(map["id"].as_str().context("the map has no ID")?.to_owned())
}

async fn succeeded(node: &Whisp, map: &str) -> anyhow::Result<u64> {
    let status = node.call(&node.request("GET", &format!("/maps/{map}"), b"")).await?;
    status["succeeded"].as_u64().with_context(|| format!("no count in {status}"))
}

fn median_seconds(mut times: Vec<Duration>) -> Option<f64> {
    times.sort_unstable();
    times.get(times.len() / 2).map(Duration::as_secs_f64)
}

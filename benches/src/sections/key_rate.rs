//! Busy ordering keys with a rate, among keys that are used once, on three nodes whose shard loses its leader.

use std::{cell::Cell, collections::BTreeMap, rc::Rc, time::Duration};

use anyhow::{Context, ensure};
use serde::Deserialize;
use serde_json::{Value, json};
use whisp_base::clock;

use super::Bench;
use crate::{
    cluster,
    endpoint::Target,
    http,
    load::{burst, open_loop},
    report::{Budget, Section, median},
    whisp::{Backend, Setup, Whisp},
};

const ACTION: &str = "sync";
const CODE: &str = "const main = ({ key, sent }) => ({ key, sent, started: Date.now() })\n";
const KEY_HEADER: &str = "x-whisp-ordering-key";
const STARTS_PER_SECOND: u32 = 5;
const BUSY_KEYS: u32 = 40;
/// Each call of the quiet keys has a new key.
const QUIET_CALLS_PER_SECOND: u32 = 250;
/// The time before the failover, and the time after it.
const PHASE: Duration = Duration::from_secs(20);
const CLIENTS: u32 = 16;
const MAX_QUIET_WAIT_MS: f64 = 100.0;
const PAGE: usize = 200;
const TIMEOUT: Duration = Duration::from_secs(120);

/// The result of a call, with times in milliseconds since the epoch.
#[derive(Deserialize)]
struct Run {
    key: String,
    /// Only a quiet key has it.
    sent: Option<u64>,
    started: u64,
}

pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let binary = bench.whisp.as_ref().context("it has no floors")?;
    let title = format!("{BUSY_KEYS} keys at {STARTS_PER_SECOND}/s on three nodes, across the loss of a leader");
    let mut section = Section::new("key-rate", title);
    let setup = Setup { tables: "[raft]\nshards = 1\n".to_owned(), ..Setup::new(Backend::Process) };
    let mut nodes = cluster::start_like(binary, &bench.folder, "key-rate", &setup).await?;
    cluster::settle(&nodes).await?;
    let position = shard_leader(&nodes)?;
    let mut leader = nodes.remove(position);
    let entry = &nodes[0];
    let annotations = json!([
        { "key": "key-rate", "value": format!("{STARTS_PER_SECOND}/s") },
        { "key": "retry", "value": { "max": 3, "backoff": "10ms" } },
    ]);
    let action = json!({ "exec": { "kind": "nodejs:default", "code": CODE }, "annotations": annotations });
    entry.put_action(ACTION, &action).await?;

    let phase = bench.time(PHASE);
    let calls_per_key = (2.0 * phase.as_secs_f64()) as u64 * u64::from(STARTS_PER_SECOND);
    let lost = leader.status()?["node"].take();
    let mut accepted = burst(&busy_calls(entry), CLIENTS, u64::from(BUSY_KEYS) * calls_per_key).await?.answered;
    let quiet = quiet_calls(entry);
    let call_quiet_keys = async || {
        let sample = open_loop(&quiet, QUIET_CALLS_PER_SECOND, CLIENTS, Duration::ZERO, phase).await?;
        ensure!(sample.failures == 0, "a quiet key was refused: {:?}", sample.first_failure);
        Ok(sample.answered)
    };
    accepted += call_quiet_keys().await?;
    leader.kill();
    cluster::wait_for_groups(entry, |_, group| !group["leader"].is_null() && group["leader"] != lost).await?;
    accepted += call_quiet_keys().await?;
    let runs = all_runs(entry).await?;
    ensure!(runs.len() as u64 >= accepted, "{} of {accepted} calls have succeeded", runs.len());
    report(runs, &mut section);
    cluster::stop(nodes)?;
    Ok(section)
}

fn report(runs: Vec<Run>, section: &mut Section) {
    let mut waits_ms: Vec<f64> = Vec::new();
    let mut busy: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for Run { key, sent, started } in runs {
        match sent {
            Some(sent) => waits_ms.push(started.saturating_sub(sent) as f64),
            None => busy.entry(key).or_default().push(started),
        }
    }
    let (mut most_in_a_second, mut intervals_ms): (usize, Vec<f64>) = (0, Vec::new());
    for starts in busy.values_mut() {
        starts.sort_unstable();
        let in_a_second = |first: usize| starts[first..].partition_point(|start| *start < starts[first] + 1000);
        most_in_a_second = (0..starts.len()).map(in_a_second).fold(most_in_a_second, usize::max);
        intervals_ms.extend(starts.windows(2).map(|pair| (pair[1] - pair[0]) as f64));
    }
    waits_ms.sort_unstable_by(f64::total_cmp);
    let p99_ms = waits_ms.get(waits_ms.len() * 99 / 100).copied().unwrap_or(f64::NAN);
    section.add_fact("keys that were used once", waits_ms.len() as f64, "keys");
    section.add_fact("median interval of a busy key", median(intervals_ms), "ms");
    section.add_fact("median wait of a quiet key", median(waits_ms), "ms");
    let most = most_in_a_second as f64;
    section.budgets.push(Budget::at_most("starts of one key in a second", most, STARTS_PER_SECOND.into(), "starts"));
    section.budgets.push(Budget::at_most("p99 wait of a quiet key", p99_ms, MAX_QUIET_WAIT_MS, "ms"));
}

fn busy_calls(node: &Whisp) -> Target {
    let call = |number: u32| {
        let key = format!("busy-{number}");
        let request = node.request("POST", &format!("/actions/{ACTION}"), json!({ "key": key }).to_string().as_bytes());
        http::with_header(&request, KEY_HEADER, &key)
    };
    Target::cycling(node.address(), (0..BUSY_KEYS).map(call).collect(), 202)
}

fn quiet_calls(node: &Whisp) -> Target {
    let (path, authorization) = (format!("/api/v1/namespaces/_/actions/{ACTION}"), node.authorization.clone());
    let count: Cell<u64> = Cell::new(0);
    let request = move |_client: u32, _turn: u64, out: &mut Vec<u8>| {
        let key = format!("quiet-{}", count.replace(count.get() + 1));
        let body = json!({ "key": key, "sent": clock::unix_ms() }).to_string();
        let request = http::request("POST", &path, Some(&authorization), body.as_bytes());
        out.extend(http::with_header(&request, KEY_HEADER, &key));
    };
    Target { address: node.address(), request: Rc::new(request), expect: 202 }
}

/// The position in `nodes` of the one that leads the only shard.
fn shard_leader(nodes: &[Whisp]) -> anyhow::Result<usize> {
    for (position, node) in nodes.iter().enumerate() {
        let status = node.status()?;
        let leads_shard = |group: &Value| group["group"] != "meta" && group["leader"] == status["node"];
        if status["groups"].as_array().is_some_and(|groups| groups.iter().any(leads_shard)) {
            return Ok(position);
        }
    }
    anyhow::bail!("the shard has no leader")
}

/// Waits until no call is unfinished, and returns the results of those that have succeeded.
async fn all_runs(node: &Whisp) -> anyhow::Result<Vec<Run>> {
    let get = async |path: &str| node.call(&node.request("GET", path, b"")).await;
    let ended = async {
        while get("/active-activations?limit=1").await? != json!([]) {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        anyhow::Ok(())
    };
    tokio::time::timeout(TIMEOUT, ended).await.context("calls are still unfinished")??;
    let mut runs: Vec<Run> = Vec::new();
    for skip in (0..node.recorded().await?).step_by(PAGE) {
        let page = get(&format!("/activations?docs=true&limit={PAGE}&skip={skip}")).await?;
        for response in page.as_array().context("no list of records")?.iter().map(|record| &record["response"]) {
            if response["success"] == true {
                runs.push(Run::deserialize(&response["result"])?);
            }
        }
    }
    Ok(runs)
}

//! What idle alarms cost: a node with triggers alone, against the same node once each trigger has an alarm.
//!
//! Both are measured after a restart, so that the write buffers and activation records of the setup do not count.

use std::time::{Duration, Instant};

use anyhow::ensure;
use futures_util::future::try_join_all;
use serde_json::json;

use super::Bench;
use crate::{
    http::{self, Client},
    process::{self, Memory},
    report::{Budget, Fact, Section},
    whisp::{Backend, Setup, Whisp},
};

const ALARMS: u32 = 100_000;
const QUICK_ALARMS: u32 = 10_000;
const WRITERS: u32 = 32;
const ACTIVE: &str = r#"whisp_feeds{source="alarms",state="active"} "#;
/// Lets the compactions after a restart end, and the allocator return memory.
const REST: Duration = Duration::from_secs(15);
const IDLE: Duration = Duration::from_secs(15);
const LOAD_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let count = if bench.quick { QUICK_ALARMS } else { ALARMS };
    let mut section = Section {
        name: "alarms",
        title: format!("{count} idle cron alarms, against their triggers alone"),
        rows: Vec::new(),
        facts: Vec::new(),
        budgets: Vec::new(),
        warnings: Vec::new(),
    };
    let tables = format!("[feeds]\nmax_per_namespace = {count}\n");
    let Some(mut node) = bench.start("alarms", Setup { tables, ..Setup::new(Backend::Simulated) }).await? else {
        return Ok(section);
    };

    let trigger = json!({ "annotations": [{ "key": "feed", "value": "/whisk.system/alarms/alarm" }] }).to_string();
    send_all(&node, count, |number| node.request("PUT", &format!("/triggers/alarm{number:06}"), trigger.as_bytes()))
        .await?;
    node.kill_and_restart().await?;
    let (floor_memory, floor_cpu) = idle(bench, &node).await?;

    let start = Instant::now();
    send_all(&node, count, |number| create(&node, number)).await?;
    let created_per_second = f64::from(count) / start.elapsed().as_secs_f64();
    node.kill_and_restart().await?;
    let loaded = wait_until_active(&node, count).await?;
    let (memory, cpu) = idle(bench, &node).await?;
    node.stop()?;

    let per_alarm = |with: u64, without: u64| (with as f64 - without as f64) / f64::from(count);
    let heap = per_alarm(memory.anonymous_bytes, floor_memory.anonymous_bytes);
    for (what, value, unit) in [
        ("alarms created", created_per_second, "per second"),
        ("all scheduled after a restart", loaded.as_secs_f64(), "s"),
        ("heap and stacks per alarm", heap, "bytes"),
        ("idle without alarms", floor_cpu, "% of a core"),
    ] {
        section.facts.push(Fact { what: what.to_owned(), value, unit });
    }
    let resident = per_alarm(memory.resident_bytes, floor_memory.resident_bytes);
    section.budgets.push(Budget::at_most("resident memory per alarm", resident, 1024.0, "bytes"));
    section.budgets.push(Budget::at_most(format!("idle with {count} alarms"), cpu, 1.0, "% of a core"));
    if count < ALARMS {
        section.warnings.push(format!("the budgets are for {ALARMS} alarms; fixed costs weigh more on {count}"));
    }
    Ok(section)
}

/// The CREATE of an alarm that fires only on 29 February.
fn create(node: &Whisp, number: u32) -> Vec<u8> {
    let arguments = json!({
        "lifecycleEvent": "CREATE",
        "triggerName": format!("alarm{number:06}"),
        "cron": format!("{} {} 29 feb *", number % 60, number % 24),
        "timezone": "Europe/Berlin",
        "trigger_payload": { "job": number },
    });
    let path = "/api/v1/namespaces/whisk.system/actions/alarms/alarm?blocking=true&result=true";
    node.absolute_request("POST", path, arguments.to_string().as_bytes())
}

/// Sends `request(0..count)`. Each must succeed.
async fn send_all(node: &Whisp, count: u32, request: impl Fn(u32) -> Vec<u8>) -> anyhow::Result<()> {
    let request = &request;
    let writers = (0..WRITERS).map(|first| async move {
        let mut client = Client::open(&node.address()).await?;
        for number in (first..count).step_by(WRITERS as usize) {
            let answer = client.call(&request(number)).await?;
            ensure!(answer.status == 200, "{}: {}", answer.status, String::from_utf8_lossy(answer.body));
        }
        Ok(())
    });
    try_join_all(writers).await.map(drop)
}

/// Returns how long the node took to schedule `count` alarms.
async fn wait_until_active(node: &Whisp, count: u32) -> anyhow::Result<Duration> {
    let (start, wanted) = (Instant::now(), format!("{ACTIVE}{count}"));
    let mut client = Client::open(&node.address()).await?;
    loop {
        let metrics = client.call(&http::request("GET", "/metrics", None, b"")).await?;
        if String::from_utf8_lossy(metrics.body).lines().any(|line| line == wanted) {
            return Ok(start.elapsed());
        }
        ensure!(start.elapsed() < LOAD_TIMEOUT, "the metrics did not show `{wanted}` within {LOAD_TIMEOUT:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The node's memory, and its use of a core in percent.
async fn idle(bench: &Bench, node: &Whisp) -> anyhow::Result<(Memory, f64)> {
    tokio::time::sleep(bench.time(REST)).await;
    let (start, before) = (Instant::now(), process::cpu_time(node.pid())?);
    tokio::time::sleep(bench.time(IDLE)).await;
    let used = process::cpu_time(node.pid())?.saturating_sub(before);
    Ok((process::memory(node.pid())?, 100.0 * used.as_secs_f64() / start.elapsed().as_secs_f64()))
}

//! Whether the tools for an overload and for a long history keep their pace as the data grows.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use serde_json::json;

use super::{Bench, history};
use crate::{
    endpoint::Target,
    load::burst,
    process,
    report::{Budget, Section, median},
    whisp::{Backend, Setup, Whisp},
};

const CALLS: [u64; 2] = [1_000, 10_000];
const RECORDS: [u64; 2] = [10_000, 1_000_000];
const CLIENTS: u32 = 16;
/// The compactions after the last record end meanwhile.
const REST: Duration = Duration::from_secs(3);
const LOG_LINES: [&str; 3] = ["received the order", "charged the card", "sent the receipt"];

pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let mut section = Section::new("growth", "cancelling, reading logs and backing up, at two sizes".to_owned());
    let Some(binary) = &bench.whisp else { return Ok(section) };
    let mut cancel_ms: Vec<f64> = Vec::new();
    for calls in CALLS {
        let node = start(bench, binary, &format!("growth-{calls}-calls")).await?;
        cancel_ms.push(cancel_all(&node, calls, &mut section).await?);
        node.stop()?;
    }
    section.budgets.push(Budget::at_most(
        "node CPU to cancel 10 times the calls",
        cancel_ms[1] / cancel_ms[0],
        12.0,
        "x",
    ));

    let mut first_line_ms: Vec<f64> = Vec::new();
    for records in RECORDS {
        let node = start(bench, binary, &format!("growth-{records}-records")).await?;
        let stored = store_records(&node, records).await?;
        let times: anyhow::Result<Vec<f64>> = (0..bench.rounds(9, 3)).map(|_| time_first_line(&node)).collect();
        first_line_ms.push(median(times?));
        section.add_fact(
            format!("first line of `logs --since`, {stored} records"),
            first_line_ms[first_line_ms.len() - 1],
            "ms",
        );
        if records == RECORDS[1] {
            back_up(bench, binary, &node, stored, &mut section)?;
        }
        node.stop()?;
    }
    section.budgets.push(Budget::at_most(
        "first line with 100 times the records",
        first_line_ms[1] / first_line_ms[0],
        3.0,
        "x",
    ));
    Ok(section)
}

async fn start(bench: &Bench, binary: &Path, name: &str) -> anyhow::Result<Whisp> {
    Whisp::start(binary, &bench.folder, name, Setup::new(Backend::Simulated)).await
}

/// Queues `calls`, and returns the node's CPU time for cancelling them, in milliseconds.
async fn cancel_all(node: &Whisp, calls: u64, section: &mut Section) -> anyhow::Result<f64> {
    let code = json!({ "run": { "after_ms": 290_000 } }).to_string();
    let limits = json!({ "timeout": 300_000, "instances": 1 });
    node.put_action("stuck", &json!({ "exec": { "kind": "nodejs:default", "code": code }, "limits": limits })).await?;
    let sample = burst(&Target::fixed(node.address(), node.accepted_invoke("stuck"), 202), CLIENTS, calls).await?;
    ensure!(sample.failures == 0, "a call was refused: {}", sample.first_failure.unwrap_or_default());

    let (began, cpu_before) = (Instant::now(), process::cpu_time(node.pid())?);
    let output = node.client().args(["activation", "cancel", "--all", "stuck"]).output()?;
    let cpu_ms = process::cpu_time(node.pid())?.saturating_sub(cpu_before).as_secs_f64() * 1e3;
    section.add_fact(format!("time to cancel {calls} calls"), began.elapsed().as_secs_f64(), "s");
    section.add_fact(format!("node CPU to cancel {calls} calls"), cpu_ms, "ms");
    ensure!(output.status.success(), "cancelling failed: {}", String::from_utf8_lossy(&output.stderr));
    ensure!(node.recorded().await? == calls, "not every call has a record");
    Ok(cpu_ms)
}

async fn store_records(node: &Whisp, count: u64) -> anyhow::Result<u64> {
    let code = json!({ "run": { "stdout": LOG_LINES } }).to_string();
    for action in history::ACTIONS {
        node.put_action(action, &json!({ "exec": { "kind": "nodejs:default", "code": code } })).await?;
    }
    let (stored, _) = history::store(node, count).await?;
    tokio::time::sleep(REST).await;
    Ok(stored)
}

fn time_first_line(node: &Whisp) -> anyhow::Result<f64> {
    let began = Instant::now();
    let mut client =
        node.client().args(["logs", "--since", "3h"]).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let mut lines = BufReader::new(client.stdout.take().context("no standard output")?).lines();
    let has_line = lines.any(|line| line.is_ok_and(|line| line.contains(LOG_LINES[0])));
    let elapsed_ms = began.elapsed().as_secs_f64() * 1e3;
    client.kill()?;
    client.wait()?;
    ensure!(has_line, "`whisp logs` printed no line");
    Ok(elapsed_ms)
}

/// Compares a backup with the tables that it restores to.
fn back_up(bench: &Bench, binary: &Path, node: &Whisp, stored: u64, section: &mut Section) -> anyhow::Result<()> {
    let (file, restored) = (bench.folder.join("growth.backup"), bench.folder.join("growth-restored"));
    let began = Instant::now();
    node.command(&["cluster", "backup", &file.to_string_lossy()])?;
    section.add_fact("time of a backup", began.elapsed().as_secs_f64(), "s");
    let mut restore = std::process::Command::new(binary);
    let output = restore.args(["cluster", "restore"]).arg(&file).arg("--data-dir").arg(&restored).output()?;
    ensure!(output.status.success(), "restoring failed: {}", String::from_utf8_lossy(&output.stderr));

    let mut table_bytes: u64 = 0;
    for entry in fs::read_dir(restored.join("store"))? {
        let entry = entry?;
        if entry.path().extension().is_some_and(|extension| extension == "sst") {
            table_bytes += entry.metadata()?.len();
        }
    }
    let backup_bytes = fs::metadata(&file)?.len() as f64;
    section.add_fact("a record with three log lines, in the tables", table_bytes as f64 / stored as f64, "bytes");
    section.add_fact("the same record in a backup", backup_bytes / stored as f64, "bytes");
    section.budgets.push(Budget::at_most("a backup against its tables", backup_bytes / table_bytes as f64, 1.5, "x"));
    Ok(())
}

//! What waiting delayed calls cost a node, and how late calls start beside them.

use std::{
    path::Path,
    slice,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};

use super::{Bench, executed};
use crate::{
    comparison::Comparison,
    endpoint::Target,
    floor::Runtime,
    load::burst,
    process,
    report::{Budget, Section, median},
    whisp::{Backend, Setup, Whisp},
};

const WAITING: u64 = 100_000;
const CLIENTS: u32 = 64;
/// A node flushes its memtables a minute after its start, and then hourly. That flush and its compaction finish the
/// storing of the calls, so the idle period begins after them.
const REST: Duration = Duration::from_secs(70);
/// The records of the timed calls are read this long after the last one was due.
const RECORD_DELAY: Duration = Duration::from_secs(5);
const IDLE: Duration = Duration::from_secs(60);
const ROUND: Duration = Duration::from_millis(1500);
/// A backlog spreads over hundreds of containers, and the rate triples while Node.js compiles its code in each of them.
const WARM_UP_ROUNDS: u32 = 8;
/// So many calls are timed. They are due one after the other, at this interval.
const TIMED: u64 = 1000;
const INTERVAL_MS: u64 = 10;
const PAGE: u64 = 200;
const ALONE: &str = "202s until executed, none waiting";
const CROWDED: &str = "202s until executed, 100,000 waiting";

pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let mut section = Section::new("delayed", format!("a node with {WAITING} delayed calls, against one without"));
    let Some(binary) = &bench.whisp else { return Ok(section) };
    let alone = start(bench, binary, "delayed-none", 0).await?;
    let crowded = start(bench, binary, "delayed-many", WAITING).await?;
    tokio::time::sleep(REST).await;

    let idle: Duration = bench.time(IDLE);
    let (idle_alone, idle_crowded) = tokio::try_join!(cpu_percent(&alone, idle), cpu_percent(&crowded, idle))?;
    section.add_fact("idle, none waiting", idle_alone, "% of a core");
    section.add_fact(format!("idle, {WAITING} waiting"), idle_crowded, "% of a core");
    section.budgets.push(Budget::at_most("idle CPU against none waiting", idle_crowded / idle_alone, 1.05, "x"));

    let systems = [
        executed::system(ALONE, slice::from_ref(&alone)).await?,
        executed::system(CROWDED, slice::from_ref(&crowded)).await?.against(ALONE),
    ];
    let measured =
        Comparison { clients: &[CLIENTS], rounds: bench.rounds(21, 3), duration: bench.time(ROUND), profiler: None };
    let warm_up = Comparison { rounds: bench.rounds(WARM_UP_ROUNDS, 1), ..measured };
    warm_up.run(&systems, &mut Section::new("delayed", String::new())).await?;
    measured.run(&systems, &mut section).await?;
    drop(systems);
    let ratio = section.ratio(CROWDED, ALONE, CLIENTS).context("no ratio of the rates")?;
    section.budgets.push(Budget::at_least("executed 202s against none waiting", ratio.rate_ratio, 0.95, "x"));
    alone.stop()?;

    // This comes last, because it leaves containers and records that the other node lacks.
    let lateness: Vec<f64> = lateness_ms(&crowded).await?;
    section.add_fact("median start after the due time", median(lateness.clone()), "ms");
    let p99: f64 = lateness[lateness.len() * 99 / 100];
    section.budgets.push(Budget::at_most("p99 of the start after the due time", p99, 1000.0, "ms"));
    crowded.stop()?;
    Ok(section)
}

/// Starts a node on which `waiting` calls are due in a month.
async fn start(bench: &Bench, binary: &Path, name: &str, waiting: u64) -> anyhow::Result<Whisp> {
    let tables: String = format!("[delayed_calls]\nmax_count = {}\n", WAITING + TIMED);
    let node = Whisp::start(binary, &bench.folder, name, Setup { tables, ..Setup::new(Backend::Process) }).await?;
    node.put_noop("later", Runtime::Nodejs, "nodejs:default").await?;
    let calls = Target::fixed(node.address(), node.request("POST", "/delayed-calls/later?delay=30d", b"{}"), 202);
    let sample = burst(&calls, CLIENTS, waiting).await?;
    ensure!(sample.failures == 0, "a call was refused: {}", sample.first_failure.unwrap_or_default());
    Ok(node)
}

async fn cpu_percent(node: &Whisp, duration: Duration) -> anyhow::Result<f64> {
    let (began, before) = (Instant::now(), process::cpu_time(node.pid())?);
    tokio::time::sleep(duration).await;
    let used: Duration = process::cpu_time(node.pid())?.saturating_sub(before);
    Ok(100.0 * used.div_duration_f64(began.elapsed()))
}

/// How long after its due time each of [`TIMED`] calls has started, in ascending order.
async fn lateness_ms(node: &Whisp) -> anyhow::Result<Vec<f64>> {
    node.put_noop("timed", Runtime::Nodejs, "nodejs:default").await?;
    let began = Instant::now();
    let last_due = Duration::from_millis(2 * TIMED * INTERVAL_MS);
    for place in 0..TIMED {
        let due = last_due - Duration::from_millis(place * INTERVAL_MS);
        let delay_ms: u128 = due.saturating_sub(began.elapsed()).as_millis();
        node.call(&node.request("POST", &format!("/delayed-calls/timed?delay={delay_ms}ms"), b"{}")).await?;
    }
    tokio::time::sleep((last_due + RECORD_DELAY).saturating_sub(began.elapsed())).await;

    let mut lateness: Vec<f64> = Vec::new();
    for page in 0..TIMED / PAGE {
        let path: String = format!("/activations?name=timed&limit={PAGE}&skip={}", page * PAGE);
        let records = node.call(&node.request("GET", &path, b"")).await?;
        for record in records.as_array().context("no list of activations")? {
            // An ID begins with its time, in 12 hexadecimal digits.
            let due = record["activationId"].as_str().and_then(|id| u64::from_str_radix(id.get(..12)?, 16).ok());
            let late = due.and_then(|due| record["start"].as_u64()?.checked_sub(due));
            lateness.push(late.with_context(|| format!("a call has started early: {record}"))? as f64);
        }
    }
    ensure!(lateness.len() as u64 == TIMED, "only {} of {TIMED} calls have run", lateness.len());
    lateness.sort_by(f64::total_cmp);
    Ok(lateness)
}

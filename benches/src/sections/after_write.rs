//! Whether one write makes an otherwise idle node visit all its entities.

use std::time::{Duration, Instant};

use anyhow::ensure;

use super::{Bench, memory};
use crate::{
    floor::Runtime,
    process,
    report::{Budget, Section},
    whisp::{Backend, Setup, Whisp},
};

const STORE_LIMIT: Duration = Duration::from_secs(600);
/// For the work that storing has caused, such as compactions.
const REST: Duration = Duration::from_secs(15);
/// Long enough to include work that the node defers.
const MEASURE: Duration = Duration::from_secs(60);
const MAX_COST_RATIO: f64 = 1.5;

pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let duration = bench.time(MEASURE);
    let mut section = Section::new("after-write", format!("a node without requests, for {duration:?} after a write"));
    let Some(binary) = &bench.whisp else { return Ok(section) };
    let empty = Whisp::start(binary, &bench.folder, "after-write-empty", Setup::new(Backend::Process)).await?;
    let full = Whisp::start(binary, &bench.folder, "after-write-full", Setup::new(Backend::Process)).await?;
    let stored = memory::store(&full, bench.stored, STORE_LIMIT).await?;
    ensure!(stored >= bench.stored, "only {stored} actions were stored within {STORE_LIMIT:?}");
    tokio::time::sleep(bench.time(REST)).await;

    let (of_empty, of_full) = tokio::try_join!(cpu_percent(&empty, duration), cpu_percent(&full, duration))?;
    empty.stop()?;
    full.stop()?;

    section.add_fact("empty", of_empty, "% of a core");
    section.add_fact(format!("with {stored} actions"), of_full, "% of a core");
    section.budgets.push(Budget::at_most("CPU against the empty node", of_full / of_empty, MAX_COST_RATIO, "x"));
    Ok(section)
}

/// The node's CPU use from one write until `duration` later.
async fn cpu_percent(node: &Whisp, duration: Duration) -> anyhow::Result<f64> {
    let (began, before) = (Instant::now(), process::cpu_time(node.pid())?);
    node.put_noop("written", Runtime::Nodejs, "nodejs:default").await?;
    tokio::time::sleep(duration).await;
    let used = process::cpu_time(node.pid())?.saturating_sub(before);
    Ok(100.0 * used.div_duration_f64(began.elapsed()))
}

//! Whether the node's anonymous memory, file descriptors and disk use level off under a steady mixed load.
//!
//! `soak/workload.rs` is the load, and `soak/calendar.rs` makes days pass, so that records expire.
//!
//! The first third of the run is ignored, because caches and Raft logs fill. Flushes and compactions make memory and
//! disk use sawtooths, so single samples say little. Growth is the mean of the last third over that of the middle one,
//! which for a steady leak is what it adds in a third of the run. Peaks are reported too.

mod calendar;
mod workload;

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::ensure;

use self::{calendar::Calendar, workload::Workload};
use super::{Bench, Options};
use crate::{
    floor::{Interpreter, Runtime},
    process::{self, MIB},
    report::{Budget, Section},
    whisp::Whisp,
};

const DURATION: Duration = Duration::from_secs(3600);
const QUICK_DURATION: Duration = Duration::from_secs(60);
const MAX_GROWTH_PERCENT: f64 = 3.0;
/// It divides no interval of the load, so samples fall on all phases of a deployment.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(970);
const SAMPLES_PER_LINE: usize = 62;
/// The defaults of a machine with 2 GB and two cores, and the shortest retention.
const SETTINGS: &str = r#"
http.workers = 2
threads = { work = 2, raft = 1, actors = 1 }
storage = { block_cache = "16MB", background_jobs = 2 }
containers.memory = "1536MB"
apps.static_memory = "128MB"
activations.retention = "1d"
"#;

/// The samples of one resource.
struct Series {
    name: &'static str,
    unit: &'static str,
    read: fn(&Whisp) -> anyhow::Result<f64>,
    values: Vec<f64>,
}

pub(super) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let duration = options.soak.unwrap_or(if bench.quick { QUICK_DURATION } else { DURATION });
    let mut section = Section::new("soak", format!("a small node under a steady mixed load for {duration:?}"));
    let Some(binary) = &bench.whisp else { return Ok(section) };
    let nodejs = Interpreter::find(Runtime::Nodejs, &bench.folder)?;
    let calendar = Calendar::build(&bench.folder)?;
    let node = Whisp::launch(binary, &bench.folder, "soak", SETTINGS, &[], &calendar.environment()).await?;
    let workload = Workload::deploy(&node, &nodejs).await?;
    let has_hook = node.log().contains("RETENTION_INTERVAL_SECONDS");
    ensure!(has_hook, "the soak needs a build with test hooks: run `./dev bench soak` without --whisp");

    let end = Instant::now() + duration;
    let (counts, days, all_series) =
        tokio::try_join!(workload.run(&calendar, end), calendar.run(end), observe(&node, end))?;
    // A day's records expire when the following day has ended, at the next round of retention.
    ensure!(days < 3 || !workload.has_first_record().await?, "the first record has not expired after {days} days");
    node.stop()?;

    section.add_fact("simulated time", f64::from(days), "days");
    for (name, count) in counts {
        section.add_fact(name, f64::from(count), "times");
    }
    for Series { name, unit, values, .. } in all_series {
        for (third, values) in ["first", "middle", "last"].into_iter().zip(thirds(&values)) {
            section.add_fact(format!("{name}, mean of the {third} third"), mean(values), unit);
            section.add_fact(format!("{name}, peak of the {third} third"), peak(values), unit);
        }
        let what = format!("growth of {name} in the last third");
        section.budgets.push(Budget::at_most(what, growth_percent(&values), MAX_GROWTH_PERCENT, "%"));
    }
    if duration < DURATION {
        section.warnings.push(format!("the targets are for {DURATION:?}; caches may still be filling"));
    }
    Ok(section)
}

/// Samples the node until `end`, and prints about one line a minute.
async fn observe(node: &Whisp, end: Instant) -> anyhow::Result<[Series; 3]> {
    let mut all_series = [
        Series { name: "anonymous memory", unit: "MB", read: anonymous_megabytes, values: Vec::new() },
        Series { name: "open files", unit: "descriptors", read: descriptors, values: Vec::new() },
        Series { name: "disk use", unit: "MB", read: disk_megabytes, values: Vec::new() },
    ];
    let start = Instant::now();
    let mut samples: usize = 0;
    while Instant::now() < end || samples < 3 {
        for series in &mut all_series {
            series.values.push((series.read)(node)?);
        }
        samples += 1;
        if samples.is_multiple_of(SAMPLES_PER_LINE) {
            let summaries = all_series.each_ref().map(Series::recent_summary);
            eprintln!("soak {:>5} s: {}", start.elapsed().as_secs(), summaries.join(", "));
        }
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
    Ok(all_series)
}

impl Series {
    fn recent_summary(&self) -> String {
        let recent = &self.values[self.values.len() - SAMPLES_PER_LINE..];
        format!("{} {:.1} {} (peak {:.1})", self.name, mean(recent), self.unit, peak(recent))
    }
}

fn anonymous_megabytes(node: &Whisp) -> anyhow::Result<f64> {
    Ok(process::memory(node.pid())?.anonymous_bytes as f64 / MIB)
}

fn descriptors(node: &Whisp) -> anyhow::Result<f64> {
    Ok(fs::read_dir(format!("/proc/{}/fd", node.pid()))?.count() as f64)
}

fn disk_megabytes(node: &Whisp) -> anyhow::Result<f64> {
    Ok(node.disk_bytes()? as f64 / MIB)
}

fn growth_percent(values: &[f64]) -> f64 {
    let [_, middle, last] = thirds(values).map(mean);
    (last / middle - 1.0) * 100.0
}

fn thirds(values: &[f64]) -> [&[f64]; 3] {
    [0, 1, 2].map(|third| &values[values.len() * third / 3..values.len() * (third + 1) / 3])
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

fn peak(values: &[f64]) -> f64 {
    values.iter().copied().fold(0.0, f64::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_flat(memory: impl Fn(f64) -> f64) -> bool {
        let values: Vec<f64> = (0..3600).map(|second| memory(second.into())).collect();
        growth_percent(&values) <= MAX_GROWTH_PERCENT
    }

    #[test]
    fn filling_caches_and_flushes_are_flat_but_a_leak_is_not() {
        let sawtooth = |second: f64| 60.0 + 0.2 * (second % 170.0);
        assert!(is_flat(|second| 20.0 + 0.1 * second.min(900.0)));
        assert!(is_flat(sawtooth));
        assert!(!is_flat(|second| sawtooth(second) + 0.003 * second));
    }
}

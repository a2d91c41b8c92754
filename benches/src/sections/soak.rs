//! Whether the node's memory and file descriptors stay flat under a steady mixed load.
//!
//! The first third of the run is ignored, because caches and write buffers fill. The medians of the other two are
//! compared, which smooths over memtable flushes.

use std::time::{Duration, Instant};

use anyhow::ensure;

use super::{Bench, Options, entities::puts};
use crate::{
    floor::Runtime,
    load::{Target, open_loop},
    process::{self, MIB},
    report::{Budget, Rounds, Section, median},
    whisp::{Backend, Setup, Whisp},
};

const DURATION: Duration = Duration::from_secs(30 * 60);
/// "Flat": the last third exceeds the middle third by at most this factor.
const FLAT: f64 = 1.05;
const SAMPLES: u32 = 180;
const CONNECTIONS: u32 = 16;
const ACTION: &str = "noop";

pub(super) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let duration = options.soak.unwrap_or(if bench.quick { DURATION / 30 } else { DURATION });
    let mut section = Section::new("soak", format!("one node under a steady mixed load for {duration:?}"));
    let Some(node) = bench.start("soak", Setup::new(Backend::Process)).await? else { return Ok(section) };
    node.put_noop(ACTION, Runtime::Nodejs, "nodejs:default").await?;
    let loads = [
        ("blocking calls", node.blocking_calls(ACTION), 500),
        ("202s", Target::fixed(node.address(), node.accepted_invoke(ACTION), 202), 200),
        ("PUT action", puts(&node), 10),
    ];
    let loops = loads.iter().map(|(_, target, rate)| open_loop(target, *rate, CONNECTIONS, Duration::ZERO, duration));
    let (samples, [memory, descriptors]) =
        tokio::try_join!(futures_util::future::try_join_all(loops), observe(&node, duration))?;
    node.stop()?;

    for ((name, _, rate), sample) in loads.iter().zip(samples) {
        ensure!(!sample.latency.is_empty(), "{name}: no call succeeded: {}", sample.first_failure.unwrap_or_default());
        let mut cell = Rounds::new(*name, format!("open {rate}/s"));
        cell.add(sample);
        section.rows.push(cell.row(None));
        section.warnings.extend(cell.warning());
    }
    for (what, unit, values) in [("resident memory", "MB", memory), ("open files", "descriptors", descriptors)] {
        let medians = medians_of_thirds(&values);
        for (third, value) in ["first", "middle", "last"].into_iter().zip(medians) {
            section.add_fact(format!("{what}, {third} third"), value, unit);
        }
        let what = format!("{what}, last third against the middle");
        section.budgets.push(Budget::at_most(what, medians[2] / medians[1], FLAT, "x"));
    }
    if duration < DURATION {
        section.warnings.push(format!("the targets are for {DURATION:?}; caches may still be filling"));
    }
    Ok(section)
}

/// Samples the node's resident megabytes and open files. Before each sample it replaces an action and calls it, so
/// that containers and pools come and go too.
async fn observe(node: &Whisp, duration: Duration) -> anyhow::Result<[Vec<f64>; 2]> {
    let start = Instant::now();
    let (mut memory, mut descriptors) = (Vec::new(), Vec::new());
    let interval = (duration / SAMPLES).max(Duration::from_secs(1));
    while start.elapsed() < duration || memory.len() < 3 {
        node.put_noop("replaced", Runtime::Nodejs, "nodejs:default").await?;
        node.time_invocation("replaced").await?;
        memory.push(process::memory(node.pid())?.resident_bytes as f64 / MIB);
        descriptors.push(std::fs::read_dir(format!("/proc/{}/fd", node.pid()))?.count() as f64);
        tokio::time::sleep(interval).await;
    }
    Ok([memory, descriptors])
}

fn medians_of_thirds(values: &[f64]) -> [f64; 3] {
    [0, 1, 2].map(|third| median(values[values.len() * third / 3..values.len() * (third + 1) / 3].to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_flat(memory: impl Fn(f64) -> f64) -> bool {
        let [_, middle, last] = medians_of_thirds(&(0..SAMPLES).map(|at| memory(at.into())).collect::<Vec<_>>());
        last / middle <= FLAT
    }

    #[test]
    fn filling_caches_and_flushes_are_flat_but_a_leak_is_not() {
        assert!(is_flat(|at| 60.0 + at.min(50.0)));
        assert!(is_flat(|at| 100.0 + 3.0 * (at % 12.0)));
        assert!(!is_flat(|at| 100.0 + 0.15 * at));
    }
}

//! A function that waits 100 ms, as for I/O, on a node with default settings. The floor is the ideal rate.

use std::time::Duration;

use serde_json::json;

use super::{Bench, Options};
use crate::{
    comparison::{Comparison, System},
    load::closed_loop,
    report::{Budget, Section},
    whisp::Whisp,
};

const CLIENTS: u32 = 64;
const WAIT: Duration = Duration::from_millis(100);
const MEASURE: Duration = Duration::from_secs(2);
/// The first calls of the action, which start its containers.
const BURST: Duration = Duration::from_secs(3);

pub(super) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let rounds = bench.rounds(3, 1);
    let title = format!("a function that waits {WAIT:?} on a node with default settings, medians of {rounds} rounds");
    let mut section = Section::new("waiting", title);
    let ideal = f64::from(CLIENTS) / WAIT.as_secs_f64();
    section.add_fact("ideal throughput", ideal, "calls/s");
    let Some(binary) = &bench.whisp else { return Ok(section) };
    let code = format!("const main = () => new Promise((done) => setTimeout(done, {}, {{}}))\n", WAIT.as_millis());
    let exec = json!({ "kind": "nodejs:default", "code": code });

    for (name, limits) in [("default limits", json!({})), ("concurrency 64", json!({ "concurrency": CLIENTS }))] {
        // A node for each, so that one action's containers do not take the other's memory.
        let node = Whisp::start_with_defaults(binary, &bench.folder, "waiting").await?;
        node.put_action("wait", &json!({ "exec": exec, "limits": limits })).await?;
        let calls = node.blocking_calls("wait");
        let burst = closed_loop(&calls, CLIENTS, Duration::ZERO, BURST).await?;
        let what = format!("{name}, slowest call that ended in the first {BURST:?}");
        section.add_fact(what, burst.latency.max() as f64 / 1e6, "ms");
        let comparison =
            Comparison { clients: &[CLIENTS], rounds, duration: MEASURE, profiler: options.profiler.as_ref() };
        comparison.run(&[System::new(name, calls).on([&node])], &mut section).await?;
        node.stop()?;
    }
    for row in &section.rows {
        let what = format!("{}, throughput against the ideal, {}", row.system, row.load);
        section.budgets.push(Budget::at_least(what, row.per_second / ideal, 0.9, "x"));
    }
    Ok(section)
}

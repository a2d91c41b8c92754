//! What checking adds to a deployment of 50 small functions, against their cold starts.

use std::{fs, path::Path, time::Duration};

use anyhow::ensure;

use super::{Bench, deploy::run};
use crate::{
    http::Client,
    load::histogram,
    report::{Budget, Row, Section},
    whisp::{Backend, Setup, Whisp},
};

const FUNCTIONS: u32 = 50;

pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let rounds = bench.rounds(3, 1);
    let mut section =
        Section::new("checked-deploy", format!("{FUNCTIONS} Node.js functions, medians of {rounds} rounds"));
    let Some(node) = bench.start("checked-deploy", Setup::new(Backend::Process)).await? else { return Ok(section) };
    let project = bench.folder.join("checked-project");
    fs::create_dir(&project)?;
    let actions: String = (0..FUNCTIONS).map(|index| format!("      f{index}: {{function: f{index}.js}}\n")).collect();
    fs::write(project.join("manifest.yaml"), format!("packages:\n  p:\n    actions:\n{actions}"))?;
    deploy(&node, &project, 0, &["--no-check"])?;

    let (mut unchecked, mut checked, mut cold, mut idle_starts) = (histogram(), histogram(), histogram(), 0);
    for round in 1..=rounds {
        unchecked.saturating_record(deploy(&node, &project, 2 * round, &["--no-check"])?.as_nanos() as u64);
        cold.saturating_record(call_each(&node).await?.as_nanos() as u64);
        let before = starts(&node).await?;
        checked.saturating_record(deploy(&node, &project, 2 * round + 1, &[])?.as_nanos() as u64);
        let after = starts(&node).await?;
        ensure!(after - before >= u64::from(FUNCTIONS), "only {} functions were checked", after - before);
        deploy(&node, &project, 2 * round + 1, &[])?;
        idle_starts += starts(&node).await? - after;
    }
    node.stop()?;

    let unchecked = Row::of_timings("whisp deploy --no-check", "one run", &unchecked);
    let checked = Row::of_timings("whisp deploy", "one run", &checked);
    let cold = Row::of_timings("a cold start of each, in turn", "one run", &cold);
    section.budgets.extend([
        Budget::at_most(
            "time of the checks against the cold starts",
            (checked.p50_us - unchecked.p50_us) / cold.p50_us,
            1.0,
            "x",
        ),
        Budget::at_most("started by an unchanged project", idle_starts as f64, 0.0, "containers"),
    ]);
    section.rows.extend([unchecked, checked, cold]);
    Ok(section)
}

fn deploy(node: &Whisp, project: &Path, version: u32, flags: &[&str]) -> anyhow::Result<Duration> {
    for index in 0..FUNCTIONS {
        let code = format!("exports.main = () => ({{ index: {index}, version: {version} }});\n");
        fs::write(project.join(format!("f{index}.js")), code)?;
    }
    run(node.client().args(["deploy", "--project"]).arg(project).args(flags))
}

async fn call_each(node: &Whisp) -> anyhow::Result<Duration> {
    let mut total = Duration::ZERO;
    for index in 0..FUNCTIONS {
        total += node.time_invocation(&format!("p/f{index}")).await?;
    }
    Ok(total)
}

/// The containers that the node has handed to calls and checks.
async fn starts(node: &Whisp) -> anyhow::Result<u64> {
    let mut client = Client::open(&node.address()).await?;
    let response = client.call(&node.absolute_request("GET", "/metrics", b"")).await?;
    let text = String::from_utf8_lossy(response.body);
    let samples = text.lines().filter(|line| line.starts_with("node_container_starts_total"));
    Ok(samples.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum())
}

//! The memory of three nodes while they build, replicate, unpack and run a function with a large dependency layer.

use std::{fs, thread, time::Duration};

use anyhow::ensure;
use serde_json::json;

use super::Bench;
use crate::{
    process::{self, MIB},
    report::{Budget, Section},
    whisp::{Backend, Whisp},
};

const LAYER_MB: u32 = 150;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(2);

pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let mut section = Section::new("build-memory", format!("three nodes and a dependency layer of {LAYER_MB} MB"));
    let nodes = bench.start_cluster("build-memory", Backend::Process).await?;
    let Some(builder) = nodes.first() else { return Ok(section) };

    // The package generates its files, so no registry is needed.
    let project = bench.folder.join("large-project");
    let package = bench.folder.join("package");
    fs::create_dir(&project)?;
    fs::create_dir(&package)?;
    let script = format!("head -c {LAYER_MB}M /dev/urandom | split -b 1M");
    let manifest = json!({ "name": "large", "version": "1.0.0", "scripts": { "install": script } });
    fs::write(package.join("package.json"), manifest.to_string())?;
    let mut tar = std::process::Command::new("tar");
    tar.args(["czf", "large-project/large.tgz", "package"]).current_dir(&bench.folder);
    ensure!(tar.status()?.success(), "tar failed");
    fs::write(project.join("package.json"), json!({ "dependencies": { "large": "file:large.tgz" } }).to_string())?;
    fs::write(project.join("index.js"), "exports.main = () => ({});")?;

    let mut commands = vec![builder.client()];
    commands[0].args(["action", "create", "large"]).arg(&project);
    for node in &nodes {
        let mut invoke = node.client();
        invoke.args(["action", "invoke", "large", "--result"]);
        commands.push(invoke);
    }
    let before = anonymous_mb(&nodes)?;
    let mut peaks = before.clone();
    for mut command in commands {
        let running = thread::spawn(move || command.output());
        while !running.is_finished() {
            peaks = anonymous_mb(&nodes)?.into_iter().zip(peaks).map(|(now, peak)| now.max(peak)).collect();
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
        let output = running.join().expect("running a command does not panic")?;
        ensure!(output.status.success(), "a command failed: {}", String::from_utf8_lossy(&output.stderr));
    }
    ensure!(builder.blob_bytes()? >> 20 >= u64::from(LAYER_MB), "the build stored no large layer");

    let growth: Vec<f64> = peaks.iter().zip(&before).map(|(peak, before)| peak - before).collect();
    let of_peers = growth[1..].iter().copied().fold(0.0, f64::max);
    section.add_fact("anonymous memory of the building node before", before[0], "MB");
    section.add_fact("its peak growth", growth[0], "MB");
    section.add_fact("peak growth of a peer", of_peers, "MB");
    let share = growth[0].max(of_peers) / f64::from(LAYER_MB);
    section.budgets.push(Budget::at_most("peak growth against the layer", share, 0.5, "x"));
    nodes.into_iter().try_for_each(Whisp::stop)?;
    Ok(section)
}

fn anonymous_mb(nodes: &[Whisp]) -> anyhow::Result<Vec<f64>> {
    nodes.iter().map(|node| Ok(process::memory(node.pid())?.anonymous_bytes as f64 / MIB)).collect()
}

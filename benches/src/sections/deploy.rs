//! Deploying a Flask app with pandas, against installing it with pip; and deploying a one-line change to it.

use std::{
    fs,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};

use super::Bench;
use crate::{
    floor::{Interpreter, Runtime},
    http::Client,
    load::histogram,
    report::{Budget, Row, Section},
    whisp::{Backend, Setup, Whisp},
};

const REQUIREMENTS: &str = "flask==3.1.2\npandas==2.3.3\ngunicorn==23.0.0\n";
const SMALL_APP: &str = "from bottle import Bottle\napp = Bottle()\n";

struct Deployment {
    took: Duration,
    /// Of the code blobs that it added, or of its code if that is too small for a blob.
    bytes: u64,
}

pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let rounds = bench.rounds(3, 1);
    let mut section = Section::new("deploy", format!("a Flask app with pandas, medians of {rounds} rounds"));
    let python = Interpreter::find(Runtime::Python, &bench.folder)?;
    let kind = python.kind();
    let project = bench.folder.join("deploy-project");
    fs::create_dir(&project)?;
    fs::write(project.join("requirements.txt"), REQUIREMENTS)?;

    let (mut by_hand, mut setups, mut firsts, mut changes) = (histogram(), histogram(), histogram(), histogram());
    let mut stored = None;
    for _ in 0..rounds {
        by_hand.saturating_record(install_by_hand(&python, &project)?.as_nanos() as u64);
        let Some(node) = bench.start("deploy", Setup::new(Backend::Process)).await? else { continue };
        setups.saturating_record(fetch_toolchains(bench, &node)?.as_nanos() as u64);
        let first = deploy(&node, &project, &kind, 1).await?;
        let change = deploy(&node, &project, &kind, 2).await?;
        firsts.saturating_record(first.took.as_nanos() as u64);
        changes.saturating_record(change.took.as_nanos() as u64);
        stored = Some((first.bytes as f64, change.bytes as f64));
        node.stop()?;
    }

    let floor = Row::of_timings(format!("pip install, Python {}", python.version), "one run", &by_hand);
    section.rows.push(floor.clone());
    let Some((first_bytes, change_bytes)) = stored else { return Ok(section) };
    let first = Row::of_timings("whisp, first deployment", "one run", &firsts).over(Some(&floor));
    let change = Row::of_timings("whisp, one-line change", "one run", &changes).over(Some(&floor));
    section.add_fact(
        "a new node's first Python app, which fetches uv",
        setups.value_at_quantile(0.5) as f64 / 1e9,
        "s",
    );
    section.add_fact("stored by the first deployment", first_bytes / 1024.0, "KB");
    section.add_fact("stored by the change", change_bytes / 1024.0, "KB");
    section.budgets.extend([
        Budget::at_most("first deployment against pip", first.p50_us / floor.p50_us, 1.3, "x"),
        Budget::at_most("change against the first deployment, time", change.p50_us / first.p50_us, 0.15, "x"),
        Budget::at_most("change against the first deployment, bytes", change_bytes / first_bytes, 0.02, "x"),
    ]);
    section.rows.extend([first, change]);
    Ok(section)
}

/// Creating the virtual environment is not timed.
fn install_by_hand(python: &Interpreter, project: &Path) -> anyhow::Result<Duration> {
    let environment = project.with_file_name("deploy-venv");
    run(Command::new(&python.program).args(["-m", "venv"]).arg(&environment))?;
    let arguments = ["install", "--no-cache-dir", "--disable-pip-version-check", "-r", "requirements.txt"];
    let took = run(Command::new(environment.join("bin/pip")).args(arguments).current_dir(project))?;
    fs::remove_dir_all(environment)?;
    Ok(took)
}

/// Deploys another app, so that the node has its installer as the user has pip. The apps share no cache.
fn fetch_toolchains(bench: &Bench, node: &Whisp) -> anyhow::Result<Duration> {
    let project = bench.folder.join("deploy-small");
    fs::create_dir_all(&project)?;
    fs::write(project.join("app.py"), SMALL_APP)?;
    run(node.client().args(["app", "deploy", "small"]).arg(project))
}

/// The time ends with the first response of the new version, which computes twice its `number`.
async fn deploy(node: &Whisp, project: &Path, kind: &str, number: u32) -> anyhow::Result<Deployment> {
    let source = format!(
        "import flask, pandas\napp = flask.Flask(__name__)\n\n@app.get('/')\ndef total():\n    \
         return str(pandas.Series([{number}] * 2).sum())\n"
    );
    fs::write(project.join("app.py"), source)?;
    let (before, start) = (node.blob_bytes()?, Instant::now());
    run(node.client().args(["app", "deploy", "report", "--kind", kind]).arg(project))?;
    let mut client = Client::open(&node.address()).await?;
    let response = client.call(b"GET / HTTP/1.1\r\nHost: report.localhost\r\n\r\n").await?;
    let (took, page) = (start.elapsed(), String::from_utf8_lossy(response.body));
    ensure!(page == (2 * number).to_string(), "version {number} answered {} {page}", response.status);

    let action = node.call(&node.request("GET", "/actions/report?code=false", b"")).await?;
    let record = action["annotations"].as_array().into_iter().flatten().find(|pair| pair["key"] == "whisp-built");
    let code = record.and_then(|pair| pair["value"]["size"].as_u64()).context("the app was not built")?;
    Ok(Deployment { took, bytes: node.blob_bytes()?.saturating_sub(before).max(code) })
}

pub(super) fn run(command: &mut Command) -> anyhow::Result<Duration> {
    let start = Instant::now();
    let output = command.output()?;
    ensure!(output.status.success(), "{:?} failed: {}", command.get_args(), String::from_utf8_lossy(&output.stderr));
    Ok(start.elapsed())
}

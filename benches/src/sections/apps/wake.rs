//! The first request to an app that has scaled to zero, against the server's own time from `fork` to a response.

pub(in crate::sections) mod frameworks;

use std::{
    net::SocketAddr,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use rustix::process::Signal;

use super::{Bench, SERVER, SERVER_FILE, deploy_server, get, server_command};
use crate::{
    floor::{Interpreter, Runtime, connect_when_listening},
    http::{self, Address, Client},
    load::histogram,
    process::Owned,
    report::{Budget, Row, Section},
    whisp::{Backend, Setup, Whisp},
};

/// Enough for the previous container or server to be gone.
const REST: Duration = Duration::from_millis(300);
const SCALE_DOWN_TIMEOUT: Duration = Duration::from_secs(30);
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A deployed app, and the same server without a platform.
struct Subject<'a> {
    app: &'a str,
    label: &'a str,
    command: &'a dyn Fn(SocketAddr) -> Command,
    rounds: u32,
}

pub(in crate::sections) async fn measure(bench: &Bench) -> anyhow::Result<Section> {
    let rounds = bench.rounds(30, 3);
    let mut section = Section::new("wake", format!("a Node.js server, medians of {rounds} starts"));
    let nodejs = Interpreter::find(Runtime::Nodejs, &bench.folder)?;
    std::fs::write(bench.folder.join(SERVER_FILE), SERVER)?;
    let node = start_node(bench).await?;
    if let Some(node) = &node {
        deploy_server(node, &nodejs).await?;
    }
    let command = &|address| server_command(bench, &nodejs, address);
    compare(node.as_ref(), &Subject { app: "server", label: "the server", command, rounds }, &mut section).await?;
    node.map(Whisp::stop).transpose()?;
    Ok(section)
}

async fn start_node(bench: &Bench) -> anyhow::Result<Option<Whisp>> {
    let containers = "pause_grace = \"500ms\"\nidle_timeout = \"500ms\"\n".to_owned();
    bench.start("wake", Setup { containers, ..Setup::new(Backend::Process) }).await
}

async fn compare(node: Option<&Whisp>, subject: &Subject<'_>, section: &mut Section) -> anyhow::Result<()> {
    let Subject { app, label, rounds, .. } = *subject;
    let (mut alone, mut woken) = (histogram(), histogram());
    // The deployment has started the app once too.
    start_alone(subject).await?;
    for _ in 0..rounds {
        if let Some(node) = node {
            wait_for_zero(node, app).await?;
        }
        tokio::time::sleep(REST).await;
        alone.saturating_record(start_alone(subject).await?.as_nanos() as u64);
        if let Some(node) = node {
            tokio::time::sleep(REST).await;
            woken.saturating_record(wake(node, app).await?.as_nanos() as u64);
        }
    }
    let floor = Row::of_timings(format!("{label} alone, spawn to answer"), "one start", &alone);
    section.rows.push(floor.clone());
    if node.is_some() {
        let row = Row::of_timings(format!("whisp, waking {label} from zero"), "one start", &woken).over(Some(&floor));
        let ratio = row.p50_us / floor.p50_us;
        section.budgets.push(Budget::at_most(format!("waking {label} against its own start, p50"), ratio, 1.1, "x"));
        section.rows.push(row);
    }
    Ok(())
}

async fn wait_for_zero(node: &Whisp, app: &str) -> anyhow::Result<()> {
    let (start, request) = (Instant::now(), node.request("GET", &format!("/appstats/{app}"), b""));
    while node.call(&request).await?["containers"].as_u64().context("the statistics count no containers")? > 0 {
        ensure!(start.elapsed() < SCALE_DOWN_TIMEOUT, "the app did not scale to zero");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

async fn start_alone(subject: &Subject<'_>) -> anyhow::Result<Duration> {
    let address = whisp_testkit::free_address();
    let mut command = (subject.command)(address);
    let start = Instant::now();
    let mut process = Owned::spawn(&mut command, Signal::KILL)?;
    let client = connect_when_listening(&Address::Tcp(address)).await?;
    let took = first_response(client, subject.app, start).await;
    // SIGKILL would leave gunicorn's worker behind.
    process.end(STOP_TIMEOUT);
    took
}

async fn wake(node: &Whisp, app: &str) -> anyhow::Result<Duration> {
    let mut client = Client::open(&node.address()).await?;
    // The node accepts the connection before the clock starts.
    client.call(&http::request("GET", "/ping", None, b"")).await?;
    first_response(client, app, Instant::now()).await
}

async fn first_response(mut client: Client, app: &str, start: Instant) -> anyhow::Result<Duration> {
    let response = client.call(&get(app, "/")).await?;
    ensure!(response.status == 200, "{} {}", response.status, String::from_utf8_lossy(response.body));
    Ok(start.elapsed())
}

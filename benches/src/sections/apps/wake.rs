//! The first request to an app that has scaled to zero, against the server's own time from `fork` to a response.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use rustix::process::Signal;

use super::{Bench, deploy_server, get, server_command};
use crate::{
    floor::{Interpreter, connect_when_listening},
    http::{self, Address, Client},
    load::histogram,
    process::Owned,
    report::{Budget, Row, Section},
    whisp::{Backend, Setup, Whisp},
};

/// Enough for the previous container or server to be gone.
const REST: Duration = Duration::from_millis(300);
const SCALE_DOWN_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn measure(bench: &Bench, nodejs: &Interpreter, section: &mut Section) -> anyhow::Result<()> {
    let setup = Setup {
        containers: "pause_grace = \"500ms\"\nidle_timeout = \"500ms\"\n".to_owned(),
        ..Setup::new(Backend::Process)
    };
    let node = bench.start("apps-wake", setup).await?;
    if let Some(node) = &node {
        deploy_server(node, nodejs).await?;
    }
    let (mut alone, mut woken) = (histogram(), histogram());
    for _ in 0..bench.rounds(20, 3) {
        if let Some(node) = &node {
            wait_for_zero(node).await?;
        }
        tokio::time::sleep(REST).await;
        alone.saturating_record(start_alone(bench, nodejs).await?.as_nanos() as u64);
        if let Some(node) = &node {
            tokio::time::sleep(REST).await;
            woken.saturating_record(wake(node).await?.as_nanos() as u64);
        }
    }
    let floor = Row::of_timings("the server alone, spawn to answer", "one start", &alone);
    section.rows.push(floor.clone());
    let Some(node) = node else { return Ok(()) };
    let row = Row::of_timings("whisp, waking from zero", "one start", &woken).over(Some(&floor));
    let ratio = row.p50_us / floor.p50_us;
    section.budgets.push(Budget::at_most("waking against the server's own start, p50", ratio, 1.15, "x"));
    section.rows.push(row);
    node.stop()
}

async fn wait_for_zero(node: &Whisp) -> anyhow::Result<()> {
    let (start, request) = (Instant::now(), node.request("GET", "/appstats/server", b""));
    while node.call(&request).await?["containers"].as_u64().context("the statistics count no containers")? > 0 {
        ensure!(start.elapsed() < SCALE_DOWN_TIMEOUT, "the app did not scale to zero");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

async fn start_alone(bench: &Bench, nodejs: &Interpreter) -> anyhow::Result<Duration> {
    let address = whisp_testkit::free_address();
    let mut command = server_command(bench, nodejs, address);
    let start = Instant::now();
    let _process = Owned::spawn(&mut command, Signal::KILL)?;
    first_response(connect_when_listening(&Address::Tcp(address)).await?, start).await
}

async fn wake(node: &Whisp) -> anyhow::Result<Duration> {
    let mut client = Client::open(&node.address()).await?;
    // The node accepts the connection before the clock starts.
    client.call(&http::request("GET", "/ping", None, b"")).await?;
    first_response(client, Instant::now()).await
}

async fn first_response(mut client: Client, start: Instant) -> anyhow::Result<Duration> {
    let response = client.call(&get("server", "/")).await?;
    ensure!(response.status == 200, "{} {}", response.status, String::from_utf8_lossy(response.body));
    Ok(start.elapsed())
}

//! Non-blocking invocations whose rate counts until the last one has run, not until it was accepted.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use crate::{
    comparison::{Round, System},
    endpoint::{RoundRobin, Target},
    floor::Runtime,
    load::closed_loop,
    whisp::Whisp,
};

const ACTION: &str = "queued";
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Accepted work counts as lost if no further record appears for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// 202s of a Node.js no-op through all `nodes`. A round's latency is that of the 202, and its time ends with the last
/// record.
pub(super) async fn system<'a>(name: &str, nodes: &'a [Whisp]) -> anyhow::Result<System<'a>> {
    let first = nodes.first().context("there is no node")?;
    first.put_noop(ACTION, Runtime::Nodejs, "nodejs:default").await?;
    let target = |node: &Whisp| Target::fixed(node.address(), node.accepted_invoke(ACTION), 202);
    let calls: RoundRobin<Target> = nodes.iter().map(target).collect();
    let run = async move |round: Round| {
        tokio::time::sleep(round.settle).await;
        let before = records(first).await?;
        let start = Instant::now();
        let mut sample = closed_loop(&calls, round.clients, Duration::ZERO, round.duration).await?;
        wait_for_records(first, before + sample.answered - sample.failures).await?;
        sample.elapsed = start.elapsed();
        check_newest_succeeded(first).await?;
        anyhow::Ok(sample)
    };
    Ok(System::from_fn(name, run).on(nodes))
}

async fn records(node: &Whisp) -> anyhow::Result<u64> {
    let response = node.call(&node.request("GET", &format!("/activations?count=true&name={ACTION}"), b"")).await?;
    response["activations"].as_u64().with_context(|| format!("no count in {response}"))
}

async fn wait_for_records(node: &Whisp, expected: u64) -> anyhow::Result<()> {
    let (mut recorded, mut progressed) = (records(node).await?, Instant::now());
    while recorded < expected {
        let missing = expected - recorded;
        ensure!(progressed.elapsed() < STALL_TIMEOUT, "{missing} accepted activations have no record");
        tokio::time::sleep(POLL_INTERVAL).await;
        let now = records(node).await?;
        if now > recorded {
            (recorded, progressed) = (now, Instant::now());
        }
    }
    Ok(())
}

/// An activation that fails before it runs has a record too, and would count as throughput.
async fn check_newest_succeeded(node: &Whisp) -> anyhow::Result<()> {
    let newest = node.call(&node.request("GET", &format!("/activations?name={ACTION}&limit=200"), b"")).await?;
    for record in newest.as_array().context("no list of activations")? {
        ensure!(record["statusCode"] == 0, "an accepted activation failed: {record}");
    }
    Ok(())
}

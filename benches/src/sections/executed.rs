//! Non-blocking invocations whose rate counts until the last one has run, not until it was accepted.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use crate::{
    comparison::{Round, System},
    endpoint::{Endpoint, RoundRobin, Target},
    floor::Runtime,
    load::{Sample, closed_loop},
    whisp::Whisp,
};

const ACTION: &str = "queued";
pub(super) const SMALL_ARGUMENTS: &[u8] = br#"{"name":"bench"}"#;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Accepted work counts as lost if no further record appears for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// 202s of a Node.js no-op through all `nodes`. A round's latency is that of the 202, and its time ends with the last
/// record.
pub(super) async fn system<'a>(name: &str, nodes: &'a [Whisp]) -> anyhow::Result<System<'a>> {
    system_with(name, nodes, SMALL_ARGUMENTS).await
}

/// Like [`system`], with these `arguments` as JSON.
pub(super) async fn system_with<'a>(name: &str, nodes: &'a [Whisp], arguments: &[u8]) -> anyhow::Result<System<'a>> {
    let first = nodes.first().context("there is no node")?;
    first.put_noop(ACTION, Runtime::Nodejs, "nodejs:default").await?;
    let path = format!("/actions/{ACTION}");
    let target = |node: &Whisp| Target::fixed(node.address(), node.request("POST", &path, arguments), 202);
    let calls: RoundRobin<Target> = nodes.iter().map(target).collect();
    let run = async move |round: Round| {
        let sample = until_executed(&calls, round, async || records(first).await).await?;
        check_newest_succeeded(first).await?;
        anyhow::Ok(sample)
    };
    Ok(System::from_fn(name, run).on(nodes))
}

/// Runs one round of `calls`, and waits until the count that `executed` returns includes all that were accepted.
pub(super) async fn until_executed(
    calls: &impl Endpoint,
    round: Round,
    executed: impl AsyncFn() -> anyhow::Result<u64>,
) -> anyhow::Result<Sample> {
    tokio::time::sleep(round.settle).await;
    let load = closed_loop(calls, round.clients, Duration::ZERO, round.duration);
    Ok(drain(load, executed).await?.sample)
}

/// A load whose accepted calls have all been executed.
pub(super) struct Drained {
    /// Its time ends with the last execution.
    pub sample: Sample,
    /// The calls that were not executed yet when the last one was accepted.
    pub backlog: u64,
}

/// Like [`until_executed`], for any `load`.
pub(super) async fn drain(
    load: impl Future<Output = anyhow::Result<Sample>>,
    executed: impl AsyncFn() -> anyhow::Result<u64>,
) -> anyhow::Result<Drained> {
    let before = executed().await?;
    let start = Instant::now();
    let mut sample = load.await?;
    let expected = before + sample.answered - sample.failures;
    let (mut count, mut progressed) = (executed().await?, Instant::now());
    let backlog = expected.saturating_sub(count);
    while count < expected {
        ensure!(progressed.elapsed() < STALL_TIMEOUT, "{} accepted calls were not executed", expected - count);
        tokio::time::sleep(POLL_INTERVAL).await;
        let now = executed().await?;
        if now > count {
            (count, progressed) = (now, Instant::now());
        }
    }
    sample.elapsed = start.elapsed();
    Ok(Drained { sample, backlog })
}

async fn records(node: &Whisp) -> anyhow::Result<u64> {
    let response = node.call(&node.request("GET", &format!("/activations?count=true&name={ACTION}"), b"")).await?;
    response["activations"].as_u64().with_context(|| format!("no count in {response}"))
}

/// An activation that fails before it runs has a record too, and would count as throughput.
async fn check_newest_succeeded(node: &Whisp) -> anyhow::Result<()> {
    let newest = node.call(&node.request("GET", &format!("/activations?name={ACTION}&limit=200"), b"")).await?;
    for record in newest.as_array().context("no list of activations")? {
        ensure!(record["statusCode"] == 0, "an accepted activation failed: {record}");
    }
    Ok(())
}

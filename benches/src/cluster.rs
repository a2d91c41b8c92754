//! Nodes that form a cluster on loopback.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use futures_util::future::try_join_all;
use serde_json::Value;

use crate::whisp::{Backend, Setup, Whisp};

const SIZE: usize = 3;
pub(crate) const TOKEN: &str = "of the benchmarks";
const FORMATION_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts the nodes `name-1` to `name-3`, and waits until each votes in every group.
///
/// # Errors
/// If one does not start, or they do not form a cluster within a minute.
pub async fn start(binary: &Path, folder: &Path, name: &str, backend: Backend) -> anyhow::Result<Vec<Whisp>> {
    start_like(binary, folder, name, &Setup::new(backend)).await
}

/// [`start`] with further settings.
pub(crate) async fn start_like(binary: &Path, folder: &Path, name: &str, like: &Setup) -> anyhow::Result<Vec<Whisp>> {
    let addresses = [(); SIZE].map(|()| whisp_testkit::free_address().to_string());
    let (all, size) = (addresses.join(","), SIZE.to_string());
    let nodes = (1..).zip(&addresses).map(|(number, address)| {
        let arguments = ["--cluster-addr", address, "--join", &all, "--bootstrap-expect", &size, "--token", TOKEN];
        let mut setup = like.clone();
        setup.arguments.extend(arguments.map(str::to_owned));
        async move { Whisp::start(binary, folder, &format!("{name}-{number}"), setup).await }
    });
    let nodes = try_join_all(nodes).await?;
    wait_for_groups(&nodes[0], |_, group| has_voters(group, SIZE)).await?;
    Ok(nodes)
}

/// Waits until all of at most three `nodes` vote in every shard, and each shard has its preferred leader.
pub(crate) async fn settle(nodes: &[Whisp]) -> anyhow::Result<()> {
    let is_settled = |status: &Value, group: &Value| match group["group"].as_str().unwrap_or_default() {
        // It has an odd number of voters.
        "meta" => nodes.len() < SIZE || has_voters(group, SIZE),
        shard => has_voters(group, nodes.len()) && group["leader"] == status["preferred_leaders"][shard],
    };
    wait_for_groups(&nodes[0], is_settled).await
}

fn has_voters(group: &Value, count: usize) -> bool {
    group["voters"].as_array().is_some_and(|voters| voters.len() == count)
}

/// Waits until `holds` for the status of `node` and each group in it.
pub(crate) async fn wait_for_groups(node: &Whisp, holds: impl Fn(&Value, &Value) -> bool) -> anyhow::Result<()> {
    let deadline = Instant::now() + FORMATION_TIMEOUT;
    loop {
        let status = node.status()?;
        let all_hold = |groups: &Vec<Value>| groups.len() > 1 && groups.iter().all(|group| holds(&status, group));
        if status["groups"].as_array().is_some_and(all_hold) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "the nodes formed no cluster within {FORMATION_TIMEOUT:?}: {status}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Adds nodes without prewarmed containers until there are `size`.
///
/// # Errors
/// If one does not start.
pub(crate) async fn grow(
    binary: &Path,
    folder: &Path,
    name: &str,
    nodes: &mut Vec<Whisp>,
    size: usize,
) -> anyhow::Result<()> {
    let seed = seed(&nodes[0])?;
    while nodes.len() < size {
        let setup = Setup { prewarm: Some(Vec::new()), ..Setup::new(Backend::Process) };
        nodes.push(join(binary, folder, &format!("{name}-{}", nodes.len() + 1), &seed, setup).await?);
    }
    Ok(())
}

/// An address through which nodes can join the cluster of `member`.
pub(crate) fn seed(member: &Whisp) -> anyhow::Result<String> {
    let members: Value = serde_json::from_slice(&member.command(&["node", "list", "--json"])?)?;
    Ok(members[0]["address"].as_str().context("the first node has no cluster address")?.to_owned())
}

/// Starts a node that joins through `seed`.
pub(crate) async fn join(
    binary: &Path,
    folder: &Path,
    name: &str,
    seed: &str,
    mut setup: Setup,
) -> anyhow::Result<Whisp> {
    let address = whisp_testkit::free_address().to_string();
    setup.arguments.extend(["--cluster-addr", &address, "--join", seed, "--token", TOKEN].map(str::to_owned));
    Whisp::start(binary, folder, name, setup).await
}

/// Stops `nodes` together. Stopping them in turn would move leaders and shards again and again.
pub(crate) fn stop(nodes: Vec<Whisp>) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let stops: Vec<_> = nodes.into_iter().map(|node| scope.spawn(move || node.stop())).collect();
        stops.into_iter().try_for_each(|stop| stop.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

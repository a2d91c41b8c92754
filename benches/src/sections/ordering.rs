//! Calls with ordering keys on one node, against Restate's virtual objects and against calls without a key.

mod backlog;
mod workload;

use std::time::Duration;

use self::workload::{MANY_KEYS, ONE_KEY, UNORDERED, Workload, WorkloadNode};
use super::{Bench, Options, executed};
use crate::{
    comparison::{Comparison, Round, System},
    load::burst,
    peers::restate::Restate,
    report::{Budget, Section},
};

const CLIENTS: u32 = 64;
/// Room for 32 containers. Without a limit, a backlog would cause cold starts in the measured rounds.
const MEMORY: &str = "8GB";
const WHISP: &str = "whisp";
const BASELINE: &str = "baseline";

pub(super) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let rounds = bench.rounds(6, 2);
    let title = format!("202s of a Node.js no-op on one node until executed, medians of {rounds} rounds");
    let mut section = Section::new("ordering", title);
    compare_rates(bench, options, rounds, &mut section).await?;
    if let Some(binary) = &bench.whisp {
        backlog::measure(bench, binary, &mut section).await?;
    }
    Ok(section)
}

async fn compare_rates(bench: &Bench, options: &Options, rounds: u32, section: &mut Section) -> anyhow::Result<()> {
    let restate = Restate::start(&bench.folder).await?;
    let peer = restate.as_ref().map(|restate| format!("Restate {}", restate.version)).unwrap_or_default();

    // Each workload has its own node, so that both builds store the same history.
    let mut nodes = Vec::new();
    for (binary, build, workload, floor) in [
        (&options.baseline, BASELINE, UNORDERED, ""),
        (&options.baseline, BASELINE, ONE_KEY, peer.as_str()),
        (&bench.whisp, WHISP, UNORDERED, BASELINE),
        (&bench.whisp, WHISP, MANY_KEYS, peer.as_str()),
        (&bench.whisp, WHISP, ONE_KEY, peer.as_str()),
    ] {
        let Some(binary) = binary else { continue };
        let name = format!("ordering-{}", nodes.len());
        nodes.push((WorkloadNode::start(bench, binary, &name, MEMORY, workload).await?, build, floor));
    }

    let mut systems = Vec::new();
    for (node, build, floor) in &nodes {
        systems.push(whisp_system(bench, node, build).against(node.workload.row_name(floor)));
    }
    match &restate {
        Some(restate) => systems.extend([ONE_KEY, MANY_KEYS].map(|load| restate_system(bench, restate, &peer, load))),
        None => section.warnings.push("Restate is not installed".to_owned()),
    }
    // A round is a number of events. In a fixed time, one key would accept many times the work that it can run.
    Comparison { clients: &[CLIENTS], rounds, duration: Duration::ZERO, profiler: options.profiler.as_ref() }
        .run(&systems, section)
        .await?;
    drop(systems);
    for (node, ..) in nodes {
        node.verify_and_stop().await?;
    }

    for (workload, reference, what, target) in [
        (MANY_KEYS, MANY_KEYS.row_name(&peer), "1,000 keys against Restate", 3.0),
        (ONE_KEY, ONE_KEY.row_name(&peer), "one key against Restate", 1.5),
        (MANY_KEYS, UNORDERED.row_name(WHISP), "1,000 keys against unordered work", 0.8),
        (UNORDERED, UNORDERED.row_name(BASELINE), "unordered work against the baseline", 0.95),
        (ONE_KEY, ONE_KEY.row_name(BASELINE), "one key against the baseline", 0.95),
    ] {
        if let Some(ratio) = section.ratio(&workload.row_name(WHISP), &reference, CLIENTS) {
            section.budgets.push(Budget::at_least(what, ratio.rate_ratio, target, "x"));
        }
    }
    Ok(())
}

fn whisp_system<'a>(bench: &Bench, node: &'a WorkloadNode, build: &str) -> System<'a> {
    let events = scaled(bench, node.workload.events);
    let run = async move |round: Round| {
        tokio::time::sleep(round.settle).await;
        anyhow::Ok(node.run(round.clients, events).await?.sample)
    };
    System::from_fn(node.workload.row_name(build), run).on([&node.whisp])
}

fn restate_system<'a>(bench: &Bench, restate: &'a Restate, name: &str, workload: Workload) -> System<'a> {
    let calls = restate.one_way_object_calls(workload.key_names());
    let events = scaled(bench, workload.events);
    let run = async move |round: Round| {
        tokio::time::sleep(round.settle).await;
        let load = burst(&calls, round.clients, events);
        anyhow::Ok(executed::drain(load, async || restate.executions().await).await?.sample)
    };
    System::from_fn(workload.row_name(name), run)
}

/// `events`, or a fifth of them in a quick run.
fn scaled(bench: &Bench, events: u64) -> u64 {
    if bench.quick { events / 5 } else { events }
}

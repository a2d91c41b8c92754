//! Whether a call costs more when many actions are active: 1,000 against 10, on the simulated backend.

use std::{cell::Cell, rc::Rc, time::Duration};

use anyhow::ensure;
use futures_util::future::try_join_all;

use super::{Bench, Options};
use crate::{
    comparison::{Comparison, System},
    floor::Runtime,
    load::{Target, closed_loop},
    report::{Budget, Section},
    whisp::{Backend, Setup, Whisp},
};

const FEW: usize = 10;
const MANY: usize = 1_000;
const CLIENTS: u32 = 32;
const WRITERS: usize = 32;
const MEASURE: Duration = Duration::from_millis(1200);
/// No container is evicted. Simulated containers use none of it.
const MEMORY: &str = "2048GB";

pub(super) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let rounds = bench.rounds(7, 2);
    let title = format!("blocking calls of many actions in turn, without a runtime, medians of {rounds} rounds");
    let mut section = Section::new("actions", title);
    let name = |count: usize| format!("{count} active actions");
    let (mut nodes, mut systems) = (Vec::new(), Vec::new());
    for count in [FEW, MANY] {
        let setup = Setup { arguments: vec!["--memory".into(), MEMORY.into()], ..Setup::new(Backend::Simulated) };
        let Some(node) = bench.start(&format!("actions-{count}"), setup).await? else { return Ok(section) };
        let system = System::new(name(count), deploy(&node, count).await?).on([&node]);
        systems.push(if count == FEW { system } else { system.against(name(FEW)) });
        nodes.push(node);
    }
    let comparison =
        Comparison { clients: &[CLIENTS], rounds, duration: bench.time(MEASURE), profiler: options.profiler.as_ref() };
    comparison.run(&systems, &mut section).await?;
    nodes.into_iter().try_for_each(Whisp::stop)?;

    let cpu = |count| section.row(&name(count), CLIENTS)?.node_cpu_us;
    if let Some((few, many)) = cpu(FEW).zip(cpu(MANY)) {
        section.budgets.push(Budget::at_most("CPU per call, 1,000 actions against 10", many / few, 1.1, "x"));
    }
    Ok(section)
}

/// Creates `count` actions with a warm container each, and returns an endpoint that calls them in turn.
async fn deploy(node: &Whisp, count: usize) -> anyhow::Result<Target> {
    let names: Vec<String> = (0..count).map(|number| format!("action{number:04}")).collect();
    for names in names.chunks(WRITERS) {
        try_join_all(names.iter().map(|name| node.put_noop(name, Runtime::Nodejs, "nodejs:default"))).await?;
    }
    let requests: Vec<Vec<u8>> = names.iter().map(|name| node.blocking_invoke(name)).collect();
    let sent = Cell::new(0);
    let request = move |_client: u32, _turn: u64, out: &mut Vec<u8>| {
        out.extend_from_slice(&requests[sent.replace(sent.get() + 1) % count]);
    };
    let calls = Target { address: node.address(), request: Rc::new(request), expect: 200 };
    let mut called = 0;
    while called < count as u64 {
        let sample = closed_loop(&calls, CLIENTS, Duration::ZERO, Duration::from_millis(250)).await?;
        ensure!(sample.failures == 0, "a first call failed: {}", sample.first_failure.unwrap_or_default());
        called += sample.answered;
    }
    Ok(calls)
}

//! Durable calls of a Node.js no-op on one node: Whisp's 202s against Restate's one-way calls.

use std::{slice, time::Duration};

use super::{Bench, Options, executed};
use crate::{
    comparison::{Comparison, Round, System},
    peers::restate::Restate,
    report::{Budget, Section},
    whisp::{Backend, Setup, Whisp},
};

const CLIENTS: u32 = 64;
const MEASURE: Duration = Duration::from_millis(1500);
const WHISP: &str = "whisp, 202s until executed";

pub(super) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let rounds = bench.rounds(5, 2);
    let mut section = Section::new("durable", format!("a Node.js no-op on one node, medians of {rounds} rounds"));
    let restate = Restate::start(&bench.folder).await?;
    let node = bench.start("durable", Setup::new(Backend::Process)).await?;

    let floor = restate.as_ref().map(|peer| format!("Restate {}, one-way calls", peer.version)).unwrap_or_default();
    let mut systems = Vec::new();
    match &restate {
        Some(restate) => {
            let calls = restate.one_way_calls();
            let run = async move |round: Round| {
                executed::until_executed(&calls, round, async || restate.executions().await).await
            };
            systems.push(System::from_fn(&floor, run));
        }
        None => section.warnings.push("Restate is not installed".to_owned()),
    }
    if let Some(node) = &node {
        systems.push(executed::system(WHISP, slice::from_ref(node)).await?.against(&floor));
    }
    let profiler = options.profiler.as_ref();
    Comparison { clients: &[CLIENTS], rounds, duration: bench.time(MEASURE), profiler }
        .run(&systems, &mut section)
        .await?;
    drop(systems);
    node.into_iter().try_for_each(Whisp::stop)?;

    if let Some(ratio) = section.ratio(WHISP, &floor, CLIENTS) {
        section.budgets.push(Budget::at_least("executed 202s against Restate", ratio.rate_ratio, 8.0, "x"));
    }
    Ok(section)
}

//! Durable calls of a Node.js no-op on one node: Whisp's 202s against Restate's one-way calls.

use std::{slice, time::Duration};

use serde_json::json;

use super::{Bench, Options, executed, payload::incompressible_text};
use crate::{
    comparison::{Comparison, Round, System},
    peers::restate::Restate,
    report::{Budget, Section},
    whisp::{Backend, Setup, Whisp},
};

const CLIENTS: u32 = 64;
const LARGE_BYTES: usize = 100_000;
const MEASURE: Duration = Duration::from_millis(1500);
const WHISP: &str = "whisp, 202s until executed";

pub(super) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let rounds = bench.rounds(5, 2);
    let mut section = Section::new("durable", format!("a Node.js no-op on one node, medians of {rounds} rounds"));
    let restate = Restate::start(&bench.folder).await?;
    let node = bench.start("durable", Setup::new(Backend::Process)).await?;

    let floor = restate.as_ref().map(|peer| format!("Restate {}, one-way calls", peer.version)).unwrap_or_default();
    section.warnings.extend(restate.is_none().then(|| "Restate is not installed".to_owned()));
    let large = json!({ "text": incompressible_text(LARGE_BYTES) }).to_string();
    // The large calls come last, because their compactions would slow the small ones down.
    for (case, arguments) in [("", executed::SMALL_ARGUMENTS), (", 100 KB", large.as_bytes())] {
        let (name, floor) = (format!("{WHISP}{case}"), format!("{floor}{case}"));
        let mut systems = Vec::new();
        if let Some(restate) = &restate {
            let calls = restate.one_way_calls(arguments);
            let run = async move |round: Round| {
                executed::until_executed(&calls, round, async || restate.executions().await).await
            };
            systems.push(System::from_fn(&floor, run));
        }
        if let Some(node) = &node {
            systems.push(executed::system_with(&name, slice::from_ref(node), arguments).await?.against(&floor));
        }
        let profiler = options.profiler.as_ref();
        Comparison { clients: &[CLIENTS], rounds, duration: bench.time(MEASURE), profiler }
            .run(&systems, &mut section)
            .await?;
    }
    node.into_iter().try_for_each(Whisp::stop)?;

    if let Some(ratio) = section.ratio(WHISP, &floor, CLIENTS) {
        section.budgets.push(Budget::at_least("executed 202s against Restate", ratio.rate_ratio, 8.0, "x"));
    }
    Ok(section)
}

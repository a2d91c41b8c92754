//! Warm blocking invocations with a 900 KB argument, which the function either ignores or returns.

use std::time::Duration;

use serde_json::json;

use super::{Bench, Options, warm::bare_name};
use crate::{
    comparison::{Comparison, System},
    floor::{Interpreter, Runtime, direct_call_with},
    load::Target,
    report::{Budget, Section},
    whisp::{Backend, Setup, Whisp},
};

const PAYLOAD_BYTES: usize = 900_000;
const MEASURE: Duration = Duration::from_millis(600);
const ECHO: &str = "const main = (params) => params\n";

pub(super) async fn measure(bench: &Bench, options: &Options) -> anyhow::Result<Section> {
    let rounds = bench.rounds(5, 2);
    let mut section = Section::new("payload", format!("warm calls with a 900 KB argument, medians of {rounds} rounds"));
    let nodejs = Interpreter::find(Runtime::Nodejs, &bench.folder)?;
    let bare = nodejs.serve()?;
    let node = bench.start("payload", Setup::new(Backend::Process)).await?;
    let arguments = json!({ "text": incompressible_text(PAYLOAD_BYTES) });

    let mut systems = Vec::new();
    for (case, action, code) in [("900 KB in", "run", Runtime::Nodejs.noop()), ("900 KB in and out", "echo", ECHO)] {
        let floor = bare_name(&nodejs, case);
        let direct = direct_call_with(&format!("/{action}"), &arguments);
        systems.push(System::new(&floor, Target::fixed(bare.tcp.clone(), direct, 200)));
        if let Some(node) = &node {
            node.put_action(action, &json!({ "exec": { "kind": nodejs.kind(), "code": code } })).await?;
            let path = format!("/actions/{action}?blocking=true&result=true");
            let request = node.request("POST", &path, arguments.to_string().as_bytes());
            let calls = Target::fixed(node.address(), request, 200);
            systems.push(System::new(format!("whisp, {case}"), calls).against(floor).on([node]));
        }
    }
    let comparison =
        Comparison { clients: &[1], rounds, duration: bench.time(MEASURE), profiler: options.profiler.as_ref() };
    comparison.run(&systems, &mut section).await?;
    node.into_iter().try_for_each(Whisp::stop)?;

    for row in &section.rows {
        if let Some(ratio) = &row.over_floor {
            let what = format!("{}, p50 against bare Node.js", row.system);
            section.budgets.push(Budget::at_most(what, ratio.p50_ratio, 1.2, "x"));
        }
    }
    Ok(section)
}

/// Like an encoded image. A repeated character would compress to nothing in the activation record.
pub(super) fn incompressible_text(length: usize) -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    // Knuth's MMIX generator.
    let next =
        |state: &u64| Some(state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407));
    std::iter::successors(Some(1), next)
        .take(length)
        .map(|state| char::from(ALPHABET[(state >> 58) as usize]))
        .collect()
}

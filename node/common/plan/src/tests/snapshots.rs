//! Compares the plans of the projects in `snapshots/*.txt` with the recorded ones. A case looks like this:
//!
//! ```text
//! === its title
//! settings: {"port": 3000}     (optional; `action:` plans an action instead of an app)
//! --- a/file
//! its text
//! >>>
//! the plan
//! ```
//!
//! `UPDATE_SNAPSHOTS=compiled cargo test -p whisp-plan snapshots` rewrites the plans in `compiled.txt`; `all` names
//! every file.

use std::{env, fs, path::Path};

use serde_json::json;

use super::{tree, try_plan};
use crate::{BuildPlan, BuildStep, PlanSettings, StepOperation, plan_action};

#[test]
fn plans_match_their_snapshots() {
    let update = env::var("UPDATE_SNAPSHOTS").unwrap_or_default();
    let (mut count, mut differences) = (0, Vec::new());
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("snapshots")).unwrap() {
        let path = entry.unwrap().path();
        let is_updated = update == "all" || path.file_stem().unwrap() == update.as_str();
        let mut cases = Vec::new();
        for case in format!("\n{}", fs::read_to_string(&path).unwrap()).split("\n=== ").skip(1) {
            let (input, recorded) = case.split_once("\n>>>").unwrap_or((case.trim_end(), ""));
            let actual = run(input);
            if actual != recorded.trim() && !is_updated {
                let title = input.lines().next().unwrap();
                differences.push(format!("{}: {title}\nRECORDED{recorded}\nACTUAL\n{actual}\n", path.display()));
            }
            cases.push(format!("=== {input}\n>>>\n{actual}\n"));
        }
        if is_updated {
            fs::write(&path, cases.join("\n")).unwrap();
        }
        count += cases.len();
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert_ne!(count, 0);
}

fn run(input: &str) -> String {
    let mut sections = input.split("\n--- ");
    let option = sections.next().unwrap().lines().nth(1).map(|line| line.split_once(':').unwrap());
    let files: Vec<(&str, &str)> = sections.map(|file| file.split_once('\n').unwrap_or((file, ""))).collect();
    let settings: PlanSettings = option.map(|(_, json)| serde_json::from_str(json).unwrap()).unwrap_or_default();
    let outcome = match option {
        Some(("action", _)) => plan_action(&tree(&files), &settings),
        _ => try_plan(&files, &settings),
    };
    let plan = match outcome {
        Ok(plan) => plan,
        Err(refusal) => return format!("refused: {refusal}"),
    };
    assert_eq!(serde_json::from_value::<BuildPlan>(json!(plan)).unwrap(), plan);
    if plan.needs_build() {
        let on_node = crate::plan(&tree(&files), &PlanSettings { app: plan.app.clone(), ..settings });
        assert_eq!(on_node.as_ref(), Ok(&plan), "a node plans otherwise than the client:\n{input}");
    }
    render(&plan)
}

fn render(plan: &BuildPlan) -> String {
    let variables =
        |all: &std::collections::BTreeMap<_, _>| all.iter().map(|(name, value)| format!("{name}={value} ")).collect();
    let mut lines = vec![
        ("language", plan.language.clone()),
        ("app", plan.app.iter().map(|app| serde_json::to_string(app).unwrap()).collect()),
        ("because", plan.reasons.join("; ")),
    ];
    for need in &plan.toolchains {
        let (tool, usage) = (need.tool.as_str(), if need.at_runtime { "run" } else { "build" });
        lines.push(("tool", format!("{tool} {} to {usage}, or {:?} # {}", need.range, need.if_unmet, need.reason)));
    }
    lines.extend([("needed", plan.needed.join(" ")), ("excluded", plan.excluded.join(" "))]);
    lines.extend([("build env", variables(&plan.build_env)), ("inputs", plan.install.inputs.join(" "))]);
    lines.extend(plan.install.steps.iter().map(|step| ("install", render_step(step))));
    lines.extend(plan.build.iter().map(|step| ("build", render_step(step))));
    lines.extend([("run env", variables(&plan.run_env)), ("path", plan.path.join(":"))]);
    lines.extend(plan.local_build.iter().filter_map(|local| Some(("local build", local.required_because.clone()?))));
    lines.extend(plan.processes.iter().map(|process| ("process", format!("{}: {}", process.name, process.command))));
    lines.extend(plan.warnings.iter().map(|warning| ("warning", warning.clone())));
    lines.retain(|(_, text)| !text.is_empty());
    lines.iter().map(|(label, text)| format!("{label}: {}", text.trim_end())).collect::<Vec<_>>().join("\n")
}

fn render_step(step: &BuildStep) -> String {
    const MAX_SHOWN_BYTES: usize = 300;
    let operation = match &step.operation {
        StepOperation::Run { command, dir, env } => {
            let dir = if dir == "." { "" } else { dir };
            let variables: String = env.iter().map(|(name, value)| format!("{name}={value} ")).collect();
            format!("{dir}$ {variables}{}", command.replace('\n', "\n    "))
        }
        StepOperation::Write { path, text, .. } if text.len() > MAX_SHOWN_BYTES => format!("write {path}"),
        StepOperation::Write { path, text, .. } => format!("write {path} {text:?}"),
        StepOperation::Remove { paths } => format!("remove {}", paths.join(" ")),
        StepOperation::KeepOnly { paths } => format!("keep only {}", paths.join(" ")),
        StepOperation::Expect { path, .. } => format!("expect {path}"),
    };
    format!("{operation} # {}", step.reason)
}

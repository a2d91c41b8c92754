//! The Procfile. Its `web` process is the app, and a warning names every other line.

use crate::{BuildPlan, DeclaredProcess, FileTree, PlanRefusal};

pub(crate) const FILE: &str = "Procfile";
const WEB: &str = "web";
/// The plan lists this many unused lines.
const MAX_NAMED: usize = 50;

/// The command of the first `web` process.
pub(crate) fn web_command(tree: &FileTree) -> Result<Option<String>, PlanRefusal> {
    let mut processes = lines(tree)?.into_iter().filter_map(|(_, process)| process);
    Ok(processes.find(|process| process.name == WEB).map(|process| process.command))
}

pub(crate) fn name_unused_lines(tree: &FileTree, plan: &mut BuildPlan) {
    let mut lines = match lines(tree) {
        Ok(lines) => lines,
        Err(refusal) => return plan.warnings.push(refusal.0),
    };
    let is_used = |process: &DeclaredProcess| process.name == WEB && plan.command() == Some(&process.command);
    lines.retain(|(_, process)| !process.as_ref().is_some_and(is_used));
    let more = lines.len().saturating_sub(MAX_NAMED);
    for (number, process) in lines.into_iter().take(MAX_NAMED) {
        plan.warnings.push(match process.as_ref().map(|process| process.name.as_str()) {
            None => format!("line {number} of the Procfile is ignored, because it is not like `NAME: COMMAND`"),
            Some(WEB) => format!("the `web` process in line {number} of the Procfile is not run, because a flag or an earlier line replaces it"),
            Some("release") => "the Procfile's `release` process is not run; run it yourself, or put its command before that of `web`".to_owned(),
            Some(name) => format!("the Procfile's `{name}` process is not run; an app runs only `web`"),
        });
        plan.processes.extend(process.filter(|process| process.name != WEB));
    }
    if more > 0 {
        plan.warnings.push(format!("{more} more lines of the Procfile are not run"));
    }
}

/// The numbers of the lines that are neither empty nor comments, each with its process if it is well-formed.
fn lines(tree: &FileTree) -> Result<Vec<(usize, Option<DeclaredProcess>)>, PlanRefusal> {
    let text = tree.configuration(FILE)?.unwrap_or_default().replace("\r\n", "\n");
    let numbered = (1..).zip(text.split(['\n', '\r']).map(str::trim));
    let process = |line| {
        let found = pattern!(r"^([A-Za-z0-9_.-]{1,100})\s*:\s*(\S.*)$").captures(line)?;
        Some(DeclaredProcess { name: found[1].to_owned(), command: found[2].to_owned() })
    };
    let written = numbered.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    Ok(written.map(|(number, line)| (number, process(line))).collect())
}

//! The Procfile. Its `web` process is the app, and the others are its release command and workers.

use std::collections::BTreeSet;

use protocol::app::processes::{RELEASE, WEB, check_worker_name};

use crate::{BuildPlan, DeclaredProcess, FileTree, PlanRefusal, PlanSettings};

pub(crate) const FILE: &str = "Procfile";
/// The plan lists this many unused lines.
const MAX_NAMED: usize = 50;

/// The command of the first `web` process.
pub(crate) fn web_command(tree: &FileTree) -> Result<Option<String>, PlanRefusal> {
    let mut processes = lines(tree)?.into_iter().filter_map(|line| line.process.ok());
    Ok(processes.find(|process| process.name == WEB).map(|process| process.command))
}

/// All but `web`. [`name_unused_lines`] reports a file or a line that cannot be read.
pub(crate) fn other_processes(tree: &FileTree) -> Vec<DeclaredProcess> {
    let processes = lines(tree).unwrap_or_default().into_iter().filter_map(|line| line.process.ok());
    processes.filter(|process| process.name != WEB).collect()
}

/// Whether the Procfile has a release command or a worker of this `name`.
pub fn procfile_declares(tree: &FileTree, name: &str) -> bool {
    other_processes(tree).iter().any(|process| process.name == name)
}

pub(crate) fn name_unused_lines(tree: &FileTree, plan: &mut BuildPlan) {
    let lines = match lines(tree) {
        Ok(lines) => lines,
        Err(refusal) => return plan.warnings.push(refusal.message),
    };
    let warning = |Line { number, process, .. }| {
        let cause = match process {
            Ok(process) if process.name != WEB || plan.command() == Some(&process.command) => return None,
            Ok(_) => "a flag replaces the `web` process".to_owned(),
            Err(cause) => cause,
        };
        Some(format!("line {number} of the Procfile is ignored, because {cause}"))
    };
    let warnings: Vec<String> = lines.into_iter().filter_map(warning).collect();
    let more = warnings.len().saturating_sub(MAX_NAMED);
    plan.warnings.extend(warnings.into_iter().take(MAX_NAMED));
    if more > 0 {
        plan.warnings.push(format!("{more} more lines of the Procfile are ignored"));
    }
}

/// The refusal for a line that is meant as the `web` or `release` process and is ignored, unless a setting decides that.
pub(crate) fn lost_line(tree: &FileTree, settings: &PlanSettings) -> Option<String> {
    let lines = lines(tree).ok()?;
    lines.iter().find_map(|Line { number, text, process }| {
        let cause = process.as_ref().err()?;
        let name = pattern!(r"(?i)^(web|release)(?:\s*:\s*|\s+)\S").captures(text)?[1].to_lowercase();
        let is_decided = if name == WEB { settings.decides_command() } else { settings.decides_process(RELEASE) };
        let is_repetition = lines.iter().any(|other| other.process.is_ok() && other.text == *text);
        (!is_decided && !is_repetition)
            .then(|| format!("line {number} of the Procfile would be ignored, because {cause}; correct or remove it"))
    })
}

/// A line that is neither empty nor a comment.
struct Line {
    number: usize,
    text: String,
    /// The error continues "because ...".
    process: Result<DeclaredProcess, String>,
}

fn lines(tree: &FileTree) -> Result<Vec<Line>, PlanRefusal> {
    let text = tree.configuration(FILE)?.unwrap_or_default().replace("\r\n", "\n");
    let numbered = (1..).zip(text.split(['\n', '\r']).map(str::trim));
    let written = numbered.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let mut names = BTreeSet::new();
    Ok(written.map(|(number, line)| Line { number, text: line.to_owned(), process: parse(line, &mut names) }).collect())
}

fn parse(line: &str, earlier_names: &mut BTreeSet<String>) -> Result<DeclaredProcess, String> {
    let found = pattern!(r"^([\w.-]{1,100})\s*:\s*(\S.*)$").captures(line).ok_or("it is not like `NAME: COMMAND`")?;
    let name = found[1].to_owned();
    match [WEB, RELEASE].into_iter().find(|special| special.eq_ignore_ascii_case(&name)) {
        Some(special) if special != name => return Err(format!("`{name}` must be written `{special}`")),
        Some(_) => {}
        None => check_worker_name(&name).map_err(|cause| format!("{cause}; rename `{name}`"))?,
    }
    if !earlier_names.insert(name.clone()) {
        return Err(format!("an earlier line has the `{name}` process"));
    }
    Ok(DeclaredProcess { name, command: found[2].to_owned() })
}

//! Apps that have only workers and tasks, such as bots.

use protocol::app::{App, Form, processes::RELEASE};

use crate::{BuildPlan, FileTree, PlanRefusal, PlanSettings, procfile, provider::Provider, shell};

pub(crate) const DETECTED: &str = "the Procfile has workers and no `web` process, and the folder has no server";

/// The command that decides the language and the build in place of the server's.
pub(crate) fn main_command(tree: &FileTree, settings: &PlanSettings) -> Option<String> {
    settings.workers.values().cloned().chain(listed_workers(tree, settings)).next()
}

fn listed_workers(tree: &FileTree, settings: &PlanSettings) -> impl Iterator<Item = String> {
    let processes = procfile::other_processes(tree).into_iter();
    processes.filter(|it| it.name != RELEASE && !settings.decides_process(&it.name)).map(|it| it.command)
}

/// Whether the Procfile has workers, and no setting asks for a server.
pub(crate) fn is_possible(tree: &FileTree, settings: &PlanSettings) -> bool {
    settings.form.is_none() && web_flag(settings).is_none() && listed_workers(tree, settings).next().is_some()
}

/// Whether the `detected` server is a `start` script that the Procfile runs as a worker, and that opens no port.
pub(crate) fn is_worker(tree: &FileTree, settings: &PlanSettings, detected: &BuildPlan) -> bool {
    let Some(command) = detected.command() else { return false };
    let start_script = pattern!(r"^(?:npm|pnpm|yarn|bun) (?:run )?start$");
    let is_listed = listed_workers(tree, settings).any(|worker| worker == command || start_script.is_match(&worker));
    let runs_own_code = ["node", "bun", "tsx", "ts-node"].contains(&shell::program(command));
    let listens = |(_, text): &(String, String)| pattern!(r"\.listen\(|\b[sS]erver?\(|\bPORT\b").is_match(text);
    is_listed && runs_own_code && !tree.sources(&["js", "mjs", "cjs", "ts", "mts"]).iter().any(listens)
}

/// Lets `provider` prepare the first worker as it would a server, and discards what it finds out about serving.
pub(crate) fn complete(
    provider: &dyn Provider,
    tree: &FileTree,
    settings: &PlanSettings,
    plan: &mut BuildPlan,
) -> Result<(), PlanRefusal> {
    let reasons = plan.reasons.clone();
    plan.app = Some(App { command: main_command(tree, settings), ..App::new(Form::Server) });
    provider.complete(tree, settings, plan)?;
    (plan.app, plan.reasons) = (Some(App::without_web()), reasons);
    Ok(())
}

pub(crate) fn check(settings: &PlanSettings) -> Result<(), PlanRefusal> {
    match web_flag(settings) {
        Some(flag) => refuse!("an app without a web process takes no {flag}"),
        None => Ok(()),
    }
}

fn web_flag(settings: &PlanSettings) -> Option<&'static str> {
    let flags = [
        ("--form", !settings.allows(Form::Server)),
        ("--command", settings.command.is_some()),
        ("--port", settings.port.is_some()),
        ("--probe", settings.probe.is_some()),
        ("--sticky", settings.sticky),
        ("--static", settings.files.is_some()),
    ];
    flags.into_iter().find(|(_, is_given)| *is_given).map(|(flag, _)| flag)
}

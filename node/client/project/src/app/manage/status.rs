//! An app's status, workers and tasks as text.

use whisp_client::{
    commands::table::{cell, print_table, time_cell},
    output,
};
use whisp_public_api::bodies::{
    Received,
    apps::{AppStatus, AppSummary, WorkerPhase, WorkerStatus},
    rollouts::RolloutPhase,
    tasks::TaskSummary,
};

use crate::Error;

/// Prints a row for each app, and then what is wrong with those that are down or degraded.
pub(super) fn print_list(apps: &[Received<AppSummary>]) -> Result<(), Error> {
    let row = |app: &Received<AppSummary>| {
        let status = app.status.as_ref();
        vec![
            cell(&app.name),
            cell(&app.form),
            versions(app),
            cell(&status.map(|it| it.health)),
            cell(&status.map(|it| it.containers)),
            cell(&status.map(|it| format!("{} MB", it.memory_mb))),
            cell(&status.map(|it| it.restarts)),
            cell(&status.and_then(running_workers)),
            cell(&status.and_then(|it| it.unfinished_tasks)),
            time_cell(app.updated),
            cell(&app.access),
            cell(&app.url),
        ]
    };
    let header = [
        "NAME",
        "FORM",
        "VERSION",
        "HEALTH",
        "CONTAINERS",
        "MEMORY",
        "RESTARTS",
        "WORKERS",
        "TASKS",
        "UPDATED",
        "ACCESS",
        "URL",
    ];
    print_table(&header, apps.iter().map(row))?;
    for app in apps {
        let Some(status) = app.status.as_ref().filter(|status| status.reason.is_some()) else { continue };
        output::line(&format!("\n{} is {}", cell(&app.name), health(status)))?;
        if let Some(error) = last_error(status) {
            output::line(&format!("  {error}"))?;
        }
    }
    Ok(())
}

/// Warns of the nodes that are in any of `lists`.
pub(super) fn warn_of_missing_nodes<'a>(lists: impl IntoIterator<Item = Option<&'a Vec<String>>>) {
    let mut nodes: Vec<String> = lists.into_iter().flatten().flatten().map(cell).collect();
    nodes.sort();
    nodes.dedup();
    if !nodes.is_empty() {
        output::warning(format_args!("the figures lack the nodes that did not answer: {}", nodes.join(", ")));
    }
}

/// The version that serves, and the one on its way.
pub(super) fn versions(app: &AppSummary) -> String {
    let serving = app.serving.as_ref().map_or_else(|| cell(&app.version), cell);
    let Some(candidate) = &app.candidate else { return serving };
    match app.rollout().filter(|rollout| !rollout.has_ended()) {
        None => format!("{serving} ({} canary at {}%)", cell(candidate), cell(&app.weight)),
        Some(rollout) => format!("{serving} ({} {})", cell(candidate), cell(&rollout.state)),
    }
}

/// The labelled rows of `app get`.
pub(super) fn rows(app: &AppSummary) -> Vec<(&'static str, String)> {
    let mut rows = Vec::new();
    if let Some(rollout) = app.rollout().filter(|rollout| rollout.state == RolloutPhase::Failed) {
        rows.push(("rollout", format!("{} failed: {}", cell(&rollout.version), cell(&rollout.error))));
    }
    let Some(status) = &app.status else { return rows };
    rows.push(("health", health(status)));
    if app.form != "static" {
        let AppStatus { containers, memory_mb, restarts, .. } = status;
        rows.push(("containers", format!("{containers}, whose memory limits add up to {memory_mb} MB")));
        rows.push(("restarts", restarts.to_string()));
    }
    rows
}

/// Prints the last error, the workers and the tasks, if there are any.
pub(super) fn print_details(status: &AppStatus, tasks: &[TaskSummary]) -> Result<(), Error> {
    if let Some(error) = last_error(status) {
        output::line(&format!("\nLast error:\n{error}"))?;
        for line in status.last_error.iter().flat_map(|error| &error.output) {
            output::line(&format!("  {}", output::stdout_log_text(line)))?;
        }
    }
    let worker = |it: &WorkerStatus| {
        vec![
            cell(&it.process),
            cell(&it.state),
            time_cell(it.since),
            cell(&it.node),
            cell(&it.version),
            cell(&it.restarts),
            cell(&it.error),
        ]
    };
    let header = ["PROCESS", "STATE", "SINCE", "NODE", "VERSION", "RESTARTS", "ERROR"];
    print_section("Workers", &header, &status.workers, worker)?;
    let task = |it: &TaskSummary| {
        vec![cell(&it.id), cell(&it.process), cell(&it.state), time_cell(it.start), cell(&it.command)]
    };
    print_section("Latest tasks", &["ID", "PROCESS", "STATE", "STARTED", "COMMAND"], tasks, task)
}

fn print_section<T>(title: &str, header: &[&str], items: &[T], row: impl Fn(&T) -> Vec<String>) -> Result<(), Error> {
    if !items.is_empty() {
        output::line(&format!("\n{title}:"))?;
        print_table(header, items.iter().map(row))?;
    }
    Ok(())
}

fn health(status: &AppStatus) -> String {
    match &status.reason {
        None => cell(&status.health),
        Some(reason) => format!("{}: {}", cell(&status.health), cell(reason)),
    }
}

fn last_error(status: &AppStatus) -> Option<String> {
    let error = status.last_error.as_ref()?;
    let origin = output::clean(error.process.as_deref().unwrap_or("a request"));
    Some(format!("{}, {origin} on {}: {}", time_cell(error.time), cell(&error.node), cell(&error.message)))
}

fn running_workers(AppStatus { workers, .. }: &AppStatus) -> Option<String> {
    let running = workers.iter().filter(|worker| worker.state == WorkerPhase::Running).count();
    (!workers.is_empty()).then(|| format!("{running}/{}", workers.len()))
}
#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_serving_version_comes_before_the_one_on_its_way() {
        for (serving, candidate, state, expected) in [
            (Some("1"), None, Some("failed"), "1"),
            (Some("1"), Some("2"), Some("releasing"), "1 (2 releasing)"),
            (None, Some("2"), Some("starting"), "- (2 starting)"),
            (Some("1"), Some("2"), Some("succeeded"), "1 (2 canary at 10%)"),
            (Some("1"), Some("2"), None, "1 (2 canary at 10%)"),
        ] {
            let rollout = state.map(|state| json!({ "state": state }));
            let app = json!({ "serving": serving, "candidate": candidate, "weight": 10, "rollout": rollout });
            assert_eq!(versions(&serde_json::from_value(app).unwrap()), expected);
        }
    }
}

//! An app's status, workers and tasks as text. A host of release 0.3.0 reports none of them.

use serde_json::Value;
use whisp_client::{
    commands::table::{cell, print_table, time_cell},
    output,
};

use crate::Error;

pub(super) fn items(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}

/// Prints a row for each app, and then what is wrong with those that are down or degraded.
pub(super) fn print_list(apps: &[Value]) -> Result<(), Error> {
    let row = |app: &Value| {
        let status = &app["status"];
        vec![
            cell(&app["name"]),
            cell(&app["form"]),
            versions(app),
            cell(&status["health"]),
            cell(&status["containers"]),
            status["memoryMb"].as_u64().map_or_else(|| cell(&Value::Null), |memory| format!("{memory} MB")),
            cell(&status["restarts"]),
            running_workers(status),
            cell(&status["unfinishedTasks"]),
            time_cell(&app["updated"]),
            cell(&app["access"]),
            cell(&app["url"]),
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
    for app in apps.iter().filter(|app| app["status"]["reason"].is_string()) {
        output::line(&format!("\n{} is {}", cell(&app["name"]), health(&app["status"])))?;
        if let Some(error) = last_error(&app["status"]) {
            output::line(&format!("  {error}"))?;
        }
    }
    Ok(())
}

/// Warns of the nodes that are missing in any of `documents`.
pub(super) fn warn_of_missing_nodes<'a>(documents: impl IntoIterator<Item = &'a Value>) {
    let mut nodes: Vec<String> = documents.into_iter().flat_map(|it| items(&it["missingNodes"])).map(cell).collect();
    nodes.sort();
    nodes.dedup();
    if !nodes.is_empty() {
        output::warning(format_args!("the figures lack the nodes that did not answer: {}", nodes.join(", ")));
    }
}

/// The version that serves, and the one on its way.
pub(super) fn versions(app: &Value) -> String {
    let serving = cell(app.get("serving").unwrap_or(&app["version"]));
    let (candidate, state) = (&app["candidate"], &app["rollout"]["state"]);
    if candidate.is_null() {
        return serving;
    }
    match state.as_str() {
        None | Some("succeeded" | "failed") => {
            format!("{serving} ({} canary at {}%)", cell(candidate), cell(&app["weight"]))
        }
        Some(_) => format!("{serving} ({} {})", cell(candidate), cell(state)),
    }
}

/// The labelled rows of `app get`.
pub(super) fn rows(app: &Value) -> Vec<(&'static str, String)> {
    let (status, rollout, mut rows) = (&app["status"], &app["rollout"], Vec::new());
    if rollout["state"] == "failed" {
        rows.push(("rollout", format!("{} failed: {}", cell(&rollout["version"]), cell(&rollout["error"]))));
    }
    if status.is_null() {
        return rows;
    }
    rows.push(("health", health(status)));
    if app["form"] != "static" {
        let [containers, memory, restarts] = ["containers", "memoryMb", "restarts"].map(|key| cell(&status[key]));
        rows.push(("containers", format!("{containers}, whose memory limits add up to {memory} MB")));
        rows.push(("restarts", restarts));
    }
    rows
}

/// Prints the last error, the workers and the tasks, if there are any.
pub(super) fn print_details(app: &Value) -> Result<(), Error> {
    let status = &app["status"];
    if let Some(error) = last_error(status) {
        output::line(&format!("\nLast error:\n{error}"))?;
        for line in items(&status["lastError"]["output"]).iter().filter_map(Value::as_str) {
            output::line(&format!("  {}", output::stdout_log_text(line)))?;
        }
    }
    let worker = |worker: &Value| {
        let [process, state, node, version, restarts, error] =
            ["process", "state", "node", "version", "restarts", "error"].map(|key| cell(&worker[key]));
        vec![process, state, time_cell(&worker["since"]), node, version, restarts, error]
    };
    let header = ["PROCESS", "STATE", "SINCE", "NODE", "VERSION", "RESTARTS", "ERROR"];
    print_section("Workers", &header, &status["workers"], worker)?;
    let task = |task: &Value| {
        let [id, process, state, command] = ["id", "process", "state", "command"].map(|key| cell(&task[key]));
        vec![id, process, state, time_cell(&task["start"]), command]
    };
    print_section("Latest tasks", &["ID", "PROCESS", "STATE", "STARTED", "COMMAND"], &app["tasks"], task)
}

fn print_section(
    title: &str,
    header: &[&str],
    array: &Value,
    row: impl Fn(&Value) -> Vec<String>,
) -> Result<(), Error> {
    if !items(array).is_empty() {
        output::line(&format!("\n{title}:"))?;
        print_table(header, items(array).iter().map(row))?;
    }
    Ok(())
}

fn health(status: &Value) -> String {
    match &status["reason"] {
        Value::Null => cell(&status["health"]),
        reason => format!("{}: {}", cell(&status["health"]), cell(reason)),
    }
}

fn last_error(status: &Value) -> Option<String> {
    let error = status.get("lastError").filter(|error| error.is_object())?;
    let origin = output::clean(error["process"].as_str().unwrap_or("a request"));
    Some(format!("{}, {origin} on {}: {}", time_cell(&error["time"]), cell(&error["node"]), cell(&error["message"])))
}

fn running_workers(status: &Value) -> String {
    let workers = items(&status["workers"]);
    let running = workers.iter().filter(|worker| worker["state"] == "running").count();
    if workers.is_empty() { cell(&Value::Null) } else { format!("{running}/{}", workers.len()) }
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
            let app =
                json!({ "serving": serving, "candidate": candidate, "weight": 10, "rollout": { "state": state } });
            assert_eq!(versions(&app), expected);
        }
        assert_eq!(versions(&json!({ "version": "3" })), "3", "a host of release 0.3.0");
    }
}

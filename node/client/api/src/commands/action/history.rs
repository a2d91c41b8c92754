//! `whisp action history` and `rollback`.

use protocol::app::ANNOTATION;
use serde_json::{Value, json};

use super::deployment;
use crate::{
    Collection, Connection, Error, Route,
    commands::{
        activation::time,
        api::reports::{cell, print_table, time_cell},
        entity::{Entity, Target},
    },
    output::{self, bold},
};

/// The period that a host counts an app's requests for.
const APP_PERIOD_MS: u64 = 3_600_000;

#[derive(Debug, clap::Args)]
pub struct History {
    /// The action, as [/NAMESPACE/][PACKAGE/]NAME
    name: String,
    /// Count the activations of this period, such as 10m or 7d
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = time::parse_duration)]
    since: u64,
    /// Delete this earlier version with its code and parameters
    #[arg(long, value_name = "VERSION", conflicts_with_all = ["clear", "since"])]
    delete: Option<String>,
    /// Delete all earlier versions
    #[arg(long, conflicts_with = "since")]
    clear: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, clap::Args)]
pub struct Rollback {
    /// The action, as [/NAMESPACE/][PACKAGE/]NAME
    name: String,
    /// A version such as 0.0.3, or a revision such as r1234 [default: the one in service before the current one]
    #[arg(value_name = "VERSION")]
    to: Option<String>,
    /// Roll back even if that exposes the action to more callers or gives its code the API key, or if a canary's stable
    /// version cannot run
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    connection: Connection,
}

impl History {
    pub fn run(self) -> Result<(), Error> {
        let target = Target::new(&self.connection, Collection::Actions, &self.name)?;
        if self.clear || self.delete.is_some() {
            return delete(&target, self.delete);
        }
        let versions = with_stats(&target, time::ago(self.since))?;
        if target.json {
            return output::json(&versions);
        }
        print(&versions)?;
        warn_if_off(&target, &versions);
        Ok(())
    }
}

impl Rollback {
    pub fn run(self) -> Result<(), Error> {
        let target = Target::new(&self.connection, Collection::Actions, &self.name)?;
        let body = json!({ "version": self.to, "force": self.force });
        let history = deployment::history_of(&target);
        let reply = target.client.post(&route(&target, "versions"), &body).map_err(target.unable("roll back"))?;
        print_rollback(&target, &history, &reply.json()?)
    }
}

/// The action's route in `collection`, such as `versions` or `canaries`.
pub(super) fn route(target: &Target, collection: &str) -> Route {
    let name = &target.name;
    let segments = ["namespaces", name.namespace.as_str(), collection].into_iter();
    Route::new(segments.chain(name.package.as_deref()).chain([name.entity.as_str()]))
}

/// Fails unless the host keeps versions of the action. Other hosts ignore the query parameters that choose one.
pub(super) fn require_versions(target: &Target) -> Result<(), Error> {
    target.client.get(&route(target, "versions")).map(drop).map_err(target.unable("get the history of"))
}

/// The action's versions, each with the member `stats`: the figures of its activations from `since_ms` on, or null.
pub(super) fn with_stats(target: &Target, since_ms: u64) -> Result<Vec<Value>, Error> {
    let unable = || target.unable("get the history of");
    let mut versions: Vec<Value> = target.client.get_as(&route(target, "versions")).map_err(unable())?;
    // The history matters most during an outage, when the records may be out of reach.
    let stats = stats(target, since_ms).unwrap_or_else(|error| {
        output::warning(format_args!("activations are not counted: {error}"));
        Value::Null
    });
    if stats.get("records").is_some() && stats["source"] != "counts" {
        output::warning("figures of this period come from stored records, and miss the calls that have none");
    }
    if stats["truncated"] == true {
        output::warning(format_args!("only activations since {} are counted", time_cell(&stats["completeSince"])));
    }
    for version in versions.iter_mut().filter_map(Value::as_object_mut) {
        let mut all = stats["versions"].as_array().into_iter().flatten();
        let figures = all.find(|figures| figures.get("version") == version.get("version")).cloned();
        version.insert("stats".to_owned(), figures.unwrap_or_default());
    }
    Ok(versions)
}

/// The response of `activationstats`. An app's `failures` include its 5xx responses.
fn stats(target: &Target, since_ms: u64) -> Result<Value, Error> {
    let action: Entity = target.client.get_as(&target.name.route(Collection::Actions).query("code", false))?;
    let route = Route::new(["namespaces", target.name.namespace.as_str(), "activationstats"]);
    let route = route.query("name", target.name.relative()).query("since", since_ms);
    if !action.annotations.iter().any(|pair| pair.key == ANNOTATION) {
        return target.client.get(&route);
    }
    let counted = target.client.get(&route.query("type", "app")).ok().filter(|stats| stats["source"] == "counts");
    let Some(mut stats) = counted else { return recent_requests(target, since_ms) };
    for version in stats["versions"].as_array_mut().into_iter().flatten().filter(|version| version.is_object()) {
        version["failures"] = version["errors"].clone();
    }
    Ok(stats)
}

/// For a period without counts. Only failures and a sample of an app's requests have records, so the counters in the
/// nodes' memory take their place.
fn recent_requests(target: &Target, since_ms: u64) -> Result<Value, Error> {
    let stats = target.client.get(&route(target, "appstats"))?;
    if since_ms.abs_diff(time::ago(APP_PERIOD_MS)) > 60_000 {
        output::warning("the host has no counts for this period, so the app's figures cover the last hour");
    }
    if stats["missingNodes"].as_array().is_some_and(|nodes| !nodes.is_empty()) {
        output::warning(format_args!("the figures lack the nodes {}", cell(&stats["missingNodes"])));
    }
    let versions = stats["versions"].as_array().into_iter().flatten().map(|version| {
        json!({
            "version": version["version"],
            "activations": version["requests"],
            "failures": version["statuses"]["5xx"].as_u64().unwrap_or(0),
            "duration": { "p50": version["p50Ms"], "p99": version["p99Ms"] },
        })
    });
    Ok(json!({ "versions": versions.collect::<Value>() }))
}

pub(super) fn print(versions: &[Value]) -> Result<(), Error> {
    let has_commits = versions.iter().filter_map(deployment::stamp_of).any(|stamp| stamp.commit.is_some());
    let row = |version: &Value| {
        let stats = &version["stats"];
        let mut cells = vec![
            cell(&version["version"]),
            format!("r{}", cell(&version["revision"])),
            time_cell(&version["updated"]),
            cell(&version["kind"]),
            cell(&version["codeSha256"]).chars().take(8).collect(),
            format!("{}%", cell(&version["weight"])),
        ];
        let errors = stats.get("errors").unwrap_or(&stats["failures"]);
        let figures = [&stats["activations"], errors, &stats["duration"]["p50"], &stats["duration"]["p99"]];
        cells.extend(figures.map(cell));
        cells.extend(deployment::cells(version).into_iter().filter(|_| has_commits));
        cells
    };
    let header = ["VERSION", "REVISION", "UPDATED", "KIND", "CODE", "TRAFFIC", "RUNS", "ERRORS", "P50 MS", "P99 MS"];
    let header = [&header[..], if has_commits { &["COMMIT", "AUTHOR"] } else { &[] }].concat();
    print_table(&header, versions.iter().map(row))
}

/// Says how to turn history on, if the action with these `versions` keeps none.
pub(super) fn warn_if_off(target: &Target, versions: &[Value]) {
    let Some(current) = versions.first().filter(|current| current["keepVersions"] == 0) else { return };
    let command = format!("whisp action update {} -a keep-versions 5", target.name.relative());
    match versions.iter().find(|version| version["stable"] == true) {
        None => output::warning(format_args!("history is off, so updates keep no versions; `{command}` turns it on")),
        Some(stable) => output::warning(format_args!(
            "history is off, so a promotion deletes version {}; `{command} --canary {}` turns it on",
            cell(&stable["version"]),
            cell(&current["weight"])
        )),
    }
}

/// `history` is from before the rollback.
pub(super) fn print_rollback(target: &Target, history: &[Value], outcome: &Value) -> Result<(), Error> {
    deployment::warn_of_remaining_changes(target, history, outcome);
    if target.json {
        return output::json(outcome);
    }
    let (restored, version) = (cell(&outcome["restored"]), cell(&outcome["version"]));
    output::ok(format_args!("restored version {} of {} as {}", bold(&restored), target.label(), bold(&version)))
}

fn delete(target: &Target, version: Option<String>) -> Result<(), Error> {
    let route = version.into_iter().fold(route(target, "versions"), |route, it| route.query("version", it));
    let outcome: Value = target.client.delete(&route).map_err(target.unable("delete versions of"))?.json()?;
    if target.json {
        return output::json(&outcome);
    }
    let noun = if outcome["deleted"] == 1 { "version" } else { "versions" };
    output::ok(format_args!("deleted {} earlier {noun} of {}", cell(&outcome["deleted"]), target.label()))
}

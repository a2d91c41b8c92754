//! `whisp action history` and `rollback`.

use protocol::app::ANNOTATION;
use serde::Serialize;
use serde_json::{Value, json};
use whisp_public_api::bodies::{
    Received,
    apps::AppStats,
    dependents::{Change, Effect},
    stats::{CallStats, StatsSource, VersionFigures},
    versions::{DeletedVersions, RestoredVersion, RollbackRequest, VersionSummary},
};

use super::deployment;
use crate::{
    Collection, Connection, Error, Route,
    commands::{
        activation::time,
        entity::{Entity, Target},
        table::{cell, print_table, time_cell},
    },
    dependents::Safeguard,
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
    safeguard: Safeguard,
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
            let change = Change { version: self.delete.clone(), ..target.change(Effect::DeleteVersions) };
            let is_permitted = target.permits(self.safeguard, "delete versions of", change)?;
            return if is_permitted { delete(&target, self.delete) } else { Ok(()) };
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
        let body = RollbackRequest { version: self.to, force: self.force };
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

/// A version with the figures of its activations, if it has any.
#[derive(Serialize)]
pub(super) struct CountedVersion {
    #[serde(flatten)]
    summary: Received<VersionSummary>,
    stats: Option<Figures>,
}

#[derive(Clone, Serialize)]
#[serde(transparent)]
struct Figures {
    #[serde(skip)]
    version: String,
    /// The runs, the errors, and two percentiles of the duration.
    #[serde(skip)]
    cells: [String; 4],
    json: Value,
}

/// The action's versions, with the figures from `since_ms` on.
pub(super) fn with_stats(target: &Target, since_ms: u64) -> Result<Vec<CountedVersion>, Error> {
    let versions = target.client.get_as::<Vec<Received<VersionSummary>>>(&route(target, "versions"));
    let versions = versions.map_err(target.unable("get the history of"))?;
    // The history matters most during an outage, when the records may be out of reach.
    let figures = figures(target, since_ms).unwrap_or_else(|error| {
        output::warning(format_args!("activations are not counted: {error}"));
        Vec::new()
    });
    let counted = |summary: Received<VersionSummary>| {
        let stats = figures.iter().find(|figures| figures.version == summary.version).cloned();
        CountedVersion { summary, stats }
    };
    Ok(versions.into_iter().map(counted).collect())
}

fn figures(target: &Target, since_ms: u64) -> Result<Vec<Figures>, Error> {
    let action: Entity = target.client.get_as(&target.name.route(Collection::Actions).query("code", false))?;
    let route = Route::new(["namespaces", target.name.namespace.as_str(), "activationstats"]);
    let route = route.query("name", target.name.relative()).query("since", since_ms);
    if !action.annotations.iter().any(|pair| pair.key == ANNOTATION) {
        return Ok(by_version(&target.client.get_as(&route)?, false));
    }
    match target.client.get_as::<Received<CallStats>>(&route.query("type", "app")) {
        Ok(stats) if stats.source == StatsSource::Counts => Ok(by_version(&stats, true)),
        _ => recent_requests(target, since_ms),
    }
}

/// An app's `failures` include its 5xx responses.
fn by_version(stats: &Received<CallStats>, is_app: bool) -> Vec<Figures> {
    if stats.source != StatsSource::Counts {
        output::warning("figures of this period come from stored records, and miss the calls that have none");
    }
    if stats.truncated {
        output::warning(format_args!("only activations since {} are counted", time_cell(stats.complete_since)));
    }
    let shown = |(index, VersionFigures { version, figures }): (usize, &VersionFigures)| {
        let mut json = stats.json["versions"][index].clone();
        if is_app {
            json["failures"] = json!(figures.errors);
        }
        let (p50, p99) = figures.duration.map(|duration| (duration.p50, duration.p99)).unzip();
        let cells = [cell(&figures.activations), cell(&figures.errors()), cell(&p50), cell(&p99)];
        Figures { version: version.clone(), cells, json }
    };
    stats.versions.iter().flatten().enumerate().map(shown).collect()
}

/// For a period without counts. Only failures and a sample of an app's requests have records, so the counters in the
/// nodes' memory take their place.
fn recent_requests(target: &Target, since_ms: u64) -> Result<Vec<Figures>, Error> {
    let stats: AppStats = target.client.get_as(&route(target, "appstats"))?;
    if since_ms.abs_diff(time::ago(APP_PERIOD_MS)) > 60_000 {
        output::warning("the host has no counts for this period, so the app's figures cover the last hour");
    }
    if !stats.missing_nodes.is_empty() {
        output::warning(format_args!("the figures lack the nodes {}", cell(&stats.missing_nodes)));
    }
    let versions = stats.versions.into_iter().map(|it| {
let failures = it.statuses.get("5xx").copied().unwrap_or(0);
let duration = json!({ "p50": it.p50_ms, "p99": it.p99_ms });
Figures {
cells: [cell(&it.requests), cell(&failures), cell(&it.p50_ms), cell(&it.p99_ms)],
json: json!({ "version": it.version, "activations": it.requests, "failures": failures, "duration": duration }),
version: it.version,
}
});
    Ok(versions.collect())
}

pub(super) fn print(versions: &[CountedVersion]) -> Result<(), Error> {
    let has_commits =
        versions.iter().filter_map(|it| it.summary.deployment.as_ref()).any(|stamp| stamp.commit.is_some());
    let row = |CountedVersion { summary: version, stats }: &CountedVersion| {
        let mut cells = vec![
            cell(&version.version),
            format!("r{}", version.revision),
            time_cell(version.updated),
            cell(&version.kind),
            cell(&version.code_sha256).chars().take(8).collect(),
            format!("{}%", version.weight),
        ];
        cells.extend(stats.as_ref().map_or_else(|| ["-"; 4].map(str::to_owned), |stats| stats.cells.clone()));
        cells.extend(deployment::cells(version).into_iter().filter(|_| has_commits));
        cells
    };
    let header = ["VERSION", "REVISION", "UPDATED", "KIND", "CODE", "TRAFFIC", "RUNS", "ERRORS", "P50 MS", "P99 MS"];
    let header = [&header[..], if has_commits { &["COMMIT", "AUTHOR"] } else { &[] }].concat();
    print_table(&header, versions.iter().map(row))
}

/// Says how to turn history on, if the action with these `versions` keeps none.
pub(super) fn warn_if_off(target: &Target, versions: &[CountedVersion]) {
    let mut versions = versions.iter().map(|version| &version.summary);
    let Some(current) = versions.next().filter(|current| current.keep_versions == Some(0)) else { return };
    let command = format!("whisp action update {} -a keep-versions 5", target.name.relative());
    match versions.find(|version| version.stable) {
        None => output::warning(format_args!("history is off, so updates keep no versions; `{command}` turns it on")),
        Some(stable) => output::warning(format_args!(
            "history is off, so a promotion deletes version {}; `{command} --canary {}` turns it on",
            cell(&stable.version),
            cell(&current.weight)
        )),
    }
}

/// `history` is from before the rollback.
pub(super) fn print_rollback(
    target: &Target,
    history: &[VersionSummary],
    outcome: &Received<RestoredVersion>,
) -> Result<(), Error> {
    deployment::warn_of_remaining_changes(target, history, outcome);
    if target.json {
        return output::json(outcome);
    }
    let (restored, version) = (cell(&outcome.restored), cell(&outcome.version));
    output::ok(format_args!("restored version {} of {} as {}", bold(&restored), target.label(), bold(&version)))
}

fn delete(target: &Target, version: Option<String>) -> Result<(), Error> {
    let route = version.into_iter().fold(route(target, "versions"), |route, it| route.query("version", it));
    let outcome: Received<DeletedVersions> =
        target.client.delete(&route).map_err(target.unable("delete versions of"))?.json()?;
    if target.json {
        return output::json(&outcome);
    }
    output::ok(format_args!("deleted {} of {}", output::counted(outcome.deleted, "earlier version"), target.label()))
}

//! `whisp app list`, `get` and `delete`.

mod plots;
mod status;

use protocol::{
    annotations::{MIN_WARM, SECRETS},
    app::{ANNOTATION, processes},
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use whisp_client::{
    Connection, Route,
    build::{self, BUILT_ANNOTATION, PLAN_ANNOTATION},
    commands::{
        suggest,
        table::{cell, print_table, time_cell},
    },
    dependents::{Findings, Safeguard},
    output::{self, bold},
};
use whisp_public_api::bodies::{
    Received,
    apps::{AppStats, AppSummary, AppVersionStats},
    dependents::{Change, DependentsQuery, Effect, Kind},
    schedules::ListedAppSchedule,
    tasks::TaskSummary,
};

use super::{dependents::confirm_deletion, hosts::Hosts, ingress, is_app, own_name, schedule};
use crate::{
    Error,
    bundle::tags,
    host::{self, Host, Stored},
};

const STATUS_CLASSES: [&str; 4] = ["2xx", "3xx", "4xx", "5xx"];
const LATEST_TASKS: usize = 5;

#[derive(clap::Args)]
pub struct Target {
    /// The app, as [PACKAGE/]NAME
    pub(super) name: String,
    #[command(flatten)]
    pub(super) connection: Connection,
}

#[derive(clap::Args)]
pub struct Delete {
    #[command(flatten)]
    target: Target,
    /// Also release its host names, so that any namespace can take its labels
    #[arg(long)]
    release_hosts: bool,
    /// Do not ask on a terminal
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    safeguard: Safeguard,
}

impl Target {
    pub(super) fn open(&self) -> Result<(Host, String, Stored), Error> {
        let host = Host::open(&self.connection)?;
        let name = own_name(&host, &self.name)?;
        let route = host::route("actions", &host.own(&name)).query("code", false);
        let found = host.client.get_as(&route).map_err(|error| suggest::explain_app(error, &host.client, &name));
        let stored: Stored = found.map_err(|error| error.context(format_args!("cannot get app {name}")))?;
        if !is_app(&stored) {
            return Err(Error::Failed(format!("`{name}` is a plain action, not an app; use `whisp action` for it")));
        }
        Ok((host, name, stored))
    }
}

pub(super) fn list(connection: &Connection) -> Result<(), Error> {
    let host = Host::open(connection)?;
    let route = Route::new(["namespaces", &host.namespace, "apps"]).query("status", true);
    let apps: Vec<Received<AppSummary>> =
        host.client.get_as(&route).map_err(|error| super::list_error(&host, "apps", error))?;
    status::warn_of_missing_nodes(apps.iter().map(|app| app.status.as_ref().map(|status| &status.missing_nodes)));
    if connection.json {
        return Ok(output::json(&apps)?);
    }
    if apps.is_empty() {
        return Ok(output::line("There are no apps. In a web project's folder, run `whisp app deploy NAME`.")?);
    }
    status::print_list(&apps)
}

pub(super) fn get(target: &Target) -> Result<(), Error> {
    let (host, name, stored) = target.open()?;
    let route = |collection| host::route(collection, &host.own(&name));
    let found = host.client.get_as::<Received<AppSummary>>(&route("apps").query("status", true));
    let Received { body: summary, json: mut app } =
        found.map_err(|error| error.context(format_args!("cannot get app {name}")))?;
    let annotations = stored.annotation_map();
    app["settings"] = json!(annotations.get(ANNOTATION));
    app["processes"] = json!(annotations.get(processes::ANNOTATION));
    app["limits"] = stored.limits.clone();
    app["minWarm"] = annotations.get(MIN_WARM).cloned().unwrap_or(json!(0));
    app["secrets"] = annotations.get(SECRETS).cloned().unwrap_or(json!([]));
    app["tags"] = json!(tags::of(&annotations).unwrap_or_default());
    app["buildSecrets"] = build::secrets_in(annotations.get(PLAN_ANNOTATION)).collect();
    let toolchains = annotations.get(BUILT_ANNOTATION).and_then(|built| built["toolchains"].as_array());
    let brief = |pinned: &Value| json!({ "tool": pinned["tool"], "version": pinned["version"] });
    app["toolchains"] = toolchains.into_iter().flatten().map(brief).collect();
    // Values may be secrets.
    app["environment"] = stored.parameters.iter().map(|parameter| parameter.key.as_str()).collect();
    let stats: Option<AppStats> = read_into(&mut app["stats"], &host, "requests", &route("appstats"));
    let (mut tasks, mut schedules) = (Vec::<TaskSummary>::new(), Vec::<ListedAppSchedule>::new());
    // A host that reports no status has no tasks or schedules either.
    if summary.status.is_some() {
        let latest =
            Route::new(["namespaces", &host.namespace, "tasks"]).query("app", &name).query("limit", LATEST_TASKS);
        tasks = read_into(&mut app["tasks"], &host, "tasks", &latest).unwrap_or_default();
        schedules = read_into(&mut app["schedules"], &host, "schedules", &route("schedules")).unwrap_or_default();
    }
    status::warn_of_missing_nodes([
        summary.status.as_ref().map(|status| &status.missing_nodes),
        stats.as_ref().map(|stats| &stats.missing_nodes),
        stats.as_ref().and_then(|stats| stats.timeline.as_ref()).map(|timeline| &timeline.missing_nodes),
    ]);
    if target.connection.json {
        return Ok(output::json(&app)?);
    }
    let image = stored.exec["image"].as_str().filter(|image| *image != protocol::app::NATIVE_IMAGE);
    print_summary(&summary, &app, stats.as_ref(), image, Hosts::read(&host)?.has_certificate(&name))?;
    summary.status.iter().try_for_each(|status| status::print_details(status, &tasks))?;
    if !schedules.is_empty() {
        output::line(&format!("\nSchedules:\n{}", schedule::lines(&schedules).join("\n")))?;
    }
    stats.as_ref().map_or(Ok(()), print_requests)
}

/// Reads an optional part of `app get`, and stores the host's JSON in `member`.
fn read_into<T: DeserializeOwned>(member: &mut Value, host: &Host, what: &str, route: &Route) -> Option<T> {
    let read = host.client.get_as::<Received<T>>(route);
    let part = read.inspect_err(|error| output::warning(format_args!("cannot show the {what}: {error}"))).ok()?;
    *member = part.json;
    Some(part.body)
}

/// `app` has the members that `get` takes from the stored action.
fn print_summary(
    summary: &AppSummary,
    app: &Value,
    stats: Option<&AppStats>,
    image: Option<&str>,
    has_certificate: bool,
) -> Result<(), Error> {
    let (settings, limits) = (&app["settings"], &app["limits"]);
    let joined = |texts: Vec<String>| if texts.is_empty() { "none".to_owned() } else { texts.join(", ") };
    let items = |member: &str| app[member].as_array().into_iter().flatten();
    let urls = || joined(summary.hosts.iter().map(|host| cell(&host.url)).collect());
    let mut rows = vec![
        ("name", cell(&summary.name)),
        ("url", summary.closed_by.as_deref().map_or_else(urls, |api| cell(&super::hosts::closed_by(api)))),
        ("version", format!("{}, of {}", status::versions(summary), time_cell(summary.updated))),
    ];
    rows.extend(status::rows(summary));
    let access = summary.ingress();
    rows.extend(access.map(|settings| ("access", ingress::describe_on_stdout(settings, has_certificate))));
    rows.push(("form", cell(&summary.form)));
    rows.extend(image.map(|image| ("image", output::clean(image).into_owned())));
    rows.extend((summary.kind != "blackbox").then(|| ("kind", cell(&summary.kind))));
    let given = ["command", "entry", "port", "probe", "sticky"].map(|key| (key, &settings[key]));
    let files = [("static", &settings["static"]["dir"]), ("spa", &settings["static"]["fallback"])];
    let given = given.into_iter().chain(files).filter(|(_, value)| !value.is_null());
    rows.extend(given.map(|(key, value)| (key, cell(value))));
    if settings["noWeb"] == true {
        rows.push(("command", "none; the app has no web process".to_owned()));
    }
    rows.extend(process_rows(&app["processes"]));
    let toolchains = items("toolchains").map(|it| format!("{} {}", cell(&it["tool"]), cell(&it["version"])));
    let build: Vec<String> = toolchains.chain(items("buildSecrets").map(|it| format!("secret {}", cell(it)))).collect();
    rows.extend((!build.is_empty()).then(|| ("built with", joined(build))));
    if summary.form != "static" {
        let [memory, timeout, concurrency] = ["memory", "timeout", "concurrency"].map(|limit| cell(&limits[limit]));
        let (running, warm, streams) =
            (cell(&stats.map(|it| it.containers)), cell(&app["minWarm"]), cell(&stats.map(|it| it.open_streams)));
        rows.extend([
            ("variables", joined(items("environment").map(cell).collect())),
            ("secrets", joined(items("secrets").map(cell).collect())),
            ("limits", format!("{memory} MB, {timeout} ms, {concurrency} requests per container")),
            ("servers", format!("{running} (min-warm {warm}), with {streams} open streams")),
        ]);
        let cap = limits["instances"].as_u64().filter(|cap| *cap > 0);
        rows.extend(cap.map(|cap| ("instances", format!("at most {cap}"))));
        let tags: Vec<String> = items("tags").map(cell).collect();
        rows.extend((!tags.is_empty()).then(|| ("tags", joined(tags))));
    }
    for (label, value) in rows {
        output::line(&format!("{} {value}", bold(&format!("{label:10}"))))?;
    }
    Ok(())
}

fn process_rows(processes: &Value) -> Vec<(&'static str, String)> {
    let mut rows = Vec::new();
    let settings = [
        ("release", "release", ""),
        ("always on", "alwaysOn", ""),
        ("stop grace", "stopGraceMs", " ms"),
        ("task limit", "taskTimeoutMs", " ms"),
        ("per task", "taskMemoryMb", " MB"),
        ("per worker", "workerMemoryMb", " MB"),
    ];
    for (label, member, unit) in settings {
        rows.extend(processes.get(member).map(|value| (label, format!("{}{unit}", cell(value)))));
    }
    if processes["closeStreams"] == true {
        rows.push(("streams", "closed when their version is replaced".to_owned()));
    }
    for (name, command) in processes["workers"].as_object().into_iter().flatten() {
        rows.push(("worker", format!("{}: {}", output::clean(name), cell(command))));
    }
    rows
}

fn print_requests(stats: &AppStats) -> Result<(), Error> {
    if stats.versions.is_empty() {
        return Ok(output::line("\nNo requests in the last hour.")?);
    }
    let row = |it: &AppVersionStats| {
        let mut cells = vec![cell(&it.version), cell(&it.requests)];
        cells.extend(STATUS_CLASSES.map(|class| cell(it.statuses.get(class).unwrap_or(&0))));
        cells.extend([cell(&it.cold_starts), cell(&it.p50_ms), cell(&it.p99_ms)]);
        cells
    };
    output::line("\nIn the last hour:")?;
    let header = ["VERSION", "REQUESTS", "2XX", "3XX", "4XX", "5XX", "COLD STARTS", "P50 MS", "P99 MS"];
    print_table(&header, stats.versions.iter().map(row))?;
    stats.timeline.as_ref().map_or(Ok(()), |timeline| plots::print(&timeline.minutes))
}

impl Delete {
    pub(super) fn run(self) -> Result<(), Error> {
        let (host, name, _) = self.target.open()?;
        let query = DependentsQuery { project: None, changes: vec![Change::new(Kind::Action, &name, Effect::Delete)] };
        let findings = Findings::ask(&host.client, &host.namespace, &query)?;
        if !self.safeguard.decide(&findings, &format!("delete app {name}"), self.target.connection.json)? {
            return Ok(());
        }
        if !(self.yes || self.safeguard.force) {
            confirm_deletion(&[&name])?;
        }
        let hosts = Hosts::read(&host)?;
        let names: Vec<&str> = hosts.of(&name).map(|claim| claim.host.as_str()).collect();
        let deleted = host.client.delete(&host::route("actions", &host.own(&name)));
        deleted.map_err(|error| error.context(format_args!("cannot delete app {name}")))?;
        let (released, reserved) = if self.release_hosts { (names, Vec::new()) } else { (Vec::new(), names) };
        for label in &released {
            super::hosts::release(&host, label)
                .map_err(|error| error.context(format_args!("app {name} is deleted")))?;
        }
        if self.target.connection.json {
            return Ok(output::json(&json!({ "name": name, "releasedHosts": released, "reservedHosts": reserved }))?);
        }
        output::ok(format_args!("deleted app {}", bold(&name)))?;
        for label in released {
            output::ok(format_args!("released the host name {}", bold(label)))?;
        }
        for label in reserved {
            output::line(&output::clean(&super::hosts::stays_reserved(label)))?;
        }
        Ok(())
    }
}

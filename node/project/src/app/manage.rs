//! `whisp app list`, `get` and `delete`.

use protocol::{
    annotations::{MIN_WARM, SECRETS},
    app::ANNOTATION,
};
use serde_json::{Value, json};
use whisp_client::{
    Connection,
    build::{self, BUILT_ANNOTATION, PLAN_ANNOTATION},
    commands::table::{cell, print_table, time_cell},
    output::{self, bold},
};

use super::{hosts::Hosts, is_app, own_name};
use crate::{
    Error,
    host::{self, Host, Stored},
};

const STATUS_CLASSES: [&str; 4] = ["2xx", "3xx", "4xx", "5xx"];

#[derive(clap::Args)]
pub struct Target {
    /// The app, as [PACKAGE/]NAME
    name: String,
    #[command(flatten)]
    connection: Connection,
}

#[derive(clap::Args)]
pub struct Delete {
    #[command(flatten)]
    target: Target,
    /// Also release its host names, so that any namespace can take its labels
    #[arg(long)]
    release_hosts: bool,
}

impl Target {
    fn open(&self) -> Result<(Host, String, Stored), Error> {
        let host = Host::open(&self.connection)?;
        let name = own_name(&host, &self.name)?;
        let route = host::route("actions", &host.own(&name)).query("code", false);
        let stored: Stored =
            host.client.get_as(&route).map_err(|error| error.context(format_args!("cannot get app {name}")))?;
        if !is_app(&stored) {
            return Err(Error::Failed(format!("`{name}` is a plain action, not an app; use `whisp action` for it")));
        }
        Ok((host, name, stored))
    }
}

pub(super) fn list(connection: &Connection) -> Result<(), Error> {
    let apps: Vec<Value> = super::list(&Host::open(connection)?, "apps")?;
    if connection.json {
        return Ok(output::json(&apps)?);
    }
    if apps.is_empty() {
        return Ok(output::line("There are no apps. In a web project's folder, run `whisp app deploy NAME`.")?);
    }
    let row = |app: &Value| {
        let [name, form, version, url] = ["name", "form", "version", "url"].map(|member| cell(&app[member]));
        vec![name, form, version, time_cell(&app["updated"]), url]
    };
    Ok(print_table(&["NAME", "FORM", "VERSION", "UPDATED", "URL"], apps.iter().map(row))?)
}

pub(super) fn get(target: &Target) -> Result<(), Error> {
    let (host, name, stored) = target.open()?;
    let read = |collection| host.client.get(&host::route(collection, &host.own(&name)));
    let mut app = read("apps").map_err(|error| error.context(format_args!("cannot get app {name}")))?;
    let annotations = stored.annotation_map();
    app["settings"] = json!(annotations.get(ANNOTATION));
    app["limits"] = stored.limits.clone();
    app["minWarm"] = annotations.get(MIN_WARM).cloned().unwrap_or(json!(0));
    app["secrets"] = annotations.get(SECRETS).cloned().unwrap_or(json!([]));
    app["buildSecrets"] = build::secrets_in(annotations.get(PLAN_ANNOTATION)).collect();
    let toolchains = annotations.get(BUILT_ANNOTATION).and_then(|built| built["toolchains"].as_array());
    let brief = |pinned: &Value| json!({ "tool": pinned["tool"], "version": pinned["version"] });
    app["toolchains"] = toolchains.into_iter().flatten().map(brief).collect();
    // Values may be secrets.
    app["environment"] = stored.parameters.iter().map(|parameter| parameter.key.as_str()).collect();
    app["stats"] = read("appstats").unwrap_or_else(|error| {
        output::warning(format_args!("requests are not counted: {error}"));
        Value::Null
    });
    if app["stats"]["missingNodes"].as_array().is_some_and(|nodes| !nodes.is_empty()) {
        output::warning(format_args!("the figures lack the nodes {}", cell(&app["stats"]["missingNodes"])));
    }
    if target.connection.json {
        return Ok(output::json(&app)?);
    }
    print(&name, &app, stored.exec["image"].as_str().filter(|image| *image != protocol::app::NATIVE_IMAGE))
}

fn print(name: &str, app: &Value, image: Option<&str>) -> Result<(), Error> {
    let (settings, limits, stats) = (&app["settings"], &app["limits"], &app["stats"]);
    let joined = |texts: Vec<String>| if texts.is_empty() { "none".to_owned() } else { texts.join(", ") };
    let items = |member: &str| app[member].as_array().into_iter().flatten();
    let mut rows = vec![
        ("name", output::clean(name).into_owned()),
        ("url", joined(items("hosts").map(|host| cell(&host["url"])).collect())),
        ("version", format!("{}, of {}", cell(&app["version"]), time_cell(&app["updated"]))),
        ("form", cell(&app["form"])),
    ];
    rows.extend(image.map(|image| ("image", output::clean(image).into_owned())));
    let kind = Some(&app["kind"]).filter(|kind| *kind != "blackbox").unwrap_or(&Value::Null);
    let given = ["command", "entry", "port", "probe", "sticky"].map(|key| (key, &settings[key]));
    let files = [("static", &settings["static"]["dir"]), ("spa", &settings["static"]["fallback"])];
    let given = [("kind", kind)].into_iter().chain(given).chain(files).filter(|(_, value)| !value.is_null());
    rows.extend(given.map(|(key, value)| (key, cell(value))));
    let toolchains = items("toolchains").map(|it| format!("{} {}", cell(&it["tool"]), cell(&it["version"])));
    let build: Vec<String> = toolchains.chain(items("buildSecrets").map(|it| format!("secret {}", cell(it)))).collect();
    rows.extend((!build.is_empty()).then(|| ("built with", joined(build))));
    if app["form"] != "static" {
        let [memory, timeout, concurrency] = ["memory", "timeout", "concurrency"].map(|limit| cell(&limits[limit]));
        let (running, warm, streams) = (cell(&stats["containers"]), cell(&app["minWarm"]), cell(&stats["openStreams"]));
        rows.extend([
            ("variables", joined(items("environment").map(cell).collect())),
            ("secrets", joined(items("secrets").map(cell).collect())),
            ("limits", format!("{memory} MB, {timeout} ms, {concurrency} requests per container")),
            ("containers", format!("{running} (min-warm {warm}), with {streams} open streams")),
        ]);
    }
    for (label, value) in rows {
        output::line(&format!("{} {value}", bold(&format!("{label:10}"))))?;
    }
    let Some(versions) = stats["versions"].as_array() else { return Ok(()) };
    if versions.is_empty() {
        return Ok(output::line("\nNo requests in the last hour.")?);
    }
    let row = |version: &Value| {
        let statuses = STATUS_CLASSES.map(|class| version["statuses"][class].as_u64().unwrap_or(0).to_string());
        let [number, requests, cold, p50, p99] =
            ["version", "requests", "coldStarts", "p50Ms", "p99Ms"].map(|member| cell(&version[member]));
        [number, requests].into_iter().chain(statuses).chain([cold, p50, p99]).collect()
    };
    output::line("\nIn the last hour:")?;
    let header = ["VERSION", "REQUESTS", "2XX", "3XX", "4XX", "5XX", "COLD STARTS", "P50 MS", "P99 MS"];
    Ok(print_table(&header, versions.iter().map(row))?)
}

impl Delete {
    pub(super) fn run(self) -> Result<(), Error> {
        let (host, name, _) = self.target.open()?;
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

//! `whisp app versions`, `rollback`, `restart` and `abort`.

use serde_json::{Value, json};
use whisp_client::{
    commands::table::{cell, print_table, time_cell},
    output::{self, bold},
};

use super::{
    commit, is_app,
    manage::Target,
    own_name,
    rollout::{self, Rollout},
};
use crate::{
    Error,
    host::{self, Host},
};

#[derive(clap::Args)]
pub struct Rollback {
    #[command(flatten)]
    target: Target,
    /// A version such as 0.0.3, or its Git commit [default: the one that served before the current one]
    #[arg(value_name = "VERSION")]
    to: Option<String>,
    /// Roll back even if that gives the app's code the API key
    #[arg(long)]
    force: bool,
}

impl Rollback {
    pub(super) fn run(self) -> Result<(), Error> {
        let version = match self.to.as_deref().map(|text| (text, commit::parse(text))) {
            None => Value::Null,
            Some((_, Ok(hash))) => version_of_commit(&self.target, &hash)?,
            // A revision, such as r1234, also selects a version.
            Some((text, _)) if text.contains('.') || text.starts_with('r') => text.into(),
            Some((_, Err(cause))) => return Err(Error::Failed(format!("{cause}, or a version such as 0.0.3"))),
        };
        let request = json!({ "operation": "rollback", "version": version, "force": self.force });
        roll_out(&self.target, &request, |rollout| {
            format!("restored version {} of", bold(rollout.source.as_deref().unwrap_or_default()))
        })
    }
}

/// The newest kept version that has served with the commit `hash`.
fn version_of_commit(target: &Target, hash: &str) -> Result<Value, Error> {
    let (host, name) = open(target)?;
    let mut versions = read(&host, &name)?;
    versions.retain(|version| version["rollout"]["state"] == "succeeded");
    versions.retain(|version| version["rollout"]["commit"].as_str().is_some_and(|it| commit::matches(hash, it)));
    match versions.iter().max_by_key(|version| version["updated"].as_u64()) {
        Some(newest) => Ok(newest["version"].clone()),
        None => Err(Error::Failed(format!(
            "no kept version has served with the commit {hash}; see `whisp app versions {name}`"
        ))),
    }
}

pub(super) fn restart(target: &Target) -> Result<(), Error> {
    roll_out(target, &json!({ "operation": "restart" }), |_| "restarted".to_owned())
}

/// Starts the rollout in `request` and watches it. `describe` says what it did, in words that "app NAME" continues.
pub(super) fn roll_out(target: &Target, request: &Value, describe: fn(&Rollout) -> String) -> Result<(), Error> {
    let (host, name) = open(target)?;
    rollout::wait_for_earlier(&host, &name)?;
    rollout::explain_interruption(&name);
    let start = |id: &str| host.client.put(&rollout::route(&host, &name).query("id", id), request);
    let rollout = rollout::run(&host, &name, start).map_err(whisp_client::Error::from)?;
    let warnings = Vec::from_iter(rollout.probe_warning(&name));
    warnings.iter().for_each(output::warning);
    if target.connection.json {
        let Rollout { version, source, start_ms, .. } = rollout;
        let document =
            json!({ "name": name, "version": version, "source": source, "startMs": start_ms, "warnings": warnings });
        return Ok(output::json(&document)?);
    }
    Ok(output::ok(format_args!("{} app {} as version {}", describe(&rollout), bold(&name), bold(&rollout.version)))?)
}

pub(super) fn abort(target: &Target) -> Result<(), Error> {
    let (host, name) = open(target)?;
    let aborted = rollout::abort(&host, &name)
        .map_err(|error| error.context(format_args!("cannot abort a rollout of {name}")))?;
    if target.connection.json {
        return Ok(output::json(&json!({ "name": name, "aborted": aborted.version, "version": aborted.previous }))?);
    }
    Ok(output::ok(format_args!("aborted the rollout of version {} of app {}", bold(&aborted.version), bold(&name)))?)
}

fn open(target: &Target) -> Result<(Host, String), Error> {
    let (host, name, _) = target.open()?;
    if !rollout::is_supported(&host)? {
        return Err(Error::Failed(format!("this command {}", rollout::UNSUPPORTED)));
    }
    Ok((host, name))
}

pub(super) fn list(target: &Target) -> Result<(), Error> {
    let host = Host::open(&target.connection)?;
    let name = own_name(&host, &target.name)?;
    if host.get_brief("actions", &host.own(&name))?.found().is_some_and(|stored| !is_app(&stored)) {
        return Err(Error::Failed(format!(
            "`{name}` is a plain action, not an app; use `whisp action history` for it"
        )));
    }
    let mut versions = read(&host, &name).map_err(|error| error.context(format_args!("cannot get app {name}")))?;
    versions.sort_by_key(|version| std::cmp::Reverse(version["updated"].as_u64()));
    if target.connection.json {
        return Ok(output::json(&versions)?);
    }
    print_table(&["VERSION", "STATUS", "CHANGE", "DEPLOYED", "BY", "COMMIT"], versions.iter().map(row))?;
    if let Some(newest) = versions.first().filter(|newest| newest["failed"] == true) {
        output::line(&format!("\nVersion {} failed: {}", cell(&newest["version"]), cell(&newest["rollout"]["error"])))?;
    }
    Ok(())
}

fn read(host: &Host, app: &str) -> Result<Vec<Value>, whisp_client::Error> {
    match host.client.get_as(&host::route("versions", &host.own(app)).query("failed", true)) {
        // A first version that fails is deleted, but its rollout remains.
        Err(missing) if missing.is_not_found() => {
            let rollout = host.client.get(&rollout::route(host, app)).map_err(|_| missing)?;
            let (version, updated, failed) = (&rollout["version"], &rollout["started"], rollout["state"] == "failed");
            Ok(vec![json!({ "version": version, "updated": updated, "failed": failed, "rollout": rollout })])
        }
        versions => versions,
    }
}

fn row(version: &Value) -> Vec<String> {
    let rollout = &version["rollout"];
    let status = match (rollout["state"].as_str(), version["weight"].as_u64().unwrap_or(0)) {
        (None | Some("succeeded"), 0) => "-".to_owned(),
        (None | Some("succeeded"), 100) => "serving".to_owned(),
        (None | Some("succeeded"), weight) => format!("serving {weight}%"),
        (Some(_), _) => cell(&rollout["state"]),
    };
    let change = match rollout["operation"].as_str() {
        Some("rollback") => format!("rollback to {}", cell(&rollout["source"])),
        _ => cell(&rollout["operation"]),
    };
    let deployer = match &rollout["key"] {
        Value::Null => cell(&rollout["deployer"]),
        key => format!("{} (key {})", cell(&rollout["deployer"]), cell(key)),
    };
    let commit = commit::abbreviated(&cell(&rollout["commit"]));
    vec![cell(&version["version"]), status, change, time_cell(&version["updated"]), deployer, commit]
}

//! `whisp app versions`, `rollback`, `restart` and `abort`.

use serde::Serialize;
use serde_json::{Value, json};
use whisp_client::{
    commands::table::{cell, print_table, time_cell},
    output::{self, bold},
};
use whisp_public_api::bodies::{
    Received,
    rollouts::{RolloutChange, RolloutPhase, RolloutStatus},
    versions::{FailedVersion, ListedVersion, RollbackRequest},
};

use super::{commit, is_app, manage::Target, own_name, rollout};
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
            None => None,
            Some((_, Ok(hash))) => Some(version_of_commit(&self.target, &hash)?),
            // A revision, such as r1234, also selects a version.
            Some((text, _)) if text.contains('.') || text.starts_with('r') => Some(text.to_owned()),
            Some((_, Err(cause))) => return Err(Error::Failed(format!("{cause}, or a version such as 0.0.3"))),
        };
        let request = RolloutChange::Rollback(RollbackRequest { version, force: self.force });
        roll_out(&self.target, &request, |rollout| {
            format!("restored version {} of", bold(rollout.source.as_deref().unwrap_or_default()))
        })
    }
}

/// The newest kept version that has served with the commit `hash`.
fn version_of_commit(target: &Target, hash: &str) -> Result<String, Error> {
    let (host, name, _) = target.open()?;
    let mut versions = read(&host, &name)?;
    versions.retain(|version| version.rollout.state == RolloutPhase::Succeeded);
    versions.retain(|version| version.rollout.commit.as_deref().is_some_and(|it| commit::matches(hash, it)));
    match versions.iter().max_by_key(|version| version.updated) {
        Some(newest) => Ok(newest.version.clone()),
        None => Err(Error::Failed(format!(
            "no kept version has served with the commit {hash}; see `whisp app versions {name}`"
        ))),
    }
}

pub(super) fn restart(target: &Target) -> Result<(), Error> {
    roll_out(target, &RolloutChange::Restart {}, |_| "restarted".to_owned())
}

/// Starts the rollout in `request` and watches it. `describe` says what it did, in words that "app NAME" continues.
pub(super) fn roll_out(
    target: &Target,
    request: &RolloutChange,
    describe: fn(&RolloutStatus) -> String,
) -> Result<(), Error> {
    let (host, name, _) = target.open()?;
    rollout::wait_for_earlier(&host, &name)?;
    rollout::explain_interruption(&name);
    let start = |id: &str| host.client.put(&rollout::route(&host, &name).query("id", id), request);
    let rollout = rollout::run(&host, &name, start).map_err(whisp_client::Error::from)?;
    let warnings = Vec::from_iter(rollout::probe_warning(&rollout, &name));
    warnings.iter().for_each(output::warning);
    if target.connection.json {
        let RolloutStatus { version, source, start_ms, .. } = rollout;
        let document =
            json!({ "name": name, "version": version, "source": source, "startMs": start_ms, "warnings": warnings });
        return Ok(output::json(&document)?);
    }
    Ok(output::ok(format_args!("{} app {} as version {}", describe(&rollout), bold(&name), bold(&rollout.version)))?)
}

pub(super) fn abort(target: &Target) -> Result<(), Error> {
    let (host, name, _) = target.open()?;
    let aborted = rollout::abort(&host, &name)
        .map_err(|error| error.context(format_args!("cannot abort a rollout of {name}")))?;
    if target.connection.json {
        return Ok(output::json(&json!({ "name": name, "aborted": aborted.version, "version": aborted.previous }))?);
    }
    Ok(output::ok(format_args!("aborted the rollout of version {} of app {}", bold(&aborted.version), bold(&name)))?)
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
    versions.sort_by_key(|version| std::cmp::Reverse(version.updated));
    if target.connection.json {
        return Ok(output::json(&versions)?);
    }
    print_table(&["VERSION", "STATUS", "CHANGE", "DEPLOYED", "BY", "COMMIT"], versions.iter().map(row))?;
    if let Some(newest) = versions.first().filter(|newest| newest.has_failed) {
        output::line(&format!("\nVersion {} failed: {}", cell(&newest.version), cell(&newest.rollout.error)))?;
    }
    Ok(())
}

/// A kept or a failed version.
#[derive(Serialize)]
#[serde(transparent)]
struct Entry {
    #[serde(skip)]
    version: String,
    #[serde(skip)]
    updated: u64,
    #[serde(skip)]
    weight: u8,
    #[serde(skip)]
    has_failed: bool,
    /// The default for a version that was stored without a rollout.
    #[serde(skip)]
    rollout: RolloutStatus,
    json: Value,
}

impl From<Received<ListedVersion>> for Entry {
    fn from(Received { body, json }: Received<ListedVersion>) -> Self {
        match body {
            ListedVersion::Kept(it) => Self {
                version: it.version,
                updated: it.updated,
                weight: it.weight,
                has_failed: false,
                rollout: it.rollout.unwrap_or_default(),
                json,
            },
            ListedVersion::Failed(it) => Self {
                version: it.version,
                updated: it.updated,
                weight: 0,
                has_failed: it.failed,
                rollout: it.rollout,
                json,
            },
        }
    }
}

fn read(host: &Host, app: &str) -> Result<Vec<Entry>, whisp_client::Error> {
    let route = host::route("versions", &host.own(app)).query("failed", true);
    match host.client.get_as::<Vec<Received<ListedVersion>>>(&route) {
        // A first version that fails is deleted, but its rollout remains.
        Err(missing) if missing.is_not_found() => {
            let found = host.client.get_as::<Received<RolloutStatus>>(&rollout::route(host, app));
            let Received { body: rollout, json: sent } = found.map_err(|_| missing)?;
            let (version, failed) = (rollout.version.clone(), rollout.state == RolloutPhase::Failed);
            let body = ListedVersion::Failed(FailedVersion { version, updated: rollout.started, failed, rollout });
            let mut json = json!(body);
            json["rollout"] = sent;
            Ok(vec![Received { body, json }.into()])
        }
        versions => Ok(versions?.into_iter().map(Entry::from).collect()),
    }
}

fn row(Entry { version, updated, weight, rollout, .. }: &Entry) -> Vec<String> {
    let has_rollout = !rollout.operation.is_empty();
    let status = match weight {
        _ if has_rollout && rollout.state != RolloutPhase::Succeeded => cell(&rollout.state),
        0 => "-".to_owned(),
        100 => "serving".to_owned(),
        _ => format!("serving {weight}%"),
    };
    let change = match rollout.operation.as_str() {
        "rollback" => format!("rollback to {}", cell(&rollout.source)),
        operation => cell(&has_rollout.then_some(operation)),
    };
    let deployer = match &rollout.key {
        None => cell(&rollout.deployer),
        Some(key) => format!("{} (key {})", cell(&rollout.deployer), cell(key)),
    };
    vec![cell(version), status, change, time_cell(*updated), deployer, commit::abbreviated(&cell(&rollout.commit))]
}

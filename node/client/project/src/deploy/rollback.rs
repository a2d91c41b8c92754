//! `whisp rollback`: restores the functions and apps that a project's last deployment has replaced.

mod plan;

use std::path::PathBuf;

use serde_json::json;
use whisp_client::{Connection, output};
use whisp_public_api::bodies::{
    last_deployment::LastDeployment,
    versions::{RestoredVersion, RollbackRequest},
};

use self::plan::{Restoration, RollbackPlan};
use super::{lock::DeploymentLock, namespace_problems, record::RecordPlace};
use crate::{
    Error, ProjectFiles,
    app::rollout,
    host::{self, Host},
    manifest::{Purpose, Reading},
    problem::one_line,
};

const NO_RECORD: &str = "the host has recorded no deployment of this project. It records those of `whisp deploy` from \
                         feature level 8. Deploy the earlier commit, or run `whisp action rollback` for each function";

/// The arguments of `whisp rollback`.
#[derive(clap::Args)]
// `-d` is wskdeploy's flag for the deployment file.
#[command(mut_arg("debug", |argument| argument.short(None)))]
pub struct RollbackArguments {
    /// Directory of the project, or its manifest
    #[arg(value_name = "DIR", conflicts_with_all = ["project", "manifest"])]
    path: Option<PathBuf>,
    #[command(flatten)]
    files: ProjectFiles,
    /// Check the rollback and show it without making it
    #[arg(long)]
    dry_run: bool,
    /// Roll back even if the deployment changed more than functions and apps, if one of them has changed since, or if an
    /// earlier version admits more callers
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) fn run(arguments: RollbackArguments) -> Result<(), Error> {
    let RollbackArguments { path, files, dry_run, force, connection } = arguments;
    // For this purpose, no code is loaded.
    let Reading { project, mut problems, .. } =
        files.at(path.as_deref()).or_enclosing().read(Purpose::Undeploy, &mut Vec::new())?;
    let connection = project.stage.select(&connection)?;
    let host = Host::open(&connection)?;
    problems.extend(namespace_problems(&host, &project));
    if !problems.is_empty() {
        return Err(Error::invalid(problems));
    }
    let lock = if dry_run { DeploymentLock::default() } else { DeploymentLock::acquire(&host, &project)? };
    let place = RecordPlace::of(&host, &project);
    let mut record = place.read(&host)?.ok_or_else(|| Error::Failed(NO_RECORD.to_owned()))?;
    let plan = RollbackPlan::of(&host, &project, &record)?;
    let warnings = plan.check(force)?;
    warnings.iter().for_each(output::warning);
    if !dry_run {
        lock.check()?;
        restore_all(&host, &plan.restorations, force)?;
        mark_restored(&mut record);
        if let Err(error) = place.write(&host, &record) {
            output::warning(format_args!("the rollback is complete, but was not recorded: {error}"));
        }
    }
    if connection.json {
        let entry = |it: &Restoration| json!({ "name": it.replaced.name, "app": it.replaced.app, "version": it.replaced.version });
        let restored = Vec::from_iter(plan.restorations.iter().map(entry));
        let document =
            json!({ "namespace": host.namespace, "dryRun": dry_run, "restored": restored, "warnings": warnings });
        return Ok(output::json(&document)?);
    }
    let (verb, outcome, mode) =
        if dry_run { ("would restore", "to restore", " (dry run)") } else { ("restored", "restored", "") };
    for restoration in &plan.restorations {
        output::line(&one_line(&format!(
            "{verb} version {} of {}",
            restoration.replaced.version,
            restoration.subject()
        )))?;
    }
    let (count, namespace) = (plan.restorations.len(), &host.namespace);
    Ok(output::ok(one_line(&format!("{count} {outcome} in namespace {namespace} on {}{mode}", host.client.host())))?)
}

fn mark_restored(record: &mut LastDeployment) {
    record.finished = true;
    record.replaced.iter_mut().for_each(|replaced| replaced.restored = true);
}

/// After a failure, returns the others to the versions that they had, and says on stderr which of them it could not.
fn restore_all(host: &Host, restorations: &[Restoration], force: bool) -> Result<(), Error> {
    for (index, restoration) in restorations.iter().enumerate() {
        let Err(error) = switch(host, &restoration.replaced.name, restoration.replaced.revision, force) else {
            continue;
        };
        let mut outcome = "everything serves as before";
        // The request that has failed may have taken effect too.
        for attempted in restorations[..=index].iter().rev() {
            if let Err(error) = revert(host, attempted) {
                output::warning(format_args!("{} may still have its earlier version: {error}", attempted.subject()));
                outcome = "run `whisp rollback` again to complete it";
            }
        }
        return Err(error.context(format_args!("unable to restore {} ({outcome})", restoration.subject())).into());
    }
    Ok(())
}

fn revert(host: &Host, restoration: &Restoration) -> Result<(), whisp_client::Error> {
    let name = &restoration.replaced.name;
    if restoration.replaced.app {
        rollout::wait_for_earlier(host, name)?;
    }
    if host.versions(&host.own(name))?.first().is_none_or(|current| current.revision == restoration.current_revision) {
        return Ok(());
    }
    switch(host, name, restoration.serving_revision, true)
}

/// Returns when a copy of `revision` serves.
fn switch(host: &Host, name: &str, revision: u64, force: bool) -> Result<(), whisp_client::Error> {
    let request = RollbackRequest { version: Some(format!("r{revision}")), force };
    host.client.post(&host::route("versions", &host.own(name)), &request)?.json::<RestoredVersion>().map(drop)
}

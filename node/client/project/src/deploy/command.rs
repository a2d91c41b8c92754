//! `whisp deploy` and `whisp undeploy`.

use std::{collections::BTreeSet, path::PathBuf};

use serde_json::json;
use whisp_client::{Connection, dependents::Findings, output};

use super::{
    Operation, Options, Plan, Report, Safety, advice,
    apply::Execution,
    dependents, endpoints,
    interruption::Interruption,
    lock::DeploymentLock,
    namespace_problems,
    removal::{self, Selection},
    report::ChangeLine,
    step::Step,
};
use crate::{
    Error, Problem, Project, ProjectFiles,
    app::{
        certificates,
        hosts::Hosts,
        ingress::{self, AccessNote},
        rollout, stopped_workers,
    },
    bundle::processes,
    host::Host,
    manifest::{Purpose, Reading},
    problem::{Location, one_line},
    project::Entity,
    stage::StageChoice,
};

/// The arguments of `whisp undeploy`, which `whisp deploy` has too.
#[derive(clap::Args)]
// `-d` is wskdeploy's flag for the deployment file.
#[command(mut_arg("debug", |argument| argument.short(None)))]
pub struct UndeployArguments {
    /// Directory of the project, or its manifest
    #[arg(value_name = "DIR", conflicts_with_all = ["project", "manifest"])]
    path: Option<PathBuf>,
    #[command(flatten)]
    files: ProjectFiles,
    /// Validate the project and show the changes without making them
    #[arg(long, alias = "preview")]
    dry_run: bool,
    /// Go ahead even if work or data would be lost
    #[arg(long)]
    force: bool,
    /// Do not ask before deleting an app
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    connection: Connection,
}

/// The arguments of `whisp deploy`.
#[derive(clap::Args)]
#[command(mut_arg("force", |argument| argument.help(
    "Go ahead even if work, data or manual changes would be lost; also write every entity and feed, even if it looks unchanged"
)))]
pub struct DeployArguments {
    /// Also delete what the project deployed earlier and no longer declares; needs `project.name`
    #[arg(long, alias = "managed")]
    prune: bool,
    /// Install and build every app and action again, even if nothing has changed
    #[arg(long)]
    no_cache: bool,
    /// Store functions without first checking that they load
    #[arg(long)]
    no_check: bool,
    /// Refuse a runtime such as python:3 that the host lacks, instead of using its language's default
    #[arg(long)]
    strict: bool,
    #[command(flatten)]
    common: UndeployArguments,
}

pub(crate) fn deploy(
    DeployArguments { prune, no_cache, no_check, strict, common }: DeployArguments,
) -> Result<(), Error> {
    let files = common.files.at(common.path.as_deref()).or_enclosing();
    let Reading { project, mut problems, .. } = files.read(Purpose::Deploy, &mut Vec::new())?;
    let name = project.declared_name.as_deref();
    if prune && name.is_none() {
        let message = "only a named project owns entities; move `packages` under `project`, and give that a `name`";
        problems.push(Location::whole("--prune").problem(message));
    }
    // An invalid manifest has gaps, which would look like entities to prune.
    let removal = name.filter(|_| prune && problems.is_empty()).map(Selection::Abandoned);
    let safety = Safety::of_command(no_check);
    let is_applied = !common.dry_run && problems.is_empty();
    let options =
        Options { removal, force: common.force, no_cache, strict, is_applied, safety, unchanged: &BTreeSet::new() };
    let apps: Vec<&Entity> = project.entities.iter().filter(|entity| is_applied && entity.app().is_some()).collect();
    let has_rollouts = !apps.is_empty();
    let (host, plan) = common.prepare(&project, problems, |host| {
        for app in &apps {
            rollout::wait_for_earlier(host, &app.name)?;
        }
        let mut plan = Plan::deployment(host, &project, &options)?;
        plan.warnings.extend(advice::warnings(host, &project, &plan)?);
        if is_applied && !whisp_client::platform::is_wsk() {
            let id = super::stamp::add(&project, &mut plan.steps);
            plan.recorder = Some(super::record::Recorder::new(host, &project, id));
        }
        Ok(plan)
    })?;
    common.approve(&plan)?;
    let interruption = Interruption::default();
    // The host completes or undoes a rollout without this command.
    let is_one_rollout = has_rollouts && matches!(plan.steps.as_slice(), [only] if only.is_app);
    if is_applied && safety != Safety::None && !is_one_rollout {
        interruption.listen()?;
    } else if has_rollouts {
        rollout::explain_interruption(if let [only] = apps.as_slice() { &only.name } else { "NAME" });
    }
    let summary = Summary::of(&plan);
    let mut report = common.execute(&host, &project, plan, &interruption)?;
    interruption.end();
    if !common.dry_run {
        report.urls.splice(0..0, endpoints(&host, &project)?);
    }
    for app in apps.iter().filter(|app| report.changes.iter().any(|change| change.name == app.name)) {
        stopped_workers::note(&host, &app.name, &processes::of(&app.annotations));
    }
    let changed = || report.changes.iter().filter(|change| change.operation == Operation::Create);
    let mut new_apps =
        project.entities.iter().filter(|it| it.app().is_some() && changed().any(|new| new.name == it.name));
    let note = match new_apps.next().filter(|_| !common.dry_run) {
        Some(app) => Hosts::read(&host)?.local_note(&app.name),
        None => None,
    };
    let names: Vec<&str> = apps.iter().map(|app| app.name.as_str()).collect();
    report.warnings.extend(certificates::wait(&host, &names).into_iter().inspect(|warning| output::warning(warning)));
    let access = if common.dry_run { Vec::new() } else { ingress::read_all(&host, &project)? };
    common.print(&host, &project, report, &summary, &access)?;
    note.into_iter().for_each(output::stderr_line);
    Ok(())
}

pub(crate) fn undeploy(arguments: UndeployArguments) -> Result<(), Error> {
    let files = arguments.files.at(arguments.path.as_deref());
    let Reading { mut project, problems, .. } = files.read(Purpose::Undeploy, &mut Vec::new())?;
    project.warnings.clear();
    let plan = |host: &Host| {
        let mut plan = removal::plan(host, &project, Selection::Declared)?;
        super::schedules::add_removals(host, &project, &mut plan)?;
        plan.findings = dependents::find(host, &project, &plan.steps)?;
        Ok(plan)
    };
    let (host, plan) = arguments.prepare(&project, problems, plan)?;
    arguments.approve(&plan)?;
    let summary = Summary::of(&plan);
    let report = arguments.execute(&host, &project, plan, &Interruption::default())?;
    arguments.print(&host, &project, report, &summary, &[])
}

/// What the output without `--json` lists and counts.
struct Summary {
    changes: Vec<ChangeLine>,
    unchanged: usize,
    findings: Findings,
}

impl Summary {
    fn of(plan: &Plan) -> Self {
        let changes = plan.steps.iter().flat_map(Step::lines).collect();
        Self { changes, unchanged: plan.unchanged_with_feeds, findings: plan.findings.clone() }
    }
}

impl UndeployArguments {
    /// Plans even if the manifest has `problems`, so that those which need the host are reported with them.
    fn prepare(
        &self,
        project: &Project,
        mut problems: Vec<Problem>,
        plan: impl FnOnce(&Host) -> Result<Plan, Error>,
    ) -> Result<(Host, Plan), Error> {
        let connection = project.stage.select(&self.connection)?;
        if let Some(file) = project.deployment_file.as_ref().filter(|_| !self.connection.json) {
            output::stderr_line(&one_line(&format!("using the deployment file {file}")));
        }
        project.warnings.iter().for_each(output::warning);
        let planned = Host::open(&connection).map_err(Error::from).and_then(|host| {
            let mismatches = namespace_problems(&host, project);
            // What the wrong namespace lacks would only mislead.
            if !mismatches.is_empty() && matches!(project.stage, StageChoice::Chosen(_)) {
                return Err(Error::invalid(mismatches));
            }
            problems.extend(mismatches);
            let is_applied = !self.dry_run && problems.is_empty();
            let lock = if is_applied { DeploymentLock::acquire(&host, project)? } else { DeploymentLock::default() };
            plan(&host).map(|plan| (host, Plan { lock, ..plan }))
        });
        match planned {
            Err(Error::Invalid(more)) => Err(Error::invalid([problems, more].concat())),
            _ if !problems.is_empty() => Err(Error::invalid(problems)),
            planned => planned,
        }
    }

    /// Shows the plan's warnings. Unless this is a dry run, it then refuses a loss, and asks before the deletion of apps.
    fn approve(&self, plan: &Plan) -> Result<(), Error> {
        plan.warnings.iter().for_each(output::warning);
        if self.dry_run {
            return Ok(());
        }
        plan.findings.enforce(self.force)?;
        let deleted = plan.steps.iter().filter(|step| step.is_app && step.change.operation == Operation::Delete);
        let apps: Vec<&str> = deleted.map(|step| step.change.name.as_str()).collect();
        if apps.is_empty() || self.yes || self.force {
            return Ok(());
        }
        Ok(dependents::confirm_deletion(&apps)?)
    }

    fn execute(
        &self,
        host: &Host,
        project: &Project,
        plan: Plan,
        interruption: &Interruption,
    ) -> Result<Report, Error> {
        let shown = plan.warnings.len();
        if self.dry_run {
            return Ok(plan.describe());
        }
        let mut print = |step: &Step| {
            // A closed pipe must not leave the deployment half done. The summary reports other failures to write.
            if !self.connection.json {
                let _ = step.lines().iter().try_for_each(|line| output::line(&line.to_string()));
            }
        };
        let report = Execution::new(host, plan, interruption, &mut print).run(project)?;
        report.warnings.iter().skip(shown).for_each(output::warning);
        Ok(report)
    }

    fn print(
        &self,
        host: &Host,
        project: &Project,
        mut report: Report,
        summary: &Summary,
        access: &[AccessNote],
    ) -> Result<(), Error> {
        if self.connection.json {
            report.warnings.splice(0..0, project.warnings.iter().map(Problem::to_string));
            let mut document = json!(report);
            (document["namespace"], document["dryRun"]) = (json!(host.namespace), json!(self.dry_run));
            document["deploymentFile"] = json!(project.deployment_file);
            document["dependents"] = json!(summary.findings.all());
            if !access.is_empty() {
                document["access"] = access.iter().map(|note| (note.app.as_str(), note.access.as_str())).collect();
            }
            return Ok(output::json(&document)?);
        }
        if self.dry_run {
            for change in &summary.changes {
                output::line(&format!("would {} {}", change.operation.verb(), change.subject))?;
            }
            summary.findings.show(self.force)?;
        }
        let mut counts = Vec::new();
        for operation in [Operation::Create, Operation::Update, Operation::Delete] {
            match summary.changes.iter().filter(|change| change.operation == operation).count() {
                0 => {}
                count if self.dry_run => counts.push(format!("{count} to {}", operation.verb())),
                count => counts.push(format!("{count} {}d", operation.verb())),
            }
        }
        if counts.is_empty() {
            counts.push("nothing to do".to_owned());
        }
        counts.extend((summary.unchanged > 0).then(|| format!("{} unchanged", summary.unchanged)));
        let (namespace, mode) = (&host.namespace, if self.dry_run { " (dry run)" } else { "" });
        let summary = format!("{} in namespace {namespace} on {}{mode}", counts.join(", "), host.client.host());
        output::ok(one_line(&summary))?;
        let width = report.urls.iter().map(|endpoint| endpoint.name.len()).max().unwrap_or(0).min(40);
        for endpoint in &report.urls {
            output::line(&one_line(&format!("  {:width$}  {}", endpoint.name, endpoint.url)))?;
        }
        access.iter().for_each(|note| output::stderr_line(&note.text));
        Ok(())
    }
}

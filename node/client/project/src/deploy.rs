//! Brings a namespace in line with a project: checks everything, plans the writes, and only then makes them.
//!
//! | Module | Job |
//! | --- | --- |
//! | `command` | `whisp deploy` and `whisp undeploy` |
//! | `check`, `runtimes` | Validate limits, references and runtimes against the host |
//! | `plan`, `compare`, `triggers`, `apis`, `apps`, `schedules` | Compare each entity with the stored one and produce steps |
//! | `app_variables` | Keeps the variables that an app has besides those of the manifest |
//! | `manual_changes`, `fingerprints` | Tell an edit of the manifest from a change on the host |
//! | `dependents` | Finds the work and data that a plan would destroy |
//! | `renamed_rules` | Finds the rules that would keep running beside their successors |
//! | `lock` | Makes the deployments of one project take turns |
//! | `variable_files` | Stops at code that would lack the variables of a local file such as `.env` |
//! | `host_names` | Chooses and checks the host names of apps |
//! | `purged` | Stops at an entity that calls a purged namespace |
//! | `suggestion` | Suggests a name for a reference that leads nowhere |
//! | `advice` | Warns of what a valid plan probably does not intend |
//! | `closing` | Orders the steps around the APIs that close their actions' own URLs |
//! | `builds` | Plans plain actions with their builds |
//! | `images` | Builds and uploads images |
//! | `removal` | Plans deletions |
//! | `apply` | Executes a plan, after `load_checks` has initialized its functions |
//! | `restore`, `interruption` | Undo a deployment that has failed or was interrupted |
//! | `stamp`, `record`, `rollback` | Note what a deployment replaces, and `whisp rollback` |
//! | `step`, `report` | The requests of a change, and how changes are shown |

mod advice;
mod apis;
mod app_variables;
mod apply;
mod apps;
mod builds;
mod check;
mod closing;
pub(crate) mod command;
mod compare;
mod completeness;
pub(crate) mod dependents;
mod fingerprints;
mod hidden;
mod host_names;
mod images;
mod ingress;
mod interruption;
mod load_checks;
mod lock;
mod manual_changes;
mod plan;
mod purged;
mod record;
mod removal;
mod renamed_rules;
mod report;
mod restore;
pub(crate) mod rollback;
mod runtimes;
mod schedules;
mod stamp;
mod step;
mod suggestion;
mod triggers;
mod variable_files;

use std::collections::{BTreeMap, BTreeSet};

use whisp_client::{Client, commands::api::closed_actions, dependents::Findings, platform};

pub(crate) use self::apply::Safety;
pub use self::report::{Change, Endpoint, Operation, Report};
use self::{
    apply::Execution, interruption::Interruption, lock::DeploymentLock, plan::Planner, removal::Selection,
    report::ChangeLine, step::Step,
};
use crate::{
    Error, Problem, Project,
    app::hosts::Hosts,
    host::Host,
    project::{Entity, Id, Spec},
    swagger,
};

/// Deploys a project repeatedly, for a caller that is the only one to change the project's entities.
pub struct Deployer {
    client: Client,
    safety: Safety,
    /// Whether a deployment goes ahead although work or data would be lost.
    pub(crate) accepts_losses: bool,
    /// What earlier calls deployed. The value is the entity's serialization, or `None` after a failed call.
    deployed: BTreeMap<Id, Option<Vec<u8>>>,
}

impl Deployer {
    pub fn new(client: Client) -> Self {
        Self::with_safety(client, Safety::None)
    }

    pub(crate) fn with_safety(client: Client, safety: Safety) -> Self {
        Self { client, safety, accepts_losses: false, deployed: BTreeMap::new() }
    }

    /// Writes what differs from the host, and deletes what earlier calls deployed and `project` no longer has. Entities
    /// that are as in the previous call are not even read. `namespace` keys are ignored.
    ///
    /// # Errors
    /// [`Error::Invalid`] before any change. After another error, the changes passed to `on_change` have been made.
    pub fn deploy(&mut self, project: &Project, on_change: &mut dyn FnMut(&Change)) -> Result<Report, Error> {
        let host = Host::connect(self.client.clone())?;
        self.deploy_to(&host, project, &mut |change, _| on_change(change))
    }

    /// Keeps the next deployment from deleting what `project` no longer has, except for `deletable`. Returns what is kept.
    pub(crate) fn keep_dropped(&mut self, project: &Project, deletable: &BTreeSet<Id>) -> Vec<Id> {
        let declared: BTreeSet<Id> = project.entities.iter().map(|entity| entity.id()).collect();
        let kept = self.deployed.extract_if(.., |id, _| !declared.contains(id) && !deletable.contains(id));
        kept.map(|(id, _)| id).collect()
    }

    /// Like [`Self::deploy`], for a caller that has connected. `on_change` also gets the lines to print.
    pub(crate) fn deploy_to(
        &mut self,
        host: &Host,
        project: &Project,
        on_change: &mut dyn FnMut(&Change, Vec<ChangeLine>),
    ) -> Result<Report, Error> {
        // The files that an image is made from are not part of its entity.
        let serialized = |entity: &Entity| serde_json::to_vec(entity).ok().filter(|_| entity.own_image().is_none());
        let current: BTreeMap<Id, Option<Vec<u8>>> =
            project.entities.iter().map(|entity| (entity.id(), serialized(entity))).collect();
        let is_unchanged = |id: &&Id| current[*id].is_some() && self.deployed.get(*id) == current.get(*id);
        let unchanged: BTreeSet<Id> = current.keys().filter(is_unchanged).cloned().collect();
        let dropped: BTreeSet<Id> = self.deployed.keys().filter(|id| !current.contains_key(*id)).cloned().collect();
        let removal = (!dropped.is_empty()).then_some(Selection::Listed(&dropped));

        let lock = DeploymentLock::acquire(host, project)?;
        let mut plan = Plan::deployment(
            host,
            project,
            &Options {
                removal,
                force: false,
                no_cache: false,
                strict: false,
                is_applied: true,
                safety: self.safety,
                unchanged: &unchanged,
            },
        )?;
        plan.lock = lock;
        plan.findings.enforce(self.accepts_losses)?;
        self.deployed.extend(current.keys().filter(|id| !unchanged.contains(*id)).map(|id| (id.clone(), None)));
        let mut on_step = |step: &Step| on_change(&step.change, step.lines());
        let mut report = Execution::new(host, plan, &Interruption::default(), &mut on_step).run(project)?;
        self.deployed = current;
        report.urls.splice(0..0, endpoints(host, project)?);
        Ok(report)
    }
}

struct Options<'a> {
    /// What to delete after the writes.
    removal: Option<Selection<'a>>,
    /// Write entities even if they look unchanged.
    force: bool,
    /// Install and build again.
    no_cache: bool,
    /// Refuse an old runtime instead of replacing it.
    strict: bool,
    /// False if the plan is only shown or validated.
    is_applied: bool,
    safety: Safety,
    /// Entities that are known to be as the project declares them.
    unchanged: &'a BTreeSet<Id>,
}

#[derive(Default)]
struct Plan {
    safety: Safety,
    steps: Vec<Step>,
    unchanged: usize,
    /// Like `unchanged`, but a trigger and its feed count separately, as they do when they change.
    unchanged_with_feeds: usize,
    /// Set if `whisp rollback` is to know of the deployment.
    recorder: Option<record::Recorder>,
    warnings: Vec<String>,
    /// What depends on the entities that the steps change.
    findings: Findings,
    /// Taken before the host is read for a plan that is applied.
    lock: DeploymentLock,
}

impl Plan {
    /// # Errors
    /// [`Error::Invalid`] with everything that the host would refuse, as far as its API tells.
    fn deployment(host: &Host, project: &Project, options: &Options<'_>) -> Result<Self, Error> {
        let removal = options.removal.map(|selection| removal::plan(host, project, selection)).transpose()?;
        let mut removal = removal.unwrap_or_default();
        schedules::add_removals(host, project, &mut removal)?;
        let mut planner = Planner::new(host, project, options.force);
        planner.is_applied = options.is_applied;
        planner.no_cache = options.no_cache;
        planner.keeps_history = options.safety == Safety::Checked;
        planner.finds_manual_changes = finds_manual_changes(host)?;
        planner.check(&removal.steps.iter().map(Step::id).collect(), options.strict)?;
        let mut plan = Self { safety: options.safety, ..Self::default() };
        for entity in &project.entities {
            let steps = if options.unchanged.contains(&entity.id()) { Vec::new() } else { planner.steps(entity)? };
            plan.unchanged += usize::from(steps.is_empty());
            let parts: usize = if matches!(entity.spec, Spec::Trigger(Some(_))) { 2 } else { 1 };
            plan.unchanged_with_feeds += parts.saturating_sub(steps.len());
            plan.steps.extend(steps.into_iter().map(|step| Step { is_app: entity.app().is_some(), ..step }));
        }
        let problems: Vec<Problem> = planner.problems;
        if !problems.is_empty() {
            return Err(Error::invalid(problems));
        }
        removal.warnings.extend(plan.steps.iter().flat_map(|step| step.warnings.clone()));
        plan.warnings.append(&mut planner.warnings);
        plan.steps.sort_by_key(|step| step.change.entity);
        closing::write_apis_first(
            &mut plan.steps,
            &planner.previews,
            &planner.apis.unwrap_or_default(),
            &host.namespace,
        );
        plan.steps.append(&mut removal.steps);
        plan.warnings.append(&mut removal.warnings);
        plan.findings = dependents::find(host, project, &plan.steps)?;
        Ok(plan)
    }

    /// Its URLs are those of the webhooks that have been written.
    fn describe(self) -> Report {
        let webhook = |step: &Step| Some(Endpoint { name: step.change.name.clone(), url: step.webhook_url.clone()? });
        let urls = self.steps.iter().filter_map(webhook).collect();
        let changes = self.steps.into_iter().map(|step| step.change).collect();
        Report { changes, unchanged: self.unchanged, urls, warnings: self.warnings }
    }
}

/// Fingerprints would let a viewer guess the values of inputs, so they need a host that hides them.
fn finds_manual_changes(host: &Host) -> Result<bool, whisp_client::Error> {
    if platform::is_wsk() || !host.shows_own_parameters {
        return Ok(false);
    }
    Ok(host.client.build_support()?.hides_fingerprints)
}

/// A problem for each `namespace` key that names another namespace than the host's.
pub(crate) fn namespace_problems(host: &Host, project: &Project) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (namespace, at) in project.namespaces.iter().filter(|(namespace, _)| *namespace != host.namespace) {
        let cause = format!("this is for the namespace `{namespace}`, but the key is for `{}`", host.namespace);
        problems.push(at.problem(format!("{cause}; use the key or context of that namespace, or correct this line")));
    }
    problems
}

/// The URLs of the project's web actions, apps and routes, except those that a policy closes.
fn endpoints(host: &Host, project: &Project) -> Result<Vec<Endpoint>, Error> {
    let has_web_actions = project.actions().any(|action| action.web);
    let closed = if has_web_actions { closed_actions(&host.client)? } else { Vec::new() };
    let is_closed = |name: &str| closed.iter().any(|it| it.action == host.own(name).to_string());
    let web_actions = project.actions().filter(|action| action.web && !is_closed(action.name));
    let mut endpoints: Vec<Endpoint> =
        web_actions.map(|action| Endpoint { name: action.name.to_owned(), url: host.web_url(action.name) }).collect();
    let mut apps = project.entities.iter().filter(|entity| entity.app().is_some()).peekable();
    if apps.peek().is_some() {
        let hosts = Hosts::read(host)?;
        for name in apps.map(|app| &app.name) {
            endpoints.extend(hosts.open_urls(name).map(|url| Endpoint { name: name.clone(), url: url.to_owned() }));
        }
    }
    let gateway_entities =
        project.entities.iter().filter(|entity| matches!(entity.spec, Spec::Route(_) | Spec::Api(_)));
    let declared: BTreeSet<&str> = gateway_entities.map(|entity| entity.name.as_str()).collect();
    if declared.is_empty() {
        return Ok(endpoints);
    }
    for (base_path, api) in host.apis()? {
        for operation in swagger::operations(&api.document) {
            if declared.contains(base_path.as_str()) || declared.contains(operation.name.as_str()) {
                let url = format!("{}{}", api.url.trim_end_matches('/'), operation.path);
                endpoints.push(Endpoint { name: operation.name, url });
            }
        }
    }
    Ok(endpoints)
}

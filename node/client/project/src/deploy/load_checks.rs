//! Has the host build and initialize the functions that a plan changes, before anything is replaced.

use std::{
    collections::{BTreeMap, BTreeSet},
    thread,
};

use protocol::EntityName;
use protocol::annotations::{EXEC, PROVIDE_API_KEY};
use serde::Serialize;
use serde_json::Value;
use whisp_client::{
    Route,
    build::{
        BuildRequest,
        check::{self, FunctionUpdate, Preparation},
    },
    output,
};
use whisp_plan::BuildNeed;
use whisp_public_api::bodies::apps::{AppTrialRequest, AppTrials, CheckedApp, TrialOutcome, TrialPackage};
use whisp_public_api::bodies::builds::{LoadFailure, LoadOutcome};

use super::{
    Operation, compare,
    plan::parameters,
    step::{Request, Step},
};
use crate::{
    EntityKind, Error, Project,
    app::is_app,
    host::Host,
    project::{Entity, Spec, split_package},
};

/// More would take containers from the functions that serve.
const CONCURRENT_CHECKS: usize = 2;
/// Fewer functions are checked one at a time.
const MIN_FOR_CONCURRENCY: usize = 8;

pub(super) struct LoadChecks<'a> {
    host: &'a Host,
    project: &'a Project,
    /// The parameters of the packages that the deployment writes, as their requests have them.
    packages: BTreeMap<String, Value>,
    /// The functions whose check has ended without a failure.
    passed: BTreeSet<String>,
    pub warnings: Vec<String>,
}

/// A function or app that would not work after the deployment.
pub(super) struct Failure {
    pub name: String,
    pub lines: Vec<String>,
    /// Whether its initialization may have called something that the deployment has yet to create.
    pub may_need_new_entities: bool,
}

/// A function as the deployment would leave it.
struct Function<'a> {
    name: String,
    is_new: bool,
    /// `None` if only its package changes.
    body: Option<&'a Value>,
    build: BuildRequest,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CheckBody<'a> {
    #[serde(flatten)]
    action: Option<&'a Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    package_parameters: Option<&'a Value>,
}

impl<'a> Function<'a> {
    fn stored(name: &str) -> Self {
        Self { name: name.to_owned(), is_new: false, body: None, build: BuildRequest::new(BuildNeed::Nothing) }
    }

    fn written_by(step: &'a Step) -> Option<Self> {
        let (body, build) =
            match step.requests.first().filter(|_| step.change.entity == EntityKind::Action && !step.is_app)? {
                Request::Build(_, body, build) => (body, build.clone()),
                Request::Put(_, body) => (body, BuildRequest::new(BuildNeed::Nothing)),
                _ => return None,
            };
        // An action may be an app by its annotation alone.
        let is_app = body["annotations"].as_array()?.iter().any(|it| it["key"] == protocol::app::ANNOTATION);
        let is_new = step.change.operation == Operation::Create;
        (!is_app).then(|| Self { name: step.change.name.clone(), is_new, body: Some(body), build })
    }
}

impl<'a> LoadChecks<'a> {
    /// `None` if `steps` need no check, or the host has none.
    pub fn of(host: &'a Host, project: &'a Project, steps: &[Step]) -> Result<Option<Self>, Error> {
        let is_needed = steps.iter().any(|step| Function::written_by(step).is_some() || changes_package_inputs(step));
        let is_possible = is_needed && has_checks(host)?;
        let parameters_of = |step: &Step| match step.requests.first() {
            Some(Request::Put(_, body)) => Some((step.change.name.clone(), body["parameters"].clone())),
            _ => None,
        };
        let packages = steps.iter().filter(|step| step.change.entity == EntityKind::Package).filter_map(parameters_of);
        let packages = packages.collect();
        Ok(is_possible.then(|| Self { host, project, packages, passed: BTreeSet::new(), warnings: Vec::new() }))
    }

    /// Checks what has not passed yet, and gives each step the outcome of its build.
    ///
    /// # Errors
    /// If a build fails, or the host refuses a function.
    pub fn run(&mut self, steps: &mut [Step]) -> Result<Vec<Failure>, whisp_client::Error> {
        let mut functions: Vec<Function<'_>> = steps.iter().filter_map(Function::written_by).collect();
        let mut failures = Vec::new();
        for package in steps.iter().filter(|step| changes_package_inputs(step)) {
            let (apps, others) = self.unwritten_actions(&package.change.name, steps)?;
            if !apps.is_empty() {
                failures.extend(self.try_apps(&package.change.name, steps)?);
            }
            if package.changes_variables {
                functions.extend(others.iter().map(|name| Function::stored(name)));
            }
        }
        self.pass_concurrently(&functions);
        functions.retain(|function| !self.passed.contains(&function.name));

        let mut preparations = Vec::new();
        for function in functions {
            let name = function.name.clone();
            let verb = if function.is_new { "create" } else { "update" };
            let checked =
                self.check(&function).map_err(|error| error.context(format_args!("unable to {verb} action {name}")));
            match checked? {
                Ok(preparation) => preparations.push((name, preparation)),
                Err(failure) => {
                    let may_need_new_entities =
                        !check::is_in_source(&failure) && self.can_call_new_entities(&name, steps);
                    failures.push(Failure { name, lines: check::failure_lines(&failure), may_need_new_entities });
                }
            }
        }
        for (name, preparation) in preparations {
            if let Some(step) = steps.iter_mut().find(|step| step.is_for_action(&name)) {
                step.preparation = Some(preparation);
            }
            self.passed.insert(name);
        }
        Ok(failures)
    }

    /// Saves time on the functions without a build. Any outcome but success is left to [`Self::check`], because it may
    /// be due to the competition.
    fn pass_concurrently(&mut self, functions: &[Function<'_>]) {
        let plain: Vec<&Function<'_>> =
            functions.iter().filter(|it| !it.build.builds() && !self.passed.contains(&it.name)).collect();
        if plain.len() < MIN_FOR_CONCURRENCY {
            return;
        }
        let loads = |function: &Function<'_>| {
            let sent = self.send(function, self.package_inputs(&function.name), false);
            matches!(sent, Ok((outcome @ LoadOutcome::Loaded { .. }, _)) if check::warnings(&outcome).is_empty())
        };
        let pass = |share: &[&Function<'_>]| -> Vec<String> {
            share.iter().take_while(|function| loads(function)).map(|function| function.name.clone()).collect()
        };
        let passed: Vec<String> = thread::scope(|scope| {
            let shares = plain.chunks(plain.len().div_ceil(CONCURRENT_CHECKS));
            let threads: Vec<_> = shares.map(|share| scope.spawn(move || pass(share))).collect();
            threads.into_iter().flat_map(|thread| thread.join().unwrap_or_default()).collect()
        });
        self.passed.extend(passed);
    }

    /// The inner error stops the deployment.
    fn check(&mut self, function: &Function<'_>) -> Result<Result<Preparation, LoadFailure>, whisp_client::Error> {
        let name = &function.name;
        let (outcome, preparation) = match self.send(function, self.package_inputs(name), true) {
            // The deployment does not write it, so it may well have a kind or a secret that is gone.
            Err(error) if function.body.is_none() && error.status().is_some() => {
                (LoadOutcome::Skipped { reason: error.to_string() }, Preparation::None)
            }
            sent => sent?,
        };
        if let Some(cause) = outcome.skip_reason().filter(|_| matches!(outcome, LoadOutcome::Busy)) {
            return Err(too_busy(name, cause));
        }
        if let Some(reason) = outcome.skip_reason() {
            self.warnings.push(format!("{name} is not checked. {reason}"));
        }
        self.warnings.extend(check::warnings(&outcome).iter().map(|warning| format!("{name}: {warning}")));
        let LoadOutcome::Failed(failure) = outcome else { return Ok(Ok(preparation)) };
        let Some(excuse) = self.excuse(function, &failure) else { return Ok(Err(failure)) };
        self.warnings.push(format!("{name} cannot load, {excuse}. {}", check::failure_summary(&failure)));
        Ok(Ok(preparation))
    }

    /// Why the deployment breaks nothing despite the `failure`. The function's callers may supply its variables, or a
    /// service that it connects to may be down.
    fn excuse(&self, function: &Function<'_>, failure: &LoadFailure) -> Option<String> {
        if function.body.is_some() && check::is_in_source(failure) {
            return None;
        }
        if !function.is_new {
            let (stored, _) = self.send(&Function::stored(&function.name), None, true).ok()?;
            return matches!(stored, LoadOutcome::Failed(_))
                .then(|| "but neither can the version that is in service".to_owned());
        }
        let package = split_package(&function.name).0;
        let binds_package =
            |entity: &&Entity| matches!(&entity.spec, Spec::Binding(provider) if provider.name == package);
        let working = self.project.entities.iter().filter(binds_package).find(|binding| {
            let declared = self.declared(EntityKind::Package, package);
            let mut inputs = declared.map(|package| package.parameters.clone()).unwrap_or_default();
            inputs.extend(binding.parameters.clone());
            matches!(self.send(function, Some(&parameters(&inputs)), true), Ok((LoadOutcome::Loaded { .. }, _)))
        });
        working.map(|binding| format!("except through the binding {}", binding.name))
    }

    /// Without `package_inputs`, the stored ones apply.
    fn send(
        &self,
        function: &Function<'_>,
        package_inputs: Option<&Value>,
        waits: bool,
    ) -> Result<(LoadOutcome, Preparation), whisp_client::Error> {
        let body = &CheckBody { action: function.body, package_parameters: package_inputs };
        let code = function.body.and_then(|body| body["exec"]["code"].as_str());
        let name = &self.host.own(&function.name);
        FunctionUpdate { client: &self.host.client, name, body, code, build: &function.build, waits }.check()
    }

    /// The stored apps and functions of `package` that no step replaces or deletes.
    fn unwritten_actions(
        &self,
        package: &str,
        steps: &[Step],
    ) -> Result<(Vec<String>, Vec<String>), whisp_client::Error> {
        let mut actions = self.host.list("actions")?;
        actions.retain(|name, stored| {
            split_package(name).0 == package
                && stored.annotation_map().get(EXEC).is_none_or(|kind| kind != "sequence")
                && !steps.iter().any(|step| step.is_for_action(name) && step.replaces_entity())
        });
        Ok(actions.keys().cloned().partition(|name| is_app(&actions[name])))
    }

    /// Starts the apps of `package` with its new inputs, except those whose rollouts will.
    fn try_apps(&mut self, package: &str, steps: &[Step]) -> Result<Vec<Failure>, whisp_client::Error> {
        let replaced = steps.iter().filter(|step| step.is_app && step.replaces_entity());
        let except = replaced.map(|step| step.change.name.clone()).collect();
        let inputs = self.packages.get(package);
        let invalid =
            |cause: String| whisp_client::Error::Failed(format!("cannot check the apps of {package}: {cause}"));
        let name = EntityName::new(package).map_err(|error| invalid(error.to_string()))?;
        let parameters = serde_json::value::to_raw_value(&inputs).map_err(|error| invalid(error.to_string()))?;
        let body =
            AppTrialRequest { package: Some(TrialPackage { name, parameters }), except, ..AppTrialRequest::default() };
        let trials: AppTrials = match self.host.client.post(&Route::new(["namespaces", "_", "app-trials"]), &body) {
            Err(error) if error.status().is_some() => {
                self.warnings.push(format!("the apps of {package} are not checked with its new inputs. {error}"));
                return Ok(Vec::new());
            }
            reply => reply?.json()?,
        };
        let mut failures = Vec::new();
        for CheckedApp { name, outcome, cause, output: lines } in trials.apps {
            if outcome == TrialOutcome::Failed {
                let lines = cause.iter().chain(&lines).map(|line| format!("  {}", output::clean(line))).collect();
                failures.push(Failure { name, lines, may_need_new_entities: false });
            } else if outcome == TrialOutcome::Busy {
                return Err(too_busy(&name, &cause.unwrap_or_default()));
            } else if outcome != TrialOutcome::Passed {
                self.warnings.push(format!("{name} is not checked. {}", cause.unwrap_or_default()));
            }
        }
        Ok(failures)
    }

    /// Any function can reach apps and web actions. Other actions need the API key.
    fn can_call_new_entities(&self, function: &str, steps: &[Step]) -> bool {
        let declared = |name: &str| self.declared(EntityKind::Action, name);
        let has_key =
            declared(function).is_some_and(|it| it.annotations.get(PROVIDE_API_KEY) == Some(&Value::Bool(true)));
        let mut new =
            steps.iter().filter(|step| step.change.operation == Operation::Create && !step.is_for_action(function));
        new.any(|step| declared(&step.change.name).is_some_and(|action| has_key || step.is_app || action.is_web()))
    }

    fn package_inputs(&self, function: &str) -> Option<&Value> {
        self.packages.get(split_package(function).0)
    }

    fn declared(&self, kind: EntityKind, name: &str) -> Option<&'a Entity> {
        self.project.entities.iter().find(|entity| entity.kind() == kind && entity.name == name)
    }
}

fn has_checks(host: &Host) -> Result<bool, whisp_client::Error> {
    match host.client.build_support() {
        // A proxy in front of OpenWhisk may forbid the routes that it does not know.
        Err(error) if error.status() == Some(403) => Ok(false),
        support => Ok(support?.checks),
    }
}

/// `cause` is a sentence.
fn too_busy(name: &str, cause: &str) -> whisp_client::Error {
    whisp_client::Error::Failed(format!(
        "{name} cannot be checked now. {cause} Deploy again, or skip the check with --no-check"
    ))
}

fn changes_package_inputs(step: &Step) -> bool {
    step.change.entity == EntityKind::Package && step.change.details.iter().any(|detail| compare::is_input(detail))
}

/// `consequence` says what has become of the deployment.
pub(super) fn refusal(failures: &[Failure], consequence: &str) -> Error {
    let names: Vec<&str> = failures.iter().map(|failure| failure.name.as_str()).collect();
    let mut lines = vec![format!("{} cannot load, so {consequence}", names.join(", "))];
    for failure in failures {
        lines.extend((failures.len() > 1).then(|| format!("{}:", failure.name)));
        lines.extend_from_slice(&failure.lines);
    }
    lines.push("--no-check skips this check.".to_owned());
    Error::Failed(lines.join("\n"))
}

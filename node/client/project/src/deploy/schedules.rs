//! Plans the schedules of apps, and the removal of those of functions.
//!
//! An app's new version carries its schedules, and the host applies them when that version serves.
//! The requests that follow a rollout then only repeat this, and report a schedule that a limit has refused.

use std::collections::BTreeSet;

use protocol::app::Form;
use serde_json::json;
use whisp_client::{Error, oldest_host};
use whisp_cron::{DeclaredSchedules, ScheduleSettings};

use super::{
    Operation, Plan, dependents,
    plan::Planner,
    removal::{self, Selection},
    step::{Request, Step},
};
use crate::{
    EntityKind, Project,
    app::schedule,
    function_schedule,
    host::Host,
    marker,
    project::{App, Entity, Id},
};

/// Adds to `plan` the deletion of the trigger and rule of each function that has lost its `schedule`. They are part of
/// the function, so this needs no `--prune`.
pub(super) fn add_removals(host: &Host, project: &Project, plan: &mut Plan) -> Result<(), Error> {
    // OpenWhisk has none.
    if !host.shows_own_parameters {
        return Ok(());
    }
    let handled: BTreeSet<Id> =
        project.entities.iter().map(Entity::id).chain(plan.steps.iter().map(Step::id)).collect();
    let mut dropped = BTreeSet::new();
    for (name, trigger) in host.list("triggers")? {
        let annotations = trigger.annotation_map();
        let Some(function) = function_schedule::function_of(&name, &annotations) else { continue };
        if handled.contains(&(EntityKind::Trigger.collection(), name)) {
            continue;
        }
        let owners = marker::owner(&annotations).zip(project.declared_name.as_deref());
        match (project.actions().any(|action| action.name == function), owners) {
            (true, Some((owner, own))) if owner != own => {
                plan.warnings
                    .push(format!("the schedule of {function} is kept, because the project {owner} deployed it"));
            }
            (true, _) => {
                dropped.extend(function_schedule::ids(&function).into_iter().filter(|id| !handled.contains(id)))
            }
            (false, Some((owner, own))) if owner == own => plan.warnings.push(format!(
                "{function} left the manifest, but keeps its schedule; `whisp deploy --prune` deletes both"
            )),
            (false, _) => {}
        }
    }
    if !dropped.is_empty() {
        plan.steps.splice(..0, removal::plan(host, project, Selection::Listed(&dropped))?.steps);
    }
    Ok(())
}

/// Gives the app's schedules to the version that `step` stores, if there is one.
fn declare_in_version(app: &App, step: &mut Step) {
    for request in &mut step.requests {
        if let Request::App { release: Some(release), .. } = request
            && let Some(annotations) = release.body["annotations"].as_array_mut()
        {
            let deployment = jiff::Timestamp::now().to_string();
            let declared = DeclaredSchedules { deployment, schedules: app.schedules.clone() };
            annotations.push(json!({ "key": DeclaredSchedules::ANNOTATION, "value": declared }));
        }
    }
}

pub(super) fn stays_paused(name: &str) -> String {
    format!("the schedule {name} stays paused; `whisp schedule resume {name}` continues it")
}

impl Planner<'_> {
    /// Refuses a function's schedule on OpenWhisk, which would misread its months.
    pub(super) fn check_function_schedule(&mut self, trigger: &Entity) -> Result<(), Error> {
        let is_schedule = function_schedule::function_of(&trigger.name, &trigger.annotations).is_some();
        if is_schedule && !self.host.client.build_support()?.versioned_schedules {
            let cause = oldest_host::needed_for("a schedule");
            self.problems.push(trigger.at.problem(format!("{cause}; for this host, declare a trigger and a rule")));
        }
        Ok(())
    }

    /// Adds the changes of the app's schedules to its `step`.
    pub(super) fn with_schedules(
        &mut self,
        entity: &Entity,
        app: &App,
        mut step: Option<Step>,
    ) -> Result<Option<Step>, Error> {
        let (host, name) = (self.host, &entity.name);
        if !app.schedules.is_empty() && app.bundle.as_ref().is_some_and(|bundle| bundle.app.form == Form::Static) {
            self.problems.push(entity.at.problem("a static site has no processes; remove `schedules`".to_owned()));
        }
        if let Some(step) = &mut step {
            declare_in_version(app, step);
        }
        let mut add = |detail: String, request: Request| {
            let step = step.get_or_insert_with(|| Step::new(Operation::Update, EntityKind::Action, name, Vec::new()));
            step.change.details.push(detail);
            step.requests.push(request);
        };
        let listed = schedule::read_with_pauses(host, name)?;
        let paused =
            listed.iter().filter(|it| it.paused && app.schedules.iter().any(|own| own.name == it.schedule.name));
        self.warnings.extend(paused.map(|it| stays_paused(&format!("{name}:{}", it.schedule.name))));
        let stored: Vec<_> = listed.into_iter().map(|listed| listed.schedule).collect();
        // `whisp app schedule set` takes a schedule away from the manifest.
        let mut edited = Vec::new();
        for other in stored.iter().filter(|other| app.schedules.iter().all(|declared| declared.name != other.name)) {
            let (is_managed, other) = (other.settings.managed, &other.name);
            if is_managed || self.was_declared(name, other)? {
                edited.extend((!is_managed).then_some(other));
                add(format!("schedule {other} removed"), Request::Delete(schedule::route(host, name, other)));
            } else {
                let remove = format!("whisp app schedule remove {name} {other}");
                self.warnings.push(format!("app {name} also has the schedule {other}; `{remove}` ends it"));
            }
        }
        for declared in app.schedules.iter().filter(|declared| !stored.contains(declared)) {
            let manual = stored.iter().find(|it| it.name == declared.name && !it.settings.managed);
            let differs = |settings: &ScheduleSettings| {
                ScheduleSettings { managed: true, ..settings.clone() } != declared.settings
            };
            edited.extend(manual.filter(|it| differs(&it.settings)).map(|it| &it.name));
            let route = schedule::route(host, name, &declared.name);
            add(format!("schedule {}", declared.name), Request::Put(route, json!(declared.settings)));
        }
        if let Some(step) = &mut step {
            let text =
                |schedule| format!("a change of its schedule {schedule} since its last deployment would be undone");
            step.losses
                .extend(edited.into_iter().map(|it| dependents::manual_change(EntityKind::Action, name, text(it))));
        }
        Ok(step)
    }

    /// Whether the manifest of the stored version of `app` had this `schedule`.
    fn was_declared(&mut self, app: &str, schedule: &str) -> Result<bool, Error> {
        if !self.finds_manual_changes {
            return Ok(false);
        }
        let annotations = self.lookup("actions", &self.host.own(app))?.found().unwrap_or_default().annotation_map();
        let declared = annotations.get(DeclaredSchedules::ANNOTATION).and_then(|it| it["schedules"].as_array());
        Ok(declared.into_iter().flatten().any(|declared| declared["name"] == schedule))
    }
}

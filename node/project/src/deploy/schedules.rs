//! Plans an app's schedules. They change after its new version is in service, so a failed rollout leaves them alone.

use protocol::app::Form;
use serde_json::json;
use whisp_client::Error;

use super::{
    Operation,
    plan::Planner,
    step::{Request, Step},
};
use crate::{
    EntityKind,
    app::schedule,
    project::{App, Entity},
};

impl Planner<'_> {
    /// Adds the changes of the app's schedules to its `step`.
    pub(super) fn with_schedules(
        &mut self,
        entity: &Entity,
        app: &App,
        mut step: Option<Step>,
    ) -> Result<Option<Step>, Error> {
        let (host, name) = (self.host, &entity.name);
        if !app.schedules.is_empty() {
            if app.bundle.as_ref().is_some_and(|bundle| bundle.app.form == Form::Static) {
                self.problems.push(entity.at.problem("a static site has no processes; remove `schedules`".to_owned()));
            }
            self.problems.extend(schedule::obstacle(host)?.map(|cause| entity.at.problem(cause)));
        }
        let mut add = |detail: String, request: Request| {
            let step = step.get_or_insert_with(|| Step::new(Operation::Update, EntityKind::Action, name, Vec::new()));
            step.change.details.push(detail);
            step.requests.push(request);
        };
        let stored = schedule::read(host, name)?;
        for other in stored.iter().filter(|other| app.schedules.iter().all(|declared| declared.name != other.name)) {
            let (is_managed, other) = (other.settings.managed, &other.name);
            if is_managed {
                add(format!("schedule {other} removed"), Request::Delete(schedule::route(host, name, other)));
            } else {
                let remove = format!("whisp app schedule remove {name} {other}");
                self.warnings.push(format!("app {name} also has the schedule {other}; `{remove}` ends it"));
            }
        }
        for declared in app.schedules.iter().filter(|declared| !stored.contains(declared)) {
            let route = schedule::route(host, name, &declared.name);
            add(format!("schedule {}", declared.name), Request::Put(route, json!(declared.settings)));
        }
        Ok(step)
    }
}

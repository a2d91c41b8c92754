//! Plans an app's access and its redirect to HTTPS. A key that the manifest lacks changes nothing.

use protocol::app::ingress::{AppAccess, Ingress};
use whisp_client::Error;

use super::{
    Operation,
    plan::Planner,
    step::{Request, Step},
};
use crate::{
    EntityKind,
    app::ingress,
    project::{App, Entity},
};

impl Planner<'_> {
    /// Adds the changes of the app's settings to its `step`.
    pub(super) fn with_ingress(
        &mut self,
        entity: &Entity,
        app: &App,
        step: Option<Step>,
    ) -> Result<Option<Step>, Error> {
        let (host, name) = (self.host, &entity.name);
        let stored = match ingress::read(host, name) {
            Ok(report) => report.settings,
            // The app or its package is missing, or the name is in use, which the step reports.
            Err(error) if matches!(error.status(), Some(400 | 404 | 409)) => Ingress::OF_NEW_APP,
            Err(error) => return Err(error),
        };
        let wanted = stored.with(app.ingress);
        let refusal = app.bundle.as_ref().and_then(|bundle| bundle.check_access(wanted.access).err());
        self.problems.extend(refusal.map(|cause| entity.at.problem(cause)));
        if app.ingress.access.is_none() && stored.access != AppAccess::Public {
            let access = stored.access;
            self.warnings.push(format!("app {name} keeps its {access} access; add `access: {access}` to the manifest"));
        }
        if wanted == stored {
            return Ok(step);
        }
        let mut step = step.unwrap_or_else(|| Step::new(Operation::Update, EntityKind::Action, name, Vec::new()));
        if wanted.access != stored.access {
            step.change.details.push(format!("access {}", wanted.access));
        }
        if wanted.https_redirect != stored.https_redirect {
            step.change.details.push(format!("https-redirect {}", wanted.https_redirect));
        }
        // An app closes before it gets host names, and opens only once its new version serves.
        let closes = wanted.access > stored.access && step.change.operation == Operation::Update;
        let position = if closes { 0 } else { step.requests.len() };
        step.requests.insert(position, Request::Ingress(app.ingress));
        Ok(Some(step))
    }
}

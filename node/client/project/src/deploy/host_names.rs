//! Plans the host names of apps, and checks that they are free.

use whisp_client::Error;

use super::plan::Planner;
use crate::{
    app::hosts::{self, Availability, Hosts},
    host_name,
    project::{App, Entity},
    stage::{OtherStage, StageChoice},
};

impl Planner<'_> {
    /// The names that the app must claim.
    pub(super) fn host_names(&mut self, entity: &Entity, app: &App, exists: bool) -> Result<Vec<String>, Error> {
        let (name, hosts) = (&entity.name, Hosts::read(self.host)?);
        let has_web = app.bundle.as_ref().is_none_or(|bundle| bundle.has_web());
        let wanted = app.hosts.as_deref().filter(|_| has_web);
        let default = (has_web && !exists && wanted.is_none()).then(|| self.default_label(name)).transpose()?;
        let claims = hosts.missing(self.host, name, wanted, default)?.unwrap_or_else(|cause| {
            self.problems.push(entity.at.problem(cause));
            Vec::new()
        });
        claims.iter().try_for_each(|claim| self.check_claim(entity, claim))?;
        if let Some(claim) = claims.first().filter(|_| wanted.is_some()) {
            self.warn_of_rival_stage(name, claim)?;
        }
        if let Some(wanted) = app.hosts.as_ref().filter(|wanted| !wanted.is_empty()) {
            for claim in hosts.of(name).filter(|claim| !wanted.iter().any(|name| claim.is(name))) {
                let other = &claim.host;
                self.warnings.push(format!("app {name} is also at {other}; `whisp app host remove {other}` ends that"));
            }
        }
        Ok(claims)
    }

    fn default_label(&self, app: &str) -> Result<String, Error> {
        let plain = host_name::default_label(app);
        let StageChoice::Chosen(stage) = &self.project.stage else { return Ok(plain) };
        // Another stage may reach this cluster under another URL, or through a context that this machine lacks.
        let is_shared = !stage.others.is_empty()
            && (!stage.neighbours()?.is_empty()
                || matches!(hosts::availability(self.host, &plain)?, Availability::Refused(_)));
        Ok(if is_shared { host_name::stage_label(app, &stage.name) } else { plain })
    }

    /// Of the stages on one cluster that inherit the `hosts` of `app`, the first to be deployed takes them.
    fn warn_of_rival_stage(&mut self, app: &str, claim: &str) -> Result<(), Error> {
        let StageChoice::Chosen(stage) = &self.project.stage else { return Ok(()) };
        let rival = stage.neighbours()?.into_iter().find(|other| !other.renamed_apps.contains(app));
        if let Some(OtherStage { name, .. }) = rival.filter(|_| !stage.renamed_apps.contains(app)) {
            self.warnings.push(format!(
                "the stage `{name}` is on the same cluster and also wants the host name {claim}; \
                 set the `hosts` of the app {app} in each stage"
            ));
        }
        Ok(())
    }

    fn check_claim(&mut self, entity: &Entity, name: &str) -> Result<(), Error> {
        if let Some(other) = self.claims.insert(name.to_owned(), entity.name.clone()).filter(|it| *it != entity.name) {
            let message = format!("the app `{other}` also gets the host name `{name}`; change the `hosts` of one");
            self.problems.push(entity.at.problem(message));
        }
        match hosts::availability(self.host, name)? {
            // A deployment exits with the code of the refused claim.
            Availability::Refused(error) if self.is_applied => return Err(error),
            Availability::Refused(error) => self.problems.push(entity.at.problem(error.to_string())),
            Availability::Free => {}
        }
        Ok(())
    }
}

//! Restores an action with its canary, and takes the abandoned version out of its history.

use whisp_client::{Error, Name, build::BuildRequest};
use whisp_plan::BuildNeed;
use whisp_public_api::bodies::versions::VersionSummary;
use whisp_public_api::bodies::versions::{CanaryRequest, RollbackRequest};

use super::{Undone, entities};
use crate::{
    deploy::step::Step,
    host::{self, Host, Stored},
};

pub(super) struct ActionSnapshot {
    name: Name,
    /// An app has no code here.
    stored: Stored,
    /// The current one comes first. Empty on a host without versions.
    versions: Vec<VersionSummary>,
}

impl ActionSnapshot {
    pub fn take(host: &Host, stored: Stored) -> Result<Self, Error> {
        let name = host.own(&stored.relative_name());
        Ok(Self { versions: host.versions(&name)?, name, stored })
    }

    pub fn restore(&self, host: &Host, step: &Step) -> Result<Undone, Error> {
        let current = entities::current(host, step)?.unwrap_or_default();
        if step.written.is_none()
            && (&current.version, &current.updated) == (&self.stored.version, &self.stored.updated)
        {
            return Ok(Undone::Nothing);
        }
        let history = host.versions(&self.name)?;
        let kept = self.versions.first().filter(|before| history.iter().any(|it| it.revision == before.revision));
        let route = entities::overwriting(host, "actions", &self.stored);
        match kept {
            Some(kept) if step.is_app => self.roll_back(host, kept)?,
            None if step.is_app => {
                return Err(Error::Failed("its previous version was not kept; deploy that again".to_owned()));
            }
            // A rollback needs no build, and pushes no version out of the history.
            Some(kept) => {
                self.roll_back(host, kept)?;
                // The update that brings back the version number would push one out, unless these go first.
                self.delete_new_versions(host)?;
                host.client.put(&route, &self.body(&current))?;
            }
            None => {
                let mut body = self.body(&current);
                body["exec"] = self.stored.exec.clone();
                BuildRequest::new(BuildNeed::Nothing).put(&host.client, &route, &body, &mut Vec::new())?;
            }
        }
        self.restore_canary(host)
            .map_err(|error| error.context("its canary has ended, and the candidate gets all calls"))?;
        self.delete_new_versions(host)
            .map_err(|error| error.context("it serves as before, but its history has the abandoned version"))?;
        Ok(Undone::Restored)
    }

    fn roll_back(&self, host: &Host, to: &VersionSummary) -> Result<(), Error> {
        let body = RollbackRequest { version: Some(selector(to)), force: true };
        host.client.post(&host::route("versions", &self.name), &body).map(drop)
    }

    /// Everything but the code. The host merges annotations and limits with the `current` ones.
    fn body(&self, current: &Stored) -> serde_json::Value {
        let (mut body, before) = (entities::body(&self.stored), self.stored.annotation_map());
        let added = current.annotations.iter().map(|it| it.key.as_str()).filter(|key| !before.contains_key(*key));
        body["delAnnotations"] = added.collect();
        body["limits"] = self.stored.limits.clone();
        if !current.limits["instances"].is_null() && self.stored.limits["instances"].is_null() {
            body["limits"]["instances"] = 0.into();
        }
        body
    }

    fn restore_canary(&self, host: &Host) -> Result<(), Error> {
        let Some(stable) = self.versions.iter().find(|version| version.stable) else { return Ok(()) };
        let body = CanaryRequest { weight: self.versions[0].weight.into(), stable: Some(selector(stable)) };
        host.client.put(&host::route("canaries", &self.name), &body).map(drop)
    }

    /// Afterwards, a rollback has the same target as before the deployment.
    fn delete_new_versions(&self, host: &Host) -> Result<(), Error> {
        for version in host.versions(&self.name)?.iter().skip(1) {
            if self.versions.iter().skip(1).all(|earlier| earlier.revision != version.revision) {
                host.client.delete(&host::route("versions", &self.name).query("version", selector(version)))?;
            }
        }
        Ok(())
    }
}

fn selector(version: &VersionSummary) -> String {
    format!("r{}", version.revision)
}

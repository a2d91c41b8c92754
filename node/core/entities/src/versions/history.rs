//! Lists and deletes the versions of an action.

use protocol::{
    FullyQualifiedName,
    deployment::DeploymentStamp,
    entity::{Action, history::VersionId},
};
use whisp_public_api::bodies::versions::{FailedVersion, VersionSummary};

use super::{Selector, index::archived};
use crate::{
    DiskUse, Entities, EntityError, holds,
    rollouts::{Rollout, RolloutLog},
};

fn summarize(id: VersionId, action: &Action, weight: u8, log: &RolloutLog) -> VersionSummary {
    let code = action.exec.code();
    VersionSummary {
        version: id.version.to_string(),
        revision: id.revision.0,
        updated: action.updated_ms,
        current: false,
        stable: false,
        weight,
        kind: action.exec.kind().to_owned(),
        code_size: code.map(|code| code.size),
        code_sha256: code.map(|code| hex::encode(code.sha256)),
        encryption_keys: action.parameters.0.iter().filter_map(|parameter| parameter.encryption.clone()).collect(),
        keep_versions: None,
        rollout: log.of(action).map(Rollout::status),
        deployment: DeploymentStamp::of(&action.annotations),
    }
}

impl Entities {
    /// The current version of `name`, then the earlier ones, the most recently in service first.
    pub async fn versions(&self, name: FullyQualifiedName) -> Result<Vec<VersionSummary>, EntityError> {
        self.read_versions(name, |entities, versions| {
            let (name, history) = (versions.current.fqn(), &versions.edit.history);
            let log = versions.edit.log.unwrap_or_default();
            let weight =
                if log.withholds(&versions.current) { 0 } else { history.canary.map_or(100, |canary| canary.weight) };
            let current = summarize(versions.id, &versions.current, weight, &log);
            let mut summaries = vec![VersionSummary { current: true, keep_versions: Some(versions.keep), ..current }];
            for &id in &history.versions {
                let stable = history.canary.is_some_and(|canary| canary.stable == id);
                let (action, _) = archived(&entities.0.meta, &name, id)?;
                let weight = if stable { 100 - weight } else { 0 };
                summaries.push(VersionSummary { stable, ..summarize(id, &action, weight, &log) });
            }
            Ok(summaries)
        })
        .await
    }

    /// The last versions of the app `name` that failed, newest first. Only their rollouts are kept.
    pub async fn failed_versions(&self, name: FullyQualifiedName) -> Result<Vec<FailedVersion>, EntityError> {
        let summary = |it: &Rollout| FailedVersion {
            version: it.version.to_string(),
            updated: it.started_ms,
            failed: true,
            rollout: it.status(),
        };
        self.read_versions(name, move |_, versions| {
            Ok(versions.edit.log.unwrap_or_default().failed().map(summary).collect())
        })
        .await
    }

    /// Deletes one earlier version of `name`, or all of them, and returns their number. Unlike an update, it also takes
    /// them from the calls that wait for them, because their owner must be able to withdraw a version.
    pub async fn delete_versions(
        &self,
        name: FullyQualifiedName,
        selector: Option<Selector>,
    ) -> Result<usize, EntityError> {
        self.write_versions(name, DiskUse::Shrinks, move |entities, mut versions| {
            let deleted = match selector {
                Some(selector) => vec![versions.earlier(selector)?],
                None => versions.edit.history.versions.clone(),
            };
            if let Some(canary) = versions.edit.history.canary.filter(|canary| deleted.contains(&canary.stable)) {
                return Err(EntityError::conflict(format!(
                    "Version {} is the stable version of a canary. Promote or abort the canary first.",
                    canary.stable.version
                )));
            }
            deleted.iter().for_each(|id| versions.edit.delete(*id));
            let withdrawals =
                holds::plan_withdrawal(&entities.0.meta, &versions.current.fqn(), |revision| match selector {
                    Some(_) => deleted.iter().any(|id| id.revision == revision),
                    None => revision != versions.id.revision,
                })?;
            let mut txn = versions.into_txn();
            txn.ops.extend(withdrawals);
            Ok((deleted.len(), txn))
        })
        .await
    }
}

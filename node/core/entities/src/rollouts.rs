//! Rollouts take a version of an app through its release command, start and probe, and then promote or undo it.
//!
//! Meanwhile the version is the action's current one, as the candidate of a canary with weight 0, and the app accepts no
//! other write except its deletion.
//!
//! - `machine`: the states and their transitions.
//! - `log`: the stored rollouts of an app.
//! - `begin`: adds a rollout to the transaction that stores its version.
//! - `change`: restarts, rollbacks and changes of variables, which copy a stored version.
//! - `advance`: commits transitions, with the promotion or undoing.
//!
//! This file has the reads.

mod advance;
mod begin;
mod change;
mod log;
pub mod machine;
#[cfg(test)]
mod tests;

use std::{ops::ControlFlow, sync::Arc};

use protocol::{
    ActivationId, FullyQualifiedName, Revision, app, codec,
    document::Table,
    entity::{Action, SemVer},
};
use whisp_public_api::bodies::rollouts::RolloutStatus;

pub(crate) use self::{begin::Provenance, log::RolloutLog};
pub use self::{
    begin::{Delivery, RolloutRequest},
    change::AppChange,
    log::{Operation, ReleaseTask, Rollout},
};
use self::{log::StoredRollouts, machine::RolloutState};
use crate::{Entities, EntityError, Source, resolved::ResolvedAction};

/// The cause of a rollout that a user has aborted.
pub const CANCELLED: &str = "The rollout was cancelled.";
pub(crate) const CANARY_ABORTED: &str = "The canary was aborted.";

/// Whether the `cause` of a failed rollout is that a user has ended it.
pub fn is_aborted(cause: &str) -> bool {
    [CANCELLED, CANARY_ABORTED].iter().any(|text| cause.starts_with(text))
}

/// What lists show of an app's versions.
#[derive(Debug, Clone, Default)]
pub struct RolloutSummary {
    /// `None` before the first promotion.
    pub serving: Option<SemVer>,
    /// The version that is on its way, or a canary.
    pub candidate: Option<SemVer>,
    pub weight: Option<u8>,
    /// The newest, in any state.
    pub rollout: Option<RolloutStatus>,
}

impl Entities {
    /// The version that the workers and tasks of the app `name` use. `None` if there is no such app, or before its
    /// first promotion.
    pub async fn serving_app(&self, name: &FullyQualifiedName) -> Result<Option<Arc<ResolvedAction>>, EntityError> {
        match self.action(name, None).await {
            Ok(action) => Ok(action.filter(|action| action.app.is_some()).and_then(ResolvedAction::serving)),
            Err(EntityError::Refused(..)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Empty if the app has been deleted.
    pub async fn rollout_summary(&self, name: &FullyQualifiedName) -> Result<RolloutSummary, EntityError> {
        let summary = self.read_versions(name.clone(), |_, versions| {
            let (canary, log) = (versions.edit.history.canary, versions.edit.log.unwrap_or_default());
            let is_candidate = canary.is_some() || log.withholds(&versions.current);
            Ok(RolloutSummary {
                serving: if is_candidate {
                    canary.map(|canary| canary.stable.version)
                } else {
                    Some(versions.id.version)
                },
                candidate: is_candidate.then_some(versions.id.version),
                weight: is_candidate.then(|| canary.map_or(0, |canary| canary.weight)),
                rollout: log.rollouts.first().map(Rollout::status),
            })
        });
        or_default_if_deleted(summary.await)
    }

    /// The kept rollouts of `name`, newest first.
    pub async fn rollouts(&self, name: &FullyQualifiedName) -> Result<Vec<Rollout>, EntityError> {
        let name = name.clone();
        self.reading(move |entities| Ok(RolloutLog::read(&entities.0.meta, &name)?.rollouts)).await
    }

    /// The unfinished rollout of `name`, with the revision of its version.
    pub async fn unfinished_rollout(
        &self,
        name: &FullyQualifiedName,
    ) -> Result<Option<(Rollout, Revision)>, EntityError> {
        let found = self.read_versions(name.clone(), |_, versions| {
            let log = versions.edit.log.unwrap_or_default();
            let rollout = log.unfinished().filter(|rollout| rollout.is_of(&versions.current));
            Ok(rollout.map(|rollout| (rollout.clone(), versions.id.revision)))
        });
        or_default_if_deleted(found.await)
    }

    /// Scans the rollouts of all apps. Skips what is corrupt, which is reported when it is used.
    pub async fn apps_in_rollout(&self) -> Result<Vec<FullyQualifiedName>, EntityError> {
        self.reading(|entities| {
            let mut names = Vec::new();
            entities.0.meta.visit_documents(Table::APP_ROLLOUTS, "", &mut |key, stored| {
                let StoredRollouts { rollouts, .. } = codec::decode(&stored.value).unwrap_or_default();
                if rollouts.first().is_some_and(|rollout| !rollout.state.has_ended()) {
                    names.extend(FullyQualifiedName::parse(&key).ok());
                }
                ControlFlow::Continue(())
            })?;
            Ok(names)
        })
        .await
    }

    /// Whether the release command of `name` may start now as the task `id`.
    pub async fn awaits_release(&self, name: &FullyQualifiedName, id: ActivationId) -> Result<bool, EntityError> {
        // Work whose start is granted has just caught up, and must not wait for a leader.
        if self.awaits_release_here(name, id).await? {
            return Ok(true);
        }
        self.up_to_date().await?;
        self.awaits_release_here(name, id).await
    }

    async fn awaits_release_here(&self, name: &FullyQualifiedName, id: ActivationId) -> Result<bool, EntityError> {
        let Some((rollout, _)) = self.unfinished_rollout(name).await? else { return Ok(false) };
        Ok(matches!(rollout.state, RolloutState::Releasing { .. }) && rollout.release == Some(self.release_task(id)))
    }

    fn release_task(&self, id: ActivationId) -> ReleaseTask {
        ReleaseTask { id, cluster_id: self.0.groups.settings().cluster_id.clone() }
    }

    /// `None` unless `action` is an app.
    pub(crate) fn rollout_log(&self, source: &impl Source, action: &Action) -> Result<Option<RolloutLog>, EntityError> {
        is_app(action).then(|| RolloutLog::read(source, &action.fqn())).transpose()
    }
}

/// The refusal of a write to an app while `version` is rolled out.
pub fn in_progress(version: SemVer) -> EntityError {
    EntityError::conflict(format!(
        "Version {version} of the app is being rolled out. Wait for the outcome, or run `whisp app abort NAME`."
    ))
}

pub(crate) fn is_app(action: &Action) -> bool {
    action.annotations.get(app::ANNOTATION).is_some()
}

fn or_default_if_deleted<T: Default>(read: Result<T, EntityError>) -> Result<T, EntityError> {
    match read {
        Err(EntityError::Refused(..)) => Ok(T::default()),
        read => read,
    }
}

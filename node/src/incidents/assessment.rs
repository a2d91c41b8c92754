//! Says whether a subject is failing. The same answer opens an incident and ends it.

use protocol::{
    ErrorCode, FullyQualifiedName,
    app::processes::SCHEDULE,
    incident::{Finding, IncidentKey, IncidentKind, OVERFLOW, RETENTION_MS, threshold::FailureThreshold},
};
use whisp_admin_api::Problem;
use whisp_apps::serving::Apps;
use whisp_base::{background, clock};
use whisp_cluster::raft::Groups;
use whisp_entities::{
    Entities, EntityError,
    rollouts::{is_aborted, machine::RolloutState},
};
use whisp_feeds::Feeds;
use whisp_invoke::MinWarmHealth;

use super::{problems, rules};
use crate::{admin::problems::Diagnosis, notifications::Notifier};

/// The parts of the node that know what is failing.
#[derive(Clone)]
pub(crate) struct IncidentSources {
    pub groups: Groups,
    pub entities: Entities,
    pub feeds: Feeds,
    pub apps: Apps,
    pub min_warm: MinWarmHealth,
    pub diagnosis: Diagnosis,
    pub notifier: Notifier,
}

impl IncidentSources {
    /// The findings about `key`, oldest first. There are none if its state is unknown.
    pub(super) async fn assess(&self, key: &IncidentKey) -> Result<Vec<Finding>, EntityError> {
        let finding = match (key.kind, key.entity()) {
            _ if key.name == OVERFLOW => None,
            (IncidentKind::Feed, _) => self.feeds.assess(key).await?,
            (IncidentKind::Notification, _) => Some(self.notifier.assess(key).await?),
            (IncidentKind::Cluster, _) => problems::assess(key, &self.problems()?),
            (IncidentKind::Work, Some(action)) => self.is_deleted(key, &action).await?.then_some(Finding::Dismissed),
            (IncidentKind::Rollout, Some(app)) => return self.rollouts(&app).await,
            (IncidentKind::App, Some(app)) => self.apps.assess_server(&app).await?,
            (IncidentKind::Worker, Some(app)) => Some(self.apps.assess_workers(&app).await?),
            (IncidentKind::Rule, Some(rule)) => Some(rules::assess(&self.entities, rule).await?),
            (IncidentKind::Calls, Some(action)) => self.calls(key, &action).await?,
            (IncidentKind::MinWarm, Some(action)) => self.min_warm.assess(&action).await?,
            (_, None) => None,
        };
        Ok(Vec::from_iter(finding))
    }

    pub(super) fn problems(&self) -> Result<Vec<Problem>, EntityError> {
        self.diagnosis.local_problems().map_err(|error| EntityError::Unavailable(error.to_string()))
    }

    /// Whether the action or schedule is gone, so that its work can never succeed.
    async fn is_deleted(&self, key: &IncidentKey, action: &FullyQualifiedName) -> Result<bool, EntityError> {
        match self.entities.resolve(&key.namespace, action).await {
            Err(EntityError::Refused(ErrorCode::NotFound | ErrorCode::Forbidden | ErrorCode::Conflict, _)) => {
                return Ok(true);
            }
            resolved => resolved?,
        };
        let Some((SCHEDULE, name)) = key.process.as_deref().and_then(|process| process.split_once('.')) else {
            return Ok(false);
        };
        Ok(self.feeds.app_schedules(action).await?.iter().all(|status| status.schedule.name != name))
    }

    /// Only the shard's leader asks, because the shard opens these incidents itself.
    async fn calls(&self, key: &IncidentKey, action: &FullyQualifiedName) -> Result<Option<Finding>, EntityError> {
        let threshold = match self.entities.resolve(&key.namespace, action).await {
            Err(EntityError::Refused(..)) => None,
            current => FailureThreshold::of(&current?.action.annotations),
        };
        let Some(threshold) = threshold else { return Ok(Some(Finding::Dismissed)) };
        let (shard, key) = (self.groups.store().shard(self.groups.shard_of(&key.namespace)), key.clone());
        let window = background::blocking(move || shard.call_window(&key)).await?;
        Ok(window.has_recovered(threshold, clock::unix_ms()).then_some(Finding::Healthy))
    }

    async fn rollouts(&self, app: &FullyQualifiedName) -> Result<Vec<Finding>, EntityError> {
        let rollouts = self.entities.rollouts(app).await?;
        if rollouts.is_empty() {
            return Ok(vec![Finding::Dismissed]);
        }
        let mut findings = Vec::new();
        for rollout in rollouts.into_iter().rev() {
            match rollout.state {
                RolloutState::Succeeded { .. } => findings.push(Finding::Healthy),
                RolloutState::Failed { cause, .. } if is_aborted(&cause) => {}
                // The shard may have forgotten that it has counted this one.
                RolloutState::Failed { .. } if rollout.started_ms + RETENTION_MS < clock::unix_ms() => findings.clear(),
                RolloutState::Failed { cause, .. } => {
                    let message = format!("Version {}: {cause}", rollout.version);
                    findings.push(Finding::Failed { message, activation: None, serial: Some(rollout.started_ms) });
                }
                _ => {}
            }
        }
        Ok(findings)
    }
}

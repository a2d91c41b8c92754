//! Adds a rollout to the transaction that stores its version.

use std::sync::Arc;

use protocol::{
    ActivationId, FullyQualifiedName, Revision,
    app::{App, ingress::AppAccess, processes::AppProcesses},
    command::MetaTxn,
    entity::Action,
};
use whisp_base::clock;
use whisp_cluster::audit::Actor;

use super::{Operation, Rollout, is_app, machine::RolloutState};
use crate::{
    DiskUse, Entities, EntityError,
    versions::{HistoryEdit, Versions, Weight},
};

/// How a new version enters service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Delivery {
    /// It gets all invocations at once, as in OpenWhisk.
    Direct,
    Canary(Weight),
    Rollout(RolloutRequest),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RolloutRequest {
    pub id: Option<String>,
    pub commit: Option<String>,
    /// Set if the version is to become a canary.
    pub weight: Option<Weight>,
    /// The widest access that the app has once the version is stored.
    pub restriction: AppAccess,
}

impl Delivery {
    /// The share that the version ends up with, unless it replaces the others.
    pub(crate) fn canary_weight(&self) -> Option<Weight> {
        match self {
            Self::Direct => None,
            Self::Canary(weight) => Some(*weight),
            Self::Rollout(request) => request.weight,
        }
    }
}

/// Where a new version comes from.
pub(crate) struct Provenance<'a> {
    pub operation: Operation,
    pub actor: Option<Arc<Actor>>,
    /// The stored version whose code it has.
    pub source: Option<&'a Action>,
}

impl Versions {
    /// Refuses to give requests to new code that still awaits [`Entities::release_candidate`].
    pub(crate) fn check_released(&self) -> Result<(), EntityError> {
        let recorded = self.edit.log.as_ref().and_then(|log| log.of(&self.current));
        let is_waiting =
            recorded.is_some_and(|it| it.operation == Operation::Update && it.weight == Some(0) && it.source.is_none());
        let app = App::of(&self.current).ok().flatten();
        let release = app.and_then(|app| AppProcesses::of(&self.current, &app).ok()?.release);
        if is_waiting && release.is_some() && self.edit.is_unpromoted(&self.current) {
            return Err(EntityError::conflict(format!(
                "The release command of version {} has not run. Deploy again, or run `whisp action canary abort`.",
                self.id.version
            )));
        }
        Ok(())
    }
}

impl Entities {
    /// Adds `new`, which replaces `current`, to the log of its app. Does nothing for other actions.
    pub(crate) fn record_version(
        &self,
        edit: &mut HistoryEdit,
        current: Option<&Action>,
        new: &Action,
        delivery: &Delivery,
        provenance: Provenance<'_>,
    ) -> Result<Option<Rollout>, EntityError> {
        let (request, state) = match delivery {
            Delivery::Rollout(request) => {
                if !is_app(new) || !current.is_none_or(is_app) {
                    return Err(EntityError::bad_request("Both versions of a rollout must be apps."));
                }
                (request.clone(), RolloutState::STARTING)
            }
            _ => (RolloutRequest::default(), RolloutState::Succeeded { start_ms: None, probe_status: None }),
        };
        let stable = edit.history.canary.map(|canary| canary.stable.version);
        let Some(log) = &mut edit.log else { return Ok(None) };
        if request.id.is_some() && log.rollouts.iter().any(|rollout| rollout.id == request.id) {
            return Err(EntityError::conflict("A rollout with this ID has been started already."));
        }
        let Provenance { operation, actor, source } = provenance;
        let mut rollout = Rollout {
            id: request.id,
            version: new.version,
            started_ms: new.updated_ms,
            operation,
            previous: stable.or(current.map(|current| current.version)),
            source: source.map(|source| source.version),
            weight: delivery.canary_weight().map(Weight::percent),
            deployer: actor.as_ref().map(|actor| actor.who.clone()),
            key: actor.and_then(|actor| actor.key.clone()),
            commit: request.commit.or_else(|| log.of(source?)?.commit.clone()),
            release: None,
            state,
        };
        if operation == Operation::Deploy {
            self.begin_release(&mut rollout, new)?;
        }
        log.push(rollout.clone());
        Ok(Some(rollout))
    }

    /// Starts a rollout for the `candidate` of `name`, if a plain `PUT` stored it and it has a release command. The
    /// client of release 0.3.0 deploys in these two steps, and its code must not go live without its migrations.
    pub async fn release_candidate(
        &self,
        name: FullyQualifiedName,
        candidate: Revision,
        weight: Option<Weight>,
    ) -> Result<Option<Rollout>, EntityError> {
        self.write_versions(name, DiskUse::Grows, move |entities, mut versions| {
            versions.check_current(candidate)?;
            let is_waiting = versions.edit.is_unpromoted(&versions.current) && versions.edit.has_idle_candidate();
            let recorded = versions.edit.log.as_mut().and_then(|log| log.of_mut(&versions.current));
            let Some(rollout) = recorded.filter(|rollout| is_waiting && rollout.operation == Operation::Update) else {
                return Ok((None, MetaTxn::default()));
            };
            rollout.operation = Operation::Deploy;
            rollout.weight = weight.map(Weight::percent);
            rollout.state = RolloutState::STARTING;
            entities.begin_release(rollout, &versions.current)?;
            Ok((Some(rollout.clone()), versions.into_txn()))
        })
        .await
    }

    /// Chooses the task's ID before anybody submits it, so that every driver submits the same task.
    fn begin_release(&self, rollout: &mut Rollout, version: &Action) -> Result<(), EntityError> {
        let Some(app) = App::of(version).map_err(EntityError::bad_request)? else { return Ok(()) };
        let processes = AppProcesses::of(version, &app).map_err(EntityError::bad_request)?;
        if processes.release.is_some() {
            let now_ms = clock::unix_ms();
            let task = ActivationId::new(now_ms);
            rollout.release = Some(self.release_task(task));
            rollout.state = RolloutState::releasing(task, &processes, now_ms);
        }
        Ok(())
    }
}

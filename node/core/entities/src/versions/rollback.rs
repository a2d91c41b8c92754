//! Makes a copy of an earlier version the current one.

use std::sync::Arc;

use bytes::Bytes;
use protocol::{
    FullyQualifiedName,
    annotations::KEEP_VERSIONS,
    command::MetaTxn,
    entity::{Action, Exec, SemVer},
};
use whisp_base::clock;
use whisp_cluster::audit::{Actor, current_actor};
use whisp_public_api::bodies::versions::RestoredVersion;

use super::{Selector, Versions, canary::running, checks::Access, index::archived};
use crate::{
    DiskUse, Entities, EntityError,
    actions::{PlannedCode, plan_write},
    resolve::{purged::PurgedNamespaces, reference},
    rollouts::{Delivery, Operation, Provenance, Rollout, RolloutRequest, is_app, machine::RolloutState},
    sequences::Missing,
};

#[derive(Debug, Clone, Copy)]
pub struct Rollback {
    /// `None`: the version that was in service before the current one.
    pub to: Option<Selector>,
    /// Roll back even if that widens access to the action, or if a canary's stable version cannot run.
    pub force: bool,
}

#[derive(Debug)]
pub struct RolledBack {
    pub versions: RestoredVersion,
    /// Set for an app, whose version is not in service before this has succeeded.
    pub rollout: Option<Rollout>,
}

impl RolledBack {
    fn new(version: SemVer, restored: SemVer, rollout: Option<Rollout>) -> Self {
        Self { versions: RestoredVersion { version: version.to_string(), restored: restored.to_string() }, rollout }
    }
}

impl Entities {
    /// Restores the code, parameters, annotations and limits of an earlier version as a new one, and ends any canary.
    pub async fn rollback(&self, name: FullyQualifiedName, request: Rollback) -> Result<RolledBack, EntityError> {
        let actor = current_actor();
        self.check_restored_conductor(&name, request).await?;
        self.write_versions(name, DiskUse::Grows, move |entities, mut versions| {
            let target = entities.rollback_target(&mut versions, request)?;
            let is_probed = versions.edit.log.is_some() && is_app(&target.0);
            let delivery = if is_probed { Delivery::Rollout(RolloutRequest::default()) } else { Delivery::Direct };
            entities.plan_rollback(versions, target, &delivery, actor.clone())
        })
        .await
    }

    /// Refuses what [`Self::rollback`] would, apart from an app that does not start and a full quota. Changes nothing.
    pub async fn check_rollback(&self, name: FullyQualifiedName, request: Rollback) -> Result<(), EntityError> {
        self.check_restored_conductor(&name, request).await?;
        self.read_versions(name, move |entities, mut versions| {
            versions.edit.check_no_rollout()?;
            entities.rollback_target(&mut versions, request).map(drop)
        })
        .await
    }

    /// A conductor's code may be a blob, which a plan cannot read. The plan reports a missing version.
    async fn check_restored_conductor(&self, name: &FullyQualifiedName, request: Rollback) -> Result<(), EntityError> {
        self.up_to_date().await?;
        let target = self.read_versions(name.clone(), move |entities, versions| {
            let target = request.to.map_or_else(|| versions.previous(), |selector| versions.earlier(selector))?;
            Ok((archived(&entities.0.meta, &versions.current.fqn(), target)?, target.revision))
        });
        match target.await {
            Ok(((earlier, code), written_at)) => {
                let purged = PurgedNamespaces { entities: self, user: &name.path.namespace };
                purged.check_conductor(earlier, code, written_at).await?;
                Ok(())
            }
            Err(EntityError::Refused(..)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Gives all invocations to the stable version of the canary. An app's candidate is recorded with its `failure`.
    pub(super) fn plan_abort(
        &self,
        mut versions: Versions,
        failure: RolloutState,
        force: bool,
    ) -> Result<(RolledBack, MetaTxn), EntityError> {
        let stable = running(&versions)?.stable;
        let target =
            self.rollback_target(&mut versions, Rollback { to: Some(Selector::Revision(stable.revision)), force })?;
        if versions.edit.is_unpromoted(&versions.current) {
            if versions.edit.log.is_some() {
                let outcome = RolledBack::new(stable.version, stable.version, None);
                return Ok((outcome, self.plan_undo(versions, failure)?));
            }
            // Without a log of rollouts, a copy takes the place of the stable version.
            versions.edit.delete(stable);
        }
        self.plan_rollback(versions, target, &Delivery::Direct, None)
    }

    /// The version that `request` restores, with its inline code, if it may return to service. It notes the rollback in `versions`.
    pub(crate) fn rollback_target(
        &self,
        versions: &mut Versions,
        request: Rollback,
    ) -> Result<(Action, Option<Bytes>), EntityError> {
        let target = request.to.map_or_else(|| versions.previous(), |selector| versions.earlier(selector))?;
        let (earlier, code) = archived(&self.0.meta, &versions.current.fqn(), target)?;
        reference::check_components(&self.0.meta, &earlier, target.revision)?;
        if versions.edit.history.canary.is_none_or(|canary| canary.stable != target) {
            self.check_servable(&earlier)?;
            let widened = Access::of(&earlier).wider_than(&Access::of(&versions.current));
            if !widened.is_empty() && !request.force {
                return Err(EntityError::conflict(format!(
                    "Version {} allows more than the current one, by its annotations {}. Force the rollback to restore them.",
                    target.version,
                    widened.join(", ")
                )));
            }
        } else if !request.force {
            // A stable version is in service already, so it needs no other check.
            self.check_runnable(&earlier, Missing::Refuse)?;
        }
        versions.edit.restore(target);
        Ok((earlier, code))
    }

    fn plan_rollback(
        &self,
        mut versions: Versions,
        (earlier, code): (Action, Option<Bytes>),
        delivery: &Delivery,
        actor: Option<Arc<Actor>>,
    ) -> Result<(RolledBack, MetaTxn), EntityError> {
        if !is_app(&versions.current) {
            // The replaced version becomes the default of the next rollback, even if it was a candidate.
            versions.edit.history.canary = None;
        }
        let version = versions.edit.next_number(&versions.current);
        let provenance = Provenance { operation: Operation::Rollback, actor, source: Some(&earlier) };
        let (rollout, txn) = self.plan_copy(versions, earlier.clone(), code, delivery, provenance)?;
        Ok((RolledBack::new(version, earlier.version, rollout), txn))
    }

    /// Stores `copy`, which has the inline `code` or the blob of a kept version, as the next version.
    pub(crate) fn plan_copy(
        &self,
        versions: Versions,
        copy: Action,
        code: Option<Bytes>,
        delivery: &Delivery,
        provenance: Provenance<'_>,
    ) -> Result<(Option<Rollout>, MetaTxn), EntityError> {
        let Versions { id, current, mut edit, .. } = versions;
        let mut action = Action { version: edit.next_number(&current), updated_ms: clock::unix_ms(), ..copy };
        // Retention belongs to the action. Restoring a version from before the annotation must not turn history off.
        match current.annotations.get(KEEP_VERSIONS) {
            Some(count) => action.annotations.set(KEEP_VERSIONS, count.clone()),
            None => action.annotations.remove(KEEP_VERSIONS),
        }
        super::default_history::inherit(&mut action, &current);
        let mut planned = plan_write(self.with_current_key(action), code, Some(id.revision))?;
        if matches!(planned.code, PlannedCode::New(..)) {
            return Err(EntityError::conflict("The version is too large to restore with encrypted parameters."));
        }
        let rollout = self.record_version(&mut edit, Some(&current), &planned.action, delivery, provenance)?;
        planned.prepend(self.plan_update(edit, &(id.revision, current), &planned.action, delivery)?);
        Ok((rollout, planned.txn))
    }

    /// Encrypts the parameters with the current key, so that a rollback does not undo a key rotation.
    fn with_current_key(&self, mut action: Action) -> Action {
        if !matches!(action.exec, Exec::Sequence { .. }) {
            action.parameters = self.0.keyring.relock(action.parameters);
        }
        action
    }
}

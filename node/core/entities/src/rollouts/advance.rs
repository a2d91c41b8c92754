//! Commits the transitions of rollouts. The last one promotes or undoes the version in the same transaction.

use std::{cmp::Reverse, ops::ControlFlow};

use protocol::{
    EntityName, FullyQualifiedName,
    app::ingress::{AppAccess, Ingress},
    command::{MetaKey, MetaOp, MetaTxn},
    document::{Document, Table},
    entity::history::Canary,
};
use whisp_base::clock;

use super::{
    Operation, Rollout,
    log::StoredRollouts,
    machine::{Effect, Event, RolloutState},
    or_default_if_deleted,
};
use crate::{
    DiskUse, Entities, EntityError, Source, ingress, uploads,
    versions::{Retention, Versions, archived},
};

/// The failed first deployments of a namespace whose outcome is kept, although their apps are gone.
pub(super) const MAX_ORPHANS: usize = 20;

impl Entities {
    /// Applies `event` to the rollout of `name`, unless that has changed since it was `observed`.
    pub async fn advance_rollout(
        &self,
        name: &FullyQualifiedName,
        observed: Rollout,
        event: Event,
    ) -> Result<(), EntityError> {
        or_default_if_deleted(self.apply_event(name.clone(), Some(observed), event).await).map(drop)
    }

    /// # Errors
    /// 409 if the app has no unfinished rollout.
    pub async fn cancel_rollout(&self, name: FullyQualifiedName) -> Result<Rollout, EntityError> {
        let rollout = self.apply_event(name, None, Event::Cancelled(super::CANCELLED.to_owned())).await?;
        rollout.ok_or_else(|| EntityError::conflict("The app has no rollout in progress."))
    }

    async fn apply_event(
        &self,
        name: FullyQualifiedName,
        observed: Option<Rollout>,
        event: Event,
    ) -> Result<Option<Rollout>, EntityError> {
        self.transact(DiskUse::Shrinks, move |entities| {
            entities.with_versions(&name, |versions| entities.plan_event(versions, observed.as_ref(), event.clone()))
        })
        .await
    }

    fn plan_event(
        &self,
        mut versions: Versions,
        observed: Option<&Rollout>,
        event: Event,
    ) -> Result<(Option<Rollout>, MetaTxn), EntityError> {
        let stored = versions.edit.log.as_mut().and_then(|log| log.of_mut(&versions.current));
        let Some(stored) =
            stored.filter(|stored| !stored.state.has_ended() && observed.is_none_or(|it| *it == **stored))
        else {
            return Ok((None, MetaTxn::default()));
        };
        let Some(next) = stored.state.next(event, clock::unix_ms()) else {
            return Ok((Some(stored.clone()), MetaTxn::default()));
        };
        stored.state = next;
        let rollout = stored.clone();
        let txn = match rollout.state.effect() {
            Effect::Promote => {
                let promoted = versions.current.clone();
                uploads::versions::with_promotion(self, &promoted, plan_promotion(versions, &rollout))?
            }
            Effect::Undo => self.plan_undo(versions, rollout.state.clone())?,
            Effect::RunRelease { .. } | Effect::StopRelease { .. } | Effect::StartAndProbe => versions.into_txn(),
        };
        Ok((Some(rollout), txn))
    }

    /// Deletes the current version and records its `failure`. The stable version, if there is one, becomes current again.
    pub(crate) fn plan_undo(&self, mut versions: Versions, failure: RolloutState) -> Result<MetaTxn, EntityError> {
        let name = versions.current.fqn();
        if let Some(rollout) = versions.edit.log.as_mut().and_then(|log| log.of_mut(&versions.current)) {
            rollout.state = failure;
        }
        let Some(Canary { stable, .. }) = versions.edit.history.canary.take() else {
            let mut txn = versions.into_txn();
            self.trim_orphans(&name.path.namespace, &mut txn)?;
            self.keep_restriction(&name, &mut txn)?;
            // Deleting the action deletes its log, so this must come before the log is written.
            txn.ops.splice(..0, [MetaKey::Entity(name.clone()), MetaKey::Code(name)].map(MetaOp::Delete));
            return Ok(txn);
        };
        let (action, _) = archived(&self.0.meta, &name, stable)?;
        versions.keep = Retention::of(self, &action).count();
        versions.edit.delete(stable);
        versions.keep_all();
        let mut txn = versions.into_txn();
        txn.ops.insert(0, MetaOp::Reinstate { action: name, revision: stable.revision, updated_ms: action.updated_ms });
        Ok(txn)
    }

    /// Writes back the settings of a closed app that `txn` deletes, so that the next attempt is not public. They last as
    /// long as the log.
    fn keep_restriction(&self, name: &FullyQualifiedName, txn: &mut MetaTxn) -> Result<(), EntityError> {
        let settings = ingress::of_existing(&self.0.meta, name)?;
        txn.ops.extend((settings.access != AppAccess::Public).then(|| settings.put(&name.to_string())));
        Ok(())
    }

    /// Makes room for one more log without an action.
    fn trim_orphans(&self, namespace: &EntityName, txn: &mut MetaTxn) -> Result<(), EntityError> {
        let mut logs = Vec::new();
        self.0.meta.visit_documents(Table::APP_ROLLOUTS, &format!("{namespace}/"), &mut |key, stored| {
            logs.extend(FullyQualifiedName::parse(&key).ok().map(|name| (Reverse(stored.revision), name)));
            ControlFlow::Continue(())
        })?;
        logs.sort_unstable();
        let mut orphans = 1;
        for (Reverse(revision), name) in logs {
            let key = name.to_string();
            if self.0.meta.stored(&MetaKey::Entity(name))?.is_some() {
                continue;
            }
            orphans += 1;
            if orphans > MAX_ORPHANS {
                txn.conditions.push(StoredRollouts::unchanged(&key, Some(revision)));
                txn.ops.extend([StoredRollouts::delete(&key), Ingress::delete(&key)]);
            }
        }
        Ok(())
    }
}

fn plan_promotion(mut versions: Versions, rollout: &Rollout) -> MetaTxn {
    match (versions.edit.history.canary, rollout.weight) {
        (Some(canary), Some(weight)) => versions.edit.history.canary = Some(Canary { weight, ..canary }),
        (Some(canary), None) => {
            versions.edit.end_canary();
            // A rollback to an identical version would change nothing, and restarts would push real versions out.
            let is_copy = matches!(rollout.operation, Operation::Restart | Operation::Rollback);
            if is_copy && rollout.source == Some(canary.stable.version) {
                versions.edit.delete(canary.stable);
                versions.keep_all();
            } else if is_copy {
                // Clients may reuse a version number, which then does not tell the source.
                let mut sources = versions.edit.history.versions.iter().filter(|id| Some(id.version) == rollout.source);
                if let (Some(&source), None) = (sources.next(), sources.next()) {
                    versions.edit.restore(source);
                }
            }
        }
        (None, _) => {}
    }
    versions.into_txn()
}

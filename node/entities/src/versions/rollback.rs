//! Makes a copy of an earlier version the current one.

use protocol::{
    FullyQualifiedName,
    annotations::KEEP_VERSIONS,
    command::MetaTxn,
    entity::{Action, Exec, SemVer, history::VersionId},
};
use serde::Serialize;
use whisp_base::clock;

use super::{Selector, Versions, checks::Access, index::archived};
use crate::{
    DiskUse, Entities, EntityError,
    actions::{PlannedCode, plan_write},
    sequences::Missing,
};

#[derive(Debug, Clone, Copy)]
#[doc(hidden)]
pub struct Rollback {
    /// `None`: the version that was in service before the current one.
    pub to: Option<Selector>,
    /// Roll back even if that widens access to the action, or if a canary's stable version cannot run.
    pub force: bool,
}

#[derive(Debug, Serialize)]
pub struct RolledBack {
    /// The new current version.
    version: SemVer,
    /// The version that it is a copy of.
    restored: SemVer,
}

impl Entities {
    /// Restores the code, parameters, annotations and limits of an earlier version as a new one, and ends any canary.
    #[doc(hidden)]
    pub async fn rollback(&self, name: FullyQualifiedName, request: Rollback) -> Result<RolledBack, EntityError> {
        self.write_versions(name, DiskUse::Grows, move |entities, versions| {
            let target = request.to.map_or_else(|| versions.previous(), |selector| versions.earlier(selector))?;
            entities.plan_rollback(versions, target, request.force)
        })
        .await
    }

    pub(super) fn plan_rollback(
        &self,
        versions: Versions,
        target: VersionId,
        force: bool,
    ) -> Result<(RolledBack, MetaTxn), EntityError> {
        let Versions { id, current, mut edit, keep } = versions;
        let (earlier, code) = archived(&self.0.meta, &current.fqn(), target)?;
        if edit.history.canary.take().is_none_or(|canary| canary.stable != target) {
            self.check_servable(&earlier)?;
            let widened = Access::of(&earlier).wider_than(&Access::of(&current));
            if !widened.is_empty() && !force {
                return Err(EntityError::conflict(format!(
                    "Version {} allows more than the current one, by its annotations {}. Force the rollback to restore them.",
                    target.version,
                    widened.join(", ")
                )));
            }
        } else if !force {
            // A stable version is in service already, so it needs no other check.
            self.check_runnable(&earlier, Missing::Refuse)?;
        }
        let mut action = Action { version: current.version.next_patch(), updated_ms: clock::unix_ms(), ..earlier };
        // Retention belongs to the action. Restoring a version from before the annotation must not turn history off.
        match current.annotations.get(KEEP_VERSIONS) {
            Some(count) => action.annotations.set(KEEP_VERSIONS, count.clone()),
            None => action.annotations.remove(KEEP_VERSIONS),
        }
        let outcome = RolledBack { version: action.version, restored: target.version };
        let mut planned = plan_write(self.with_current_key(action), code, Some(id.revision))?;
        if matches!(planned.code, PlannedCode::New(..)) {
            return Err(EntityError::conflict("The version is too large to restore with encrypted parameters."));
        }
        edit.archive(id);
        planned.prepend(edit.into_txn(keep));
        Ok((outcome, planned.txn))
    }

    /// Encrypts the parameters with the current key, so that a rollback does not undo a key rotation.
    fn with_current_key(&self, mut action: Action) -> Action {
        if !matches!(action.exec, Exec::Sequence { .. }) {
            action.parameters = self.0.keyring.relock(action.parameters);
        }
        action
    }
}

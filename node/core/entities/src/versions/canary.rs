//! Starts, changes and ends a canary: a split of invocations between the current version and a stable earlier one.

use std::{ops::ControlFlow, str::FromStr};

use protocol::{
    ErrorCode, FullyQualifiedName, Revision, codec,
    command::MetaTxn,
    document::Table,
    entity::{
        Action, Exec, SemVer,
        history::{Canary, History, VersionId},
    },
};
use raft_store::MetaReader;
use whisp_base::clock;
use whisp_public_api::bodies::versions::CanaryStatus;

use super::{
    HistoryEdit, Retention, Selector, Upkeep, Versions,
    checks::Access,
    index::{archived, consistently},
    rollback::RolledBack,
};
use crate::{
    DiskUse, Entities, EntityError, Source, holds,
    rollouts::{Delivery, machine::RolloutState},
    sequences::Missing,
};

/// The percentage of invocations that run a canary's candidate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Weight(u8);

impl Weight {
    /// Completes "it must be".
    pub const EXPECTED: &str = "a whole percentage from 0 to 100";

    pub(crate) const fn percent(self) -> u8 {
        self.0
    }
}

impl FromStr for Weight {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        text.parse().ok().filter(|percent| *percent <= 100).map(Self).ok_or(())
    }
}

fn canary_status(versions: &Versions) -> Result<CanaryStatus, EntityError> {
    let Canary { stable, weight, started_ms } = running(versions)?;
    let (candidate, stable) = (versions.id.version.to_string(), stable.version.to_string());
    Ok(CanaryStatus { candidate, stable, weight, started: started_ms })
}

impl Entities {
    pub async fn canary(&self, name: FullyQualifiedName) -> Result<CanaryStatus, EntityError> {
        self.read_versions(name, |_, versions| canary_status(&versions)).await
    }

    /// Starts a canary or changes it. `stable` defaults to the version that was in service before the current one.
    pub async fn set_canary(
        &self,
        name: FullyQualifiedName,
        Weight(weight): Weight,
        stable: Option<Selector>,
    ) -> Result<CanaryStatus, EntityError> {
        self.write_versions(name, DiskUse::Grows, move |entities, mut versions| {
            if versions.edit.history.versions.is_empty() {
                return Err(EntityError::conflict(
                    "The action has no earlier version. Start the canary with an update, which needs no history: \
                     `whisp action update NAME FILE --canary 10`.",
                ));
            }
            if weight > 0 {
                versions.check_released()?;
            }
            let stable = stable.map_or_else(|| versions.previous(), |selector| versions.earlier(selector))?;
            let (earlier, _) = archived(&entities.0.meta, &versions.current.fqn(), stable)?;
            let canary = match versions.edit.history.canary {
                Some(canary) if canary.stable == stable => {
                    // Invocations may always move away from a broken version.
                    if weight != canary.weight {
                        let gaining = if weight > canary.weight { &versions.current } else { &earlier };
                        entities.check_runnable(gaining, Missing::Skip)?;
                    }
                    Canary { weight, ..canary }
                }
                _ => {
                    entities.check_servable(&earlier)?;
                    check_pair(&versions.current, &earlier)?;
                    // This time marks a candidate as unpromoted, which it stays with another stable version.
                    let is_unpromoted = versions.edit.is_unpromoted(&versions.current);
                    let started_ms = if is_unpromoted { versions.current.updated_ms } else { clock::unix_ms() };
                    Canary { stable, weight, started_ms }
                }
            };
            entities.check_sequences(&versions.current, &earlier, weight)?;
            versions.edit.history.canary = Some(canary);
            Ok((canary_status(&versions)?, versions.into_txn()))
        })
        .await
    }

    /// Sends all invocations to the candidate. Returns the canary as it was.
    pub async fn promote_canary(&self, name: FullyQualifiedName) -> Result<CanaryStatus, EntityError> {
        self.write_versions(name, DiskUse::Shrinks, |entities, mut versions| {
            let status = canary_status(&versions)?;
            versions.check_released()?;
            entities.check_runnable(&versions.current, Missing::Refuse)?;
            versions.edit.end_canary();
            Ok((status, versions.into_txn()))
        })
        .await
    }

    /// Rolls back to the stable version. Like a promotion, it works on a short disk: the stable version cannot be
    /// deleted until the canary ends.
    pub async fn abort_canary(&self, name: FullyQualifiedName) -> Result<RolledBack, EntityError> {
        self.write_versions(name, DiskUse::Shrinks, |entities, versions| {
            entities.plan_abort(
                versions,
                RolloutState::failed(crate::rollouts::CANARY_ABORTED.to_owned(), Vec::new()),
                false,
            )
        })
        .await
    }

    /// The history's part of the transaction that replaces `current` by `new`. A direct delivery ends any canary.
    /// Otherwise `new` becomes the candidate of one, so it never receives more than its weight.
    pub(crate) fn plan_update(
        &self,
        mut edit: HistoryEdit,
        stored: &(Revision, Action),
        new: &Action,
        delivery: &Delivery,
    ) -> Result<MetaTxn, EntityError> {
        let (revision, current) = stored;
        let replaced = VersionId { revision: *revision, version: current.version };
        if !edit.is_unpromoted(current) {
            edit.archive(replaced);
        }
        let weight = match delivery {
            Delivery::Direct => None,
            Delivery::Canary(Weight(weight)) => Some(*weight),
            Delivery::Rollout(_) => Some(0),
        };
        if delivery.canary_weight().is_some() {
            // A current candidate agrees with its stable version, so it can stand in for it.
            check_pair(new, current)?;
        }
        match weight {
            None => edit.end_canary(),
            Some(weight) => {
                let stable = edit.history.canary.map_or(replaced, |canary| canary.stable);
                check_distinct(new.version, stable.version)?;
                if stable == replaced {
                    self.check_sequences(new, current, weight)?;
                } else {
                    self.check_sequences(new, &archived(&self.0.meta, &new.fqn(), stable)?.0, weight)?;
                }
                edit.history.canary = Some(Canary { stable, weight, started_ms: new.updated_ms });
            }
        }
        Upkeep { entities: self, replaced, current, new }.run(&mut edit)?;
        let mut txn = edit.into_txn_for(new, Retention::of(self, new).count());
        txn.ops.extend(holds::plan_for_compositions(self, stored));
        Ok(txn)
    }

    /// Checks that no version which gets invocations at `weight` is a cyclic or overlong sequence. Its components may
    /// have changed since it was written. Blocks on the store.
    fn check_sequences(&self, candidate: &Action, stable: &Action, weight: u8) -> Result<(), EntityError> {
        for (version, share) in [(candidate, weight), (stable, 100 - weight)] {
            if let Exec::Sequence { components } = &version.exec
                && share > 0
            {
                self.check_components(&version.fqn(), components, Missing::Skip)?;
            }
        }
        Ok(())
    }
}

/// The stable version of the action stored as `name`, if it has a canary.
pub(crate) fn stable_version(source: &impl Source, name: &FullyQualifiedName) -> Result<Option<Action>, EntityError> {
    consistently(source, name, |edit| {
        edit.history.canary.map(|canary| Ok(archived(source, name, canary.stable)?.0)).transpose()
    })
}

/// Visits the stable version of every canary, by scanning all histories. Skips what is corrupt, which is reported when
/// it is used, and what a concurrent write has deleted.
pub(crate) fn visit_stable_versions(
    meta: &MetaReader,
    mut visit: impl FnMut(FullyQualifiedName, Action),
) -> Result<(), EntityError> {
    Ok(meta.visit_documents(Table::ACTION_HISTORIES, "", &mut |key, stored| {
        if let Ok(History { canary: Some(canary), .. }) = codec::decode(&stored.value)
            && let Ok(name) = FullyQualifiedName::parse(&key)
            && let Ok((stable, _)) = archived(meta, &name, canary.stable)
        {
            visit(name, stable);
        }
        ControlFlow::Continue(())
    })?)
}

pub(super) fn running(versions: &Versions) -> Result<Canary, EntityError> {
    versions.edit.history.canary.ok_or_else(|| EntityError::refused(ErrorCode::NotFound, "The action has no canary."))
}

fn check_pair(candidate: &Action, stable: &Action) -> Result<(), EntityError> {
    check_distinct(candidate.version, stable.version)?;
    let differences = Access::of(candidate).differences_for_callers(&Access::of(stable));
    if differences.is_empty() {
        return Ok(());
    }
    Err(EntityError::bad_request(format!(
        "Both versions of a canary must admit the same callers, but they differ in the annotations {}. Change those in an update of their own.",
        differences.join(", ")
    )))
}

/// Records name only the version number, so statistics could not tell two versions with the same one apart.
fn check_distinct(candidate: SemVer, stable: SemVer) -> Result<(), EntityError> {
    if candidate != stable {
        return Ok(());
    }
    Err(EntityError::bad_request(format!("The versions of a canary need different numbers, but both are {stable}.")))
}

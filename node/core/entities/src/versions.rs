//! Earlier versions of actions. [`protocol::entity::history`] describes how they are stored.
//!
//! - `index`: edits of an action's history, as part of a transaction.
//! - `history`: listing and deleting versions; `retention`: how many are kept.
//! - `default_history`, `upkeep`, `facts`: the bounds of a history that nobody has configured.
//! - `rollback`, `canary`: the operations that return an earlier version to service, and `checks` for both.
//! - `rollout`: ends the canary of an app's version that a client has had probed. [`crate::rollouts`] need no client.
//! - `lookup`: which version an activation runs.
//! - `assets`: the other versions of an app whose hashed assets stay available.
//!
//! Only an action's own namespace may read its history or choose a version.

mod assets;
mod canary;
mod checks;
pub(crate) mod default_history;
mod facts;
mod history;
mod index;
mod lookup;
mod retention;
mod rollback;
mod rollout;
mod upkeep;

use std::{fmt, str::FromStr};

use protocol::{
    ErrorCode, FullyQualifiedName, Revision,
    command::MetaTxn,
    entity::{Action, SemVer, history::VersionId},
    messages,
};

pub use self::{
    assets::AssetSource,
    canary::Weight,
    lookup::{CANARY_ANNOTATION, PINNED_ANNOTATION},
    rollback::Rollback,
    rollout::Verdict,
};
pub(super) use self::{
    canary::{stable_version, visit_stable_versions},
    facts::FactsCache,
    index::{HistoryEdit, archived, read_copy},
    lookup::{PinnedCache, Role, read_live},
    retention::Retention,
    upkeep::Upkeep,
};
use super::{DiskUse, Entities, EntityError, resolve::stored_action, transactions::unchanged};
pub use whisp_public_api::settings::MAX_KEPT_VERSIONS as MAX_KEPT;

/// Completes an error about a missing version of an action that keeps none.
const HISTORY_OFF: &str = "Its history is off. To keep versions from now on, set its annotation 'keep-versions', for \
                           example with `whisp action update NAME -a keep-versions 5`.";

/// How a request names a version: `0.0.3`, or `r1234` for a revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Selector {
    /// The newest version with this number.
    Version(SemVer),
    Revision(Revision),
}

impl Selector {
    /// Completes "it must be".
    pub const EXPECTED: &str = "a version such as 0.0.3, or a revision such as r1234";

    fn find(self, versions: impl IntoIterator<Item = VersionId>) -> Result<VersionId, EntityError> {
        let matching = versions.into_iter().filter(|id| match self {
            Self::Version(version) => id.version == version,
            Self::Revision(revision) => id.revision == revision,
        });
        let missing = || EntityError::refused(ErrorCode::NotFound, format!("The action has no version {self}."));
        matching.max_by_key(|id| id.revision).ok_or_else(missing)
    }
}

impl FromStr for Selector {
    type Err = ();

    /// Requires all three numbers. [`SemVer`] reads `3` as `3.0.0`, which a user who means `0.0.3` does not expect.
    fn from_str(text: &str) -> Result<Self, ()> {
        match text.strip_prefix('r') {
            Some(revision) => Ok(Self::Revision(Revision(revision.parse().map_err(drop)?))),
            None if text.split('.').count() == 3 && !text.ends_with('.') => {
                text.parse().map(Self::Version).map_err(drop)
            }
            None => Err(()),
        }
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Version(version) => write!(f, "{version}"),
            Self::Revision(revision) => write!(f, "r{}", revision.0),
        }
    }
}

/// An action's current version and its history, as an operation read them.
pub(crate) struct Versions {
    pub id: VersionId,
    pub current: Action,
    pub edit: HistoryEdit,
    /// How many earlier versions the action keeps.
    pub keep: u8,
}

impl Versions {
    /// The earlier version that `selector` names.
    fn earlier(&self, selector: Selector) -> Result<VersionId, EntityError> {
        selector.find(self.edit.history.versions.iter().copied()).map_err(|error| match selector.find([self.id]) {
            Ok(_) => EntityError::bad_request(format!("Version {selector} is the current one; choose an earlier one.")),
            Err(_) if self.has_failed(selector) => {
                EntityError::conflict(format!("Version {selector} failed, so it was not kept."))
            }
            Err(_) => with_history_hint(error, self.keep),
        })
    }

    fn has_failed(&self, selector: Selector) -> bool {
        self.edit.log.iter().flat_map(|log| log.failed()).any(|rollout| Selector::Version(rollout.version) == selector)
    }

    pub fn check_current(&self, expected: Revision) -> Result<(), EntityError> {
        if self.id.revision == expected {
            return Ok(());
        }
        Err(EntityError::conflict(format!("Version {} has replaced this one.", self.id.version)))
    }

    /// The version that was in service before the current one. During a canary that is the stable version.
    fn previous(&self) -> Result<VersionId, EntityError> {
        let previous = self.edit.history.versions.first().copied();
        previous
            .ok_or_else(|| with_history_hint(EntityError::conflict("The action has no earlier version."), self.keep))
    }

    /// Lets no version expire, for a change that adds none.
    pub fn keep_all(&mut self) {
        if self.keep > 0 {
            self.keep = self.keep.max(self.edit.history.versions.len() as u8);
        }
    }

    /// The transaction that stores the edited history, if the action is unchanged.
    pub fn into_txn(self) -> MetaTxn {
        let mut txn = self.edit.into_txn_for(&self.current, self.keep);
        txn.conditions.push(unchanged(&self.current.fqn(), Some(self.id.revision)));
        txn
    }
}

impl Entities {
    /// Runs `read` on a consistent view of the versions of `name`, on the blocking pool.
    pub(crate) async fn read_versions<T: Send + 'static>(
        &self,
        name: FullyQualifiedName,
        read: impl Fn(&Self, Versions) -> Result<T, EntityError> + Send + 'static,
    ) -> Result<T, EntityError> {
        self.reading(move |entities| entities.with_versions(&name, |versions| read(entities, versions))).await
    }

    /// [`Self::read_versions`] on this thread.
    pub(crate) fn with_versions<T>(
        &self,
        name: &FullyQualifiedName,
        read: impl Fn(Versions) -> Result<T, EntityError>,
    ) -> Result<T, EntityError> {
        index::consistently(&self.0.meta, name, |mut edit| {
            let (revision, current, _) = stored_action(&self.0.meta, name)?;
            edit.log = self.rollout_log(&self.0.meta, &current)?;
            let (id, keep) = (VersionId { revision, version: current.version }, Retention::of(self, &current).count());
            read(Versions { id, current, edit, keep })
        })
    }

    /// Commits the transaction that `plan` builds. A conflict is not retried: the request would then promote or
    /// replace a version that its sender has not seen. An app in a rollout is refused.
    pub(crate) async fn write_versions<T: Send + 'static>(
        &self,
        name: FullyQualifiedName,
        disk_use: DiskUse,
        plan: impl Fn(&Self, Versions) -> Result<(T, MetaTxn), EntityError> + Send + 'static,
    ) -> Result<T, EntityError> {
        self.up_to_date().await?;
        let planned = self.read_versions(name, move |entities, versions| {
            versions.edit.check_no_rollout()?;
            plan(entities, versions)
        });
        let (outcome, txn) = planned.await?;
        if txn == MetaTxn::default() {
            return Ok(outcome);
        }
        match self.write(txn, disk_use).await? {
            Ok(_) => Ok(outcome),
            Err(_) => Err(EntityError::conflict(messages::CONCURRENT_MODIFICATION)),
        }
    }
}

/// Adds to an `error` about a missing version how to turn history on, if `keep` is 0.
fn with_history_hint(error: EntityError, keep: u8) -> EntityError {
    match error {
        EntityError::Refused(code, text) if keep == 0 => EntityError::refused(code, format!("{text} {HISTORY_OFF}")),
        error => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selector_is_a_full_version_or_a_revision() {
        for text in ["0.0.3", "10.2.0", "r0", "r1234"] {
            assert_eq!(text.parse::<Selector>().map(|selector| selector.to_string()).as_deref(), Ok(text));
        }
        for text in
            ["", "3", "0.3", "1.2.", "0.0.0", "1.2.3.4", "r", "r-1", "v0.0.1", "latest", "r99999999999999999999"]
        {
            assert_eq!(text.parse::<Selector>(), Err(()), "{text:?}");
        }
    }

    #[test]
    fn a_repeated_version_number_selects_the_newest() {
        let ids = [3, 9, 5].map(|revision| VersionId { revision: Revision(revision), version: SemVer::FIRST });
        assert_eq!(Selector::Version(SemVer::FIRST).find(ids).unwrap(), ids[1]);
        assert_eq!(Selector::Revision(Revision(3)).find(ids).unwrap(), ids[0]);
        assert_eq!(Selector::Revision(Revision(4)).find(ids).unwrap_err().text(), "The action has no version r4.");
    }
}

//! Reads an action's history, and turns changes to it into the conditions and ops of a transaction.

use std::fmt::Display;

use bytes::Bytes;
use protocol::{
    FullyQualifiedName, Revision, codec,
    command::{MetaKey, MetaOp, MetaTxn},
    document::Document,
    entity::{
        Action, Entity, SemVer,
        history::{History, VersionId, archive_keys},
    },
};
use whisp_base::clock;
use whisp_cluster::{blobs::files::sha256, entities::decode};

use crate::{
    EntityError, Source,
    resolve::READ_ATTEMPTS,
    rollouts::{RolloutLog, is_app},
};

/// An action's history as it was read, and then changed in memory.
pub(crate) struct HistoryEdit {
    pub history: History,
    /// The rollouts of an app, which are written with its history. Whoever changes an app must read them.
    pub log: Option<RolloutLog>,
    name: FullyQualifiedName,
    /// The revision of the stored history, if there is one.
    read_at: Option<Revision>,
    /// The stable version of the stored canary.
    read_stable: Option<VersionId>,
    /// The current version, if the transaction replaces it.
    replaced: Option<VersionId>,
    /// Versions to delete in addition to those beyond the retention limit.
    deleted: Vec<VersionId>,
    /// Earlier versions whose entity the transaction replaces.
    rewritten: Vec<(VersionId, Action)>,
    /// The version that a rollback copies.
    restored: Option<VersionId>,
}

impl HistoryEdit {
    pub(crate) fn read(source: &impl Source, name: &FullyQualifiedName) -> Result<Self, EntityError> {
        let stored = source.stored(&History::meta_key(&name.to_string()))?;
        let corrupted = |error: codec::DecodeError| EntityError::Corrupted(format!("history of {name}: {error}"));
        let history = stored.as_ref().map(|stored| codec::decode(&stored.value)).transpose().map_err(corrupted)?;
        let history: History = history.unwrap_or_default();
        Ok(Self {
            read_stable: history.canary.map(|canary| canary.stable),
            history,
            log: None,
            name: name.clone(),
            read_at: stored.map(|stored| stored.revision),
            replaced: None,
            deleted: Vec::new(),
            rewritten: Vec::new(),
            restored: None,
        })
    }

    pub(crate) fn has_canary(&self) -> bool {
        self.history.canary.is_some()
    }

    /// Whether there is a candidate that gets no invocations.
    pub(crate) fn has_idle_candidate(&self) -> bool {
        self.history.canary.is_some_and(|canary| canary.weight == 0)
    }

    /// Whether `current` is a version of an app that has only ever been a candidate. It may never have started, so it
    /// must not become the target of a rollback.
    pub(crate) fn is_unpromoted(&self, current: &Action) -> bool {
        is_app(current) && self.history.canary.is_some_and(|canary| canary.started_ms == current.updated_ms)
    }

    pub(crate) fn check_no_rollout(&self) -> Result<(), EntityError> {
        self.log.as_ref().map_or(Ok(()), RolloutLog::check_idle)
    }

    /// The number of the version after `current`. It skips those that have failed since.
    pub(crate) fn next_number(&self, current: &Action) -> SemVer {
        let failed = self.log.as_ref().and_then(RolloutLog::last_failed_number);
        failed.map_or(current.version, |failed| failed.max(current.version)).next_patch()
    }

    /// Adds the `current` version, which the same transaction replaces.
    pub(super) fn archive(&mut self, current: VersionId) {
        self.history.versions.insert(0, current);
        self.replaced = Some(current);
    }

    /// Ends any canary. Its stable version becomes the default of a rollback.
    pub(crate) fn end_canary(&mut self) {
        self.sort_stable_first();
        self.history.canary = None;
    }

    /// The stable version is in service, so it is the last to expire and the default of a rollback.
    pub(super) fn sort_stable_first(&mut self) {
        if let Some(canary) = self.history.canary {
            self.history.versions.sort_by_key(|id| *id != canary.stable);
        }
    }

    pub(crate) fn delete(&mut self, version: VersionId) {
        self.history.versions.retain(|id| *id != version);
        self.deleted.push(version);
    }

    /// The earlier versions that are not in service, newest first.
    pub(super) fn expendable(&self) -> Vec<VersionId> {
        let stable = self.history.canary.map(|canary| canary.stable);
        self.history.versions.iter().copied().filter(|id| Some(*id) != stable).collect()
    }

    pub(super) fn rewrite(&mut self, id: VersionId, version: Action) {
        self.rewritten.push((id, version));
    }

    /// Makes this the edit of a rollback to `source`, which pushes no version out of the history.
    pub(crate) fn restore(&mut self, source: VersionId) {
        self.restored = Some(source);
    }

    pub(super) fn is_rollback(&self) -> bool {
        self.restored.is_some()
    }

    /// [`Self::into_txn`] for the history of `current`. An app's versions do not expire for a candidate that may still
    /// fail.
    pub(crate) fn into_txn_for(self, current: &Action, keep: u8) -> MetaTxn {
        let keep = if self.is_unpromoted(current) { super::MAX_KEPT + 1 } else { keep };
        self.into_txn(keep)
    }

    /// The transaction that stores this history with at most `keep` versions, or with the stable version of its
    /// canary alone. Its ops must precede those that replace the action, because they copy the stored one.
    ///
    /// A rollback may leave one version more. If that is there already, it deletes its source, which it has copied.
    fn into_txn(mut self, mut keep: u8) -> MetaTxn {
        self.sort_stable_first();
        if let Some(source) = self.restored.filter(|_| keep > 0) {
            keep += 1;
            if self.history.versions.len() > usize::from(keep) && self.expendable().contains(&source) {
                self.delete(source);
            }
        }
        let Self { mut history, log, name, read_at, read_stable, replaced, mut deleted, rewritten, .. } = self;
        let kept = usize::from(keep).max(usize::from(history.canary.is_some())).min(history.versions.len());
        deleted.extend(history.versions.drain(kept..).filter(|id| Some(*id) != replaced));

        let mut ops: Vec<_> =
            deleted.iter().flat_map(|id| archive_keys(&name, id.revision)).map(MetaOp::Delete).collect();
        if let Some(replaced) = replaced.filter(|id| history.versions.contains(id)) {
            let [action, code] = archive_keys(&name, replaced.revision);
            ops.push(MetaOp::Copy { from: MetaKey::Entity(name.clone()), to: action });
            ops.push(MetaOp::Copy { from: MetaKey::Code(name.clone()), to: code });
        }
        for (id, version) in rewritten.into_iter().filter(|(id, _)| history.versions.contains(id)) {
            let [key, _] = archive_keys(&name, id.revision);
            ops.push(MetaOp::Put { key, value: codec::encode(&Entity::Action(version)), list: None });
        }
        let key = name.to_string();
        if !history.versions.is_empty() {
            ops.push(history.put(&key));
        } else if read_at.is_some() {
            ops.push(History::delete(&key));
        }
        let mut txn = MetaTxn { conditions: vec![History::unchanged(&key, read_at)], ops };
        if let Some(mut log) = log {
            let served = replaced.into_iter().chain(read_stable).map(|id| id.revision);
            log.retire(served, &history, clock::latest_ms());
            log.write(&key, &history, &mut txn);
        }
        txn
    }
}

/// Repeats `read` until no write to the history of `name` falls within it. Otherwise a reader could pair a canary's
/// candidate with the history after its abort, and send it all invocations.
pub(super) fn consistently<T>(
    source: &impl Source,
    name: &FullyQualifiedName,
    read: impl Fn(HistoryEdit) -> Result<T, EntityError>,
) -> Result<T, EntityError> {
    for _ in 0..READ_ATTEMPTS {
        let edit = HistoryEdit::read(source, name)?;
        let before = edit.read_at;
        let outcome = read(edit);
        if HistoryEdit::read(source, name)?.read_at == before {
            return outcome;
        }
    }
    Err(EntityError::Unavailable(format!("the history of {name} changes faster than it can be read")))
}

/// An earlier version that the history lists, with its inline code.
pub(crate) fn archived(
    source: &impl Source,
    name: &FullyQualifiedName,
    id: VersionId,
) -> Result<(Action, Option<Bytes>), EntityError> {
    read_copy(source, name, id.version, archive_keys(name, id.revision))
}

/// The entity and the inline code under a pair of the archive's keys. Errors name it as `version`.
pub(crate) fn read_copy(
    source: &impl Source,
    name: &FullyQualifiedName,
    version: impl Display,
    [action_key, code_key]: [MetaKey; 2],
) -> Result<(Action, Option<Bytes>), EntityError> {
    let corrupted = |what: &str| EntityError::Corrupted(format!("version {version} of {name}: {what}"));
    let stored = source.stored(&action_key)?.ok_or_else(|| corrupted("missing"))?;
    let Entity::Action(action) = decode(name, &stored.value)? else { return Err(corrupted("not an action")) };
    let Some(expected) = action.exec.code().filter(|code| code.inline).map(|code| code.sha256) else {
        return Ok((action, None));
    };
    let code = source.stored(&code_key)?.map(|stored| stored.value).unwrap_or_default();
    if sha256(&code) == expected { Ok((action, Some(code.into()))) } else { Err(corrupted("code checksum mismatch")) }
}

#[cfg(test)]
mod tests {
    use protocol::entity::history::Canary;

    use super::*;

    fn id(revision: u64) -> VersionId {
        VersionId { revision: Revision(revision), version: SemVer::FIRST }
    }

    /// The ops of an update that replaces revision 9.
    fn update(stored: &[u64], stable: Option<u64>, keep: u8) -> Vec<String> {
        replace(stored, stable, keep, None)
    }

    fn replace(stored: &[u64], stable: Option<u64>, keep: u8, restored: Option<u64>) -> Vec<String> {
        let canary = stable.map(|stable| Canary { stable: id(stable), weight: 1, started_ms: 0 });
        let mut edit = HistoryEdit {
            history: History { versions: stored.iter().copied().map(id).collect(), canary },
            log: None,
            name: FullyQualifiedName::parse("n/a").unwrap(),
            read_at: stored.first().map(|_| Revision(9)),
            read_stable: None,
            replaced: None,
            deleted: Vec::new(),
            rewritten: Vec::new(),
            restored: restored.map(id),
        };
        edit.archive(id(9));
        let describe = |op| match op {
            MetaOp::Delete(MetaKey::Document(_, key)) => format!("delete {key}"),
            MetaOp::Copy { to: MetaKey::Document(_, key), .. } => format!("copy {key}"),
            MetaOp::Put { value, .. } => {
                let history: History = codec::decode(&value).unwrap();
                format!("list {:?}", history.versions.iter().map(|id| id.revision.0).collect::<Vec<_>>())
            }
            other => panic!("{other:?}"),
        };
        let mut ops: Vec<String> = edit.into_txn(keep).ops.into_iter().map(describe).collect();
        // Each version has two keys.
        ops.dedup();
        ops
    }

    #[test]
    fn an_update_archives_the_current_version_and_deletes_the_oldest() {
        assert_eq!(update(&[], None, 2), ["copy n/a#9", "list [9]"]);
        assert_eq!(update(&[5, 3], None, 2), ["delete n/a#3", "copy n/a#9", "list [9, 5]"]);
        assert_eq!(update(&[5, 3], None, 0), ["delete n/a#5", "delete n/a#3", "delete n/a"]);
        assert!(update(&[], None, 0).is_empty());
    }

    #[test]
    fn a_rollback_deletes_at_most_the_version_that_it_copies() {
        assert_eq!(replace(&[5, 3], None, 2, Some(5)), ["copy n/a#9", "list [9, 5, 3]"]);
        assert_eq!(replace(&[7, 5, 3], None, 2, Some(7)), ["delete n/a#7", "copy n/a#9", "list [9, 5, 3]"]);
        assert_eq!(replace(&[5], None, 0, Some(5)), ["delete n/a#5", "delete n/a"]);
    }

    #[test]
    fn the_stable_version_outlasts_any_limit() {
        assert_eq!(update(&[5, 3], Some(3), 2), ["delete n/a#5", "copy n/a#9", "list [3, 9]"]);
        assert_eq!(update(&[5], Some(5), 0), ["list [5]"]);
        assert_eq!(update(&[], Some(9), 0), ["copy n/a#9", "list [9]"]);
    }
}

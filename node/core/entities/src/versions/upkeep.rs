//! What an update does to a default history besides adding a version. It encrypts the earlier versions as it does the
//! new one, and deletes the oldest beyond a size and beyond the namespace's quota.

use std::sync::Arc;

use protocol::{
    FullyQualifiedName, codec,
    entity::{
        Action,
        action::INLINE_CODE,
        history::{History, VersionId},
    },
};

use super::{
    HistoryEdit, Retention,
    facts::{FactsByRevision, VersionFacts, read_entity},
    retention::DEFAULT_HISTORY_LEVEL,
};
use crate::{
    CachedSource, Entities, EntityError,
    actions::ENTRY_FOR_DATA,
    quotas::{self, Footprint, Tally},
    rollouts::{Operation, is_app},
};

/// What the versions of a function before its previous one may add to that and the current one.
const MAX_OLDER_BYTES: u64 = 64 << 20;

/// The replacement of `current`, which has the ID `replaced`, by `new`.
pub(crate) struct Upkeep<'a> {
    pub entities: &'a Entities,
    pub replaced: VersionId,
    pub current: &'a Action,
    pub new: &'a Action,
}

impl Upkeep<'_> {
    /// Whether [`Self::run`] needs no disk for an update of `current`, which has this `history`.
    pub fn is_at_hand(entities: &Entities, current: &Action, history: &History) -> bool {
        if Retention::of(entities, current) != Retention::Default {
            return true;
        }
        let source = CachedSource(&entities.0.meta);
        let facts = entities.0.caches.version_facts.read(&source, &current.fqn(), history.versions.iter().copied());
        facts.is_ok_and(|facts| !facts.values().any(|it| it.lacks_current_key(entities.keyring())))
            && quotas::limits_bytes(&source, &current.path.namespace).is_ok_and(|is_limited| !is_limited)
    }

    /// `edit` has the replaced version already, if that is to be kept. Blocks on the store unless [`Self::is_at_hand`].
    pub(super) fn run(&self, edit: &mut HistoryEdit) -> Result<(), EntityError> {
        let rollout = edit.log.as_ref().and_then(|log| log.of(self.new));
        // A restart ends with as many versions as it began with.
        let is_restart = rollout.is_some_and(|it| it.operation == Operation::Restart);
        if Retention::of(self.entities, self.new) != Retention::Default || is_restart {
            return Ok(());
        }
        edit.sort_stable_first();
        let (name, cache) = (self.new.fqn(), &self.entities.0.caches.version_facts);
        let earlier = edit.history.versions.iter().copied().filter(|id| *id != self.replaced);
        let mut stored = Arc::unwrap_or_clone(cache.read(&self.entities.0.meta, &name, earlier)?);
        stored.retain(|revision, _| edit.history.versions.iter().any(|id| id.revision == *revision));
        stored.insert(self.replaced.revision, VersionFacts::of(self.current));
        let stored = Arc::new(stored);

        let mut planned = Arc::clone(&stored);
        if !is_app(self.new) && self.entities.0.groups.has_level(DEFAULT_HISTORY_LEVEL) {
            self.encrypt(edit, &name, &mut planned)?;
            // A rollback adds no code.
            if !edit.is_rollback() {
                self.fit_size(edit, &planned);
            }
        }
        self.fit_quota(edit, &name, &stored, &planned)?;
        // The transaction may fail, so the cache learns of a new encryption only from the store.
        let mut settled = stored;
        if !Arc::ptr_eq(&settled, &planned) {
            Arc::make_mut(&mut settled).retain(|revision, facts| Arc::ptr_eq(facts, &planned[revision]));
        }
        cache.store(&name, settled);
        Ok(())
    }

    /// Without this, an update that encrypts a password or rotates its key would leave the old form in the history. A
    /// version that no longer fits into the transaction is deleted. A canary's stable version is in service, and stays.
    fn encrypt(
        &self,
        edit: &mut HistoryEdit,
        name: &FullyQualifiedName,
        facts: &mut Arc<FactsByRevision>,
    ) -> Result<(), EntityError> {
        let keyring = self.entities.keyring();
        let mut outdated = edit.expendable();
        outdated.retain(|id| facts.get(&id.revision).is_some_and(|it| it.lacks_current_key(keyring)));
        let mut bytes = codec::encoded_len(self.new) + INLINE_CODE.bytes();
        for id in outdated {
            let is_current = id == self.replaced;
            let read =
                if is_current { Some(self.current.clone()) } else { read_entity(&self.entities.0.meta, name, id)? };
            let Some(mut version) = read else { continue };
            let parameters = keyring.relock(version.parameters.clone());
            let has_changed = parameters != version.parameters;
            version.parameters = parameters;
            Arc::make_mut(facts).insert(id.revision, VersionFacts::of(&version));
            if !has_changed {
                continue;
            }
            bytes += codec::encoded_len(&version);
            if bytes <= ENTRY_FOR_DATA as u64 { edit.rewrite(id, version) } else { edit.delete(id) }
        }
        Ok(())
    }

    /// Code that several versions share counts once.
    fn fit_size(&self, edit: &mut HistoryEdit, facts: &FactsByRevision) {
        let footprint = |id: &VersionId| facts.get(&id.revision).map(|it| &it.footprint);
        let Some((previous, older)) = edit.history.versions.split_first() else { return };
        if older.iter().filter_map(footprint).map(Footprint::bytes).sum::<u64>() <= MAX_OLDER_BYTES {
            return;
        }
        let new = Footprint::of_action(self.new);
        let mut tally = Tally::of(footprint(previous).into_iter().chain([&new]));
        let allowed = tally.bytes() + MAX_OLDER_BYTES;
        let fits = |id: &VersionId| {
            footprint(id).into_iter().for_each(|footprint| tally.add(footprint));
            tally.bytes() <= allowed
        };
        let excess: Vec<VersionId> = older.iter().copied().skip_while(fits).collect();
        excess.into_iter().for_each(|id| edit.delete(id));
    }

    /// Deletes the oldest versions until the new one fits into its namespace's quota. `stored` has the replaced version
    /// and all earlier ones as they are, and `planned` as they will be.
    fn fit_quota(
        &self,
        edit: &mut HistoryEdit,
        name: &FullyQualifiedName,
        stored: &FactsByRevision,
        planned: &FactsByRevision,
    ) -> Result<(), EntityError> {
        let Some(free) = quotas::free_bytes(self.entities, &name.path.namespace)? else { return Ok(()) };
        let shared = quotas::shared_with(self.entities, name)?;
        let allowed = Tally::of(stored.values().map(|it| &it.footprint).chain(&shared)).bytes().saturating_add(free);
        let footprint = |id: &VersionId| planned.get(&id.revision).map(|it| &it.footprint);
        let new = Footprint::of_action(self.new);
        let mut tally = Tally::of(edit.history.versions.iter().filter_map(footprint).chain(&shared).chain([&new]));

        let source = edit.log.as_ref().and_then(|log| log.of(self.new)?.source);
        let mut expendable = edit.expendable();
        // The version that an app's rollback copies goes last, because the rollback may fail.
        expendable.sort_by_key(|id| Some(id.version) != source);
        while tally.bytes() > allowed
            && let Some(oldest) = expendable.pop()
        {
            footprint(&oldest).into_iter().for_each(|footprint| tally.remove(footprint));
            edit.delete(oldest);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;

//! How many earlier versions an action keeps.

use std::collections::HashMap;

use protocol::{
    codec,
    entity::{Action, Entity, history::VersionId},
};
use whisp_public_api::settings::KEEP_VERSIONS;

use super::{HistoryEdit, archived, default_history};
use crate::{
    Entities, EntityError,
    quotas::{self, Footprint, Tally},
    rollouts::Operation,
};

const DEFAULT_KEPT: u8 = 10;

impl Entities {
    pub(crate) fn kept_versions(&self, action: &Action) -> u8 {
        self.requested_versions(action).unwrap_or(if default_history::applies_to(action) { DEFAULT_KEPT } else { 0 })
    }

    /// The number that the action's owner or the operator has chosen.
    pub(super) fn requested_versions(&self, action: &Action) -> Option<u8> {
        let own = KEEP_VERSIONS.count(&action.annotations).map(|count| count as u8);
        own.or((*self.0.kept_versions > 0).then_some(*self.0.kept_versions))
    }

    /// Deletes the oldest versions until `new` fits into its namespace's quota, because a history that nobody
    /// asked for must not block a deployment. `new` replaces `current`, which has the ID `replaced`. Blocks on the store.
    pub(super) fn fit_default_history(
        &self,
        edit: &mut HistoryEdit,
        replaced: VersionId,
        current: &Action,
        new: &Action,
    ) -> Result<(), EntityError> {
        if !default_history::applies_to(new) || self.requested_versions(new).is_some() {
            return Ok(());
        }
        // A restart ends with as many versions as it began with.
        if edit.log.as_ref().and_then(|log| log.of(new)).is_some_and(|it| it.operation == Operation::Restart) {
            return Ok(());
        }
        let Some(free) = quotas::free_bytes(self, &new.path.namespace)? else { return Ok(()) };
        let mut tally = Tally::of([&footprint(current)]);
        let mut footprints = HashMap::from([(replaced.revision, footprint(current))]);
        for &id in edit.history.versions.iter().filter(|id| **id != replaced) {
            let earlier = footprint(&archived(&self.0.meta, &new.fqn(), id)?.0);
            tally.add(&earlier);
            footprints.insert(id.revision, earlier);
        }
        quotas::shared_with(self, &new.fqn())?.iter().for_each(|shared| tally.add(shared));
        let allowed = tally.bytes().saturating_add(free);
        tally.add(&footprint(new));
        if !edit.history.versions.contains(&replaced) {
            tally.remove(&footprints[&replaced.revision]);
        }
        let stable = edit.history.canary.map(|canary| canary.stable);
        let source = edit.log.as_ref().and_then(|log| log.of(new)?.source);
        let mut expendable: Vec<VersionId> =
            edit.history.versions.iter().copied().filter(|id| Some(*id) != stable).collect();
        // The version that a rollback copies goes last, because the rollback may fail.
        expendable.sort_by_key(|id| Some(id.version) != source);
        while tally.bytes() > allowed
            && let Some(oldest) = expendable.pop()
        {
            tally.remove(&footprints[&oldest.revision]);
            edit.delete(oldest);
        }
        Ok(())
    }
}

fn footprint(version: &Action) -> Footprint {
    Footprint::of(&codec::encode(&Entity::Action(version.clone())))
}

//! What an update must know of an action's earlier versions. It is cached, so that an update reads none of them.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use protocol::{
    FullyQualifiedName, Revision,
    entity::{
        Action, Entity, Exec,
        history::{VersionId, archive_keys},
    },
};
use whisp_cluster::entities::decode;

use crate::{EntityError, Source, cache::ReadCache, encryption::Keyring, quotas::Footprint};

const CACHE_BYTES: usize = 8 << 20;

#[derive(Debug)]
pub(super) struct VersionFacts {
    pub footprint: Footprint,
    /// The IDs of its parameters' keys. `None` stands for a value in the clear.
    keys: BTreeSet<Option<String>>,
}

pub(super) type FactsByRevision = HashMap<Revision, Arc<VersionFacts>>;

impl VersionFacts {
    pub fn of(version: &Action) -> Arc<Self> {
        // The parameter of a sequence only shows its components.
        let is_sequence = matches!(version.exec, Exec::Sequence { .. });
        let values = version.parameters.0.iter().filter(|parameter| !is_sequence && !parameter.value.is_null());
        let keys = values.map(|parameter| parameter.encryption.clone()).collect();
        Arc::new(Self { footprint: Footprint::of_action(version), keys })
    }

    /// Whether it has a value that is not encrypted with the cluster's current key, if there is one.
    pub fn lacks_current_key(&self, keyring: &Keyring) -> bool {
        keyring.locks() && self.keys.iter().any(|key| key.as_deref() != Some(keyring.current_id()))
    }
}

/// Nothing invalidates an entry, because a revision names the same code and values for good. Only their encryption
/// changes, and whoever renews that reads the version first.
#[derive(Debug)]
pub(crate) struct FactsCache(ReadCache<FullyQualifiedName, Arc<FactsByRevision>>);

impl Default for FactsCache {
    fn default() -> Self {
        Self(ReadCache::new(CACHE_BYTES))
    }
}

impl FactsCache {
    /// Has an entry for each of `versions` that [`read_entity`] finds, and may have others.
    pub(super) fn read(
        &self,
        source: &impl Source,
        name: &FullyQualifiedName,
        versions: impl Iterator<Item = VersionId>,
    ) -> Result<Arc<FactsByRevision>, EntityError> {
        let mut facts = self.0.get(name).unwrap_or_default();
        let unknown: Vec<VersionId> = versions.filter(|id| !facts.contains_key(&id.revision)).collect();
        for &id in &unknown {
            let read = read_entity(source, name, id)?.map(|version| (id.revision, VersionFacts::of(&version)));
            Arc::make_mut(&mut facts).extend(read);
        }
        Ok(facts)
    }

    pub(super) fn store(&self, name: &FullyQualifiedName, facts: Arc<FactsByRevision>) {
        let weight = size_of::<FactsByRevision>() + facts.values().map(|it| it.footprint.weight()).sum::<usize>();
        self.0.insert(self.0.begin(), name.clone(), facts, Vec::new(), weight);
    }
}

/// An earlier version without its code. `None` if it is corrupt or a concurrent write has deleted it, since neither may
/// fail an update.
pub(super) fn read_entity(
    source: &impl Source,
    name: &FullyQualifiedName,
    id: VersionId,
) -> Result<Option<Action>, EntityError> {
    let [key, _] = archive_keys(name, id.revision);
    Ok(source.stored(&key)?.and_then(|stored| match decode(name, &stored.value) {
        Ok(Entity::Action(action)) => Some(action),
        _ => None,
    }))
}

//! What a namespace uses, and what a transaction adds to that. All of it blocks on the store.

use std::{
    collections::{BTreeSet, HashMap},
    ops::ControlFlow,
};

use protocol::{
    EntityName, FullyQualifiedName,
    command::{MetaKey, MetaOp},
    document::{Document, Table},
    entity::{Collection, history::archive_prefix},
    large_file::UnusedUploads,
};
use raft_store::{MetaReader, StoreError};
use whisp_admin_api::Used;

use super::tally::{Footprint, Tally};

const COLLECTIONS: [Collection; 4] =
    [Collection::Actions, Collection::Packages, Collection::Triggers, Collection::Rules];

/// Reads only counters.
pub(super) fn entities(meta: &MetaReader, namespace: &EntityName) -> Result<u64, StoreError> {
    COLLECTIONS.into_iter().map(|collection| meta.count(namespace, collection, None)).sum()
}

/// Reads every entity and earlier version of the namespace, but no code.
pub(super) fn bytes(meta: &MetaReader, namespace: &EntityName) -> Result<u64, StoreError> {
    let mut tally = Tally::default();
    for key in counted_keys(meta, namespace)? {
        stored(meta, &key)?.iter().for_each(|footprint| tally.add(footprint));
    }
    Ok(tally.bytes())
}

pub(super) fn counted_keys(meta: &MetaReader, namespace: &EntityName) -> Result<BTreeSet<MetaKey>, StoreError> {
    let mut keys = version_keys(meta, namespace)?;
    keys.insert(uploads_key(namespace));
    Ok(keys)
}

pub(super) fn uploads_key(namespace: &EntityName) -> MetaKey {
    UnusedUploads::meta_key(&UnusedUploads::key(namespace))
}

/// The keys of the namespace's entities and earlier versions.
pub(crate) fn version_keys(meta: &MetaReader, namespace: &EntityName) -> Result<BTreeSet<MetaKey>, StoreError> {
    let mut keys = BTreeSet::new();
    for collection in COLLECTIONS {
        meta.visit_names(namespace, collection, None, &mut |name| {
            keys.insert(MetaKey::Entity(name));
            ControlFlow::Continue(())
        })?;
    }
    meta.visit_documents(Table::ARCHIVED_ACTIONS, &format!("{namespace}/"), &mut |key, _| {
        keys.insert(MetaKey::Document(Table::ARCHIVED_ACTIONS, key));
        ControlFlow::Continue(())
    })?;
    Ok(keys)
}

/// How much more is used after `ops`; 0 for what stays or shrinks. `sharing` is from [`super::UsedBytesCache::sharing`].
pub(super) fn growth(
    meta: &MetaReader,
    sharing: HashMap<MetaKey, Footprint>,
    ops: &[MetaOp],
) -> Result<Used, StoreError> {
    let written = ops.iter().filter_map(|op| match op {
        MetaOp::Put { key, .. } | MetaOp::Delete(key) | MetaOp::Copy { to: key, .. } => entity_of(key),
        _ => None,
    });
    let mut footprints = sharing;
    for name in BTreeSet::from_iter(written) {
        footprints.extend(versions(meta, &name)?);
    }
    let before = used_by(&footprints);
    for op in ops {
        match op {
            MetaOp::Put { key, value, .. } if counts(key) => _ = footprints.insert(key.clone(), footprint(key, value)),
            MetaOp::Delete(key) => _ = footprints.remove(key),
            MetaOp::Copy { from, to } if counts(to) => {
                let copy = footprints.get(from).cloned();
                footprints.extend(copy.map(|copy| (to.clone(), copy)));
            }
            _ => {}
        }
    }
    let after = used_by(&footprints);
    Ok(Used {
        entities: after.entities.saturating_sub(before.entities),
        bytes: after.bytes.saturating_sub(before.bytes),
    })
}

/// The namespace against whose quota `key` counts.
pub(super) fn charged_to(key: &MetaKey) -> Option<&str> {
    match key {
        MetaKey::Entity(name) => Some(name.path.namespace.as_str()),
        MetaKey::Document(Table::ARCHIVED_ACTIONS | Table::UPLOADS, key) => key.split('/').next(),
        _ => None,
    }
}

fn counts(key: &MetaKey) -> bool {
    charged_to(key).is_some()
}

/// The entity of which `key` stores a version.
pub(super) fn entity_of(key: &MetaKey) -> Option<FullyQualifiedName> {
    match key {
        MetaKey::Entity(name) => Some(name.clone()),
        MetaKey::Document(Table::ARCHIVED_ACTIONS, key) => FullyQualifiedName::parse(key.split_once('#')?.0).ok(),
        _ => None,
    }
}

/// The current and the earlier versions of the entity `name`.
fn versions(meta: &MetaReader, name: &FullyQualifiedName) -> Result<HashMap<MetaKey, Footprint>, StoreError> {
    let mut footprints = HashMap::new();
    let key = MetaKey::Entity(name.clone());
    footprints.extend(stored(meta, &key)?.map(|current| (key, current)));
    meta.visit_documents(Table::ARCHIVED_ACTIONS, &archive_prefix(name), &mut |key, stored| {
        footprints.insert(MetaKey::Document(Table::ARCHIVED_ACTIONS, key), Footprint::of(&stored.value));
        ControlFlow::Continue(())
    })?;
    Ok(footprints)
}

fn used_by(footprints: &HashMap<MetaKey, Footprint>) -> Used {
    let entities = footprints.keys().filter(|key| matches!(key, MetaKey::Entity(_))).count() as u64;
    Used { entities, bytes: Tally::of(footprints.values()).bytes() }
}

pub(super) fn stored(meta: &MetaReader, key: &MetaKey) -> Result<Option<Footprint>, StoreError> {
    Ok(meta.get(key)?.map(|stored| footprint(key, &stored.value)))
}

fn footprint(key: &MetaKey, value: &[u8]) -> Footprint {
    match key {
        MetaKey::Document(Table::UPLOADS, _) => Footprint::of_uploads(value),
        _ => Footprint::of(value),
    }
}

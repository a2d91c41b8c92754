//! What a namespace uses, and what a transaction adds to that. All of it blocks on the store.
//!
//! Each version of an entity takes its stored size plus that of its code and its dependency layer, even if it shares them
//! with another. Toolchains belong to no namespace.

use std::{
    collections::{BTreeSet, HashMap},
    ops::ControlFlow,
};

use protocol::{
    EntityName,
    built::BuildRecord,
    codec,
    command::{MetaKey, MetaOp},
    document::Table,
    entity::{Collection, Entity},
};
use raft_store::{MetaReader, StoreError};
use whisp_admin_api::Used;

const COLLECTIONS: [Collection; 4] =
    [Collection::Actions, Collection::Packages, Collection::Triggers, Collection::Rules];

/// Reads only counters.
pub(super) fn entities(meta: &MetaReader, namespace: &EntityName) -> Result<u64, StoreError> {
    COLLECTIONS.into_iter().map(|collection| meta.count(namespace, collection, None)).sum()
}

/// Reads every entity and earlier version of the namespace, but no code.
pub(super) fn bytes(meta: &MetaReader, namespace: &EntityName) -> Result<u64, StoreError> {
    counted_keys(meta, namespace)?.iter().map(|key| Ok(stored_size(meta, key)?.unwrap_or(0))).sum()
}

/// The keys of the namespace's entities and earlier versions.
pub(super) fn counted_keys(meta: &MetaReader, namespace: &EntityName) -> Result<BTreeSet<MetaKey>, StoreError> {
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

/// How much more is used after `ops`; 0 for what stays or shrinks.
pub(super) fn growth(meta: &MetaReader, ops: &[MetaOp]) -> Result<Used, StoreError> {
    let mut sizes: HashMap<&MetaKey, Option<u64>> = HashMap::new();
    for op in ops {
        let (key, new) = match op {
            MetaOp::Put { key, value, .. } if counts(key) => (key, Some(size(value))),
            MetaOp::Delete(key) if counts(key) => (key, None),
            MetaOp::Copy { from, to } if counts(to) => {
                (to, sizes.get(from).map_or_else(|| stored_size(meta, from), |size| Ok(*size))?)
            }
            _ => continue,
        };
        sizes.insert(key, new);
    }
    let (mut before, mut after) = (Used::default(), Used::default());
    for (key, new) in sizes {
        for (used, size) in [(&mut before, stored_size(meta, key)?), (&mut after, new)] {
            used.entities += u64::from(size.is_some() && matches!(key, MetaKey::Entity(_)));
            used.bytes += size.unwrap_or(0);
        }
    }
    Ok(Used {
        entities: after.entities.saturating_sub(before.entities),
        bytes: after.bytes.saturating_sub(before.bytes),
    })
}

/// The namespace against whose quota `key` counts.
pub(super) fn charged_to(key: &MetaKey) -> Option<&str> {
    match key {
        MetaKey::Entity(name) => Some(name.path.namespace.as_str()),
        MetaKey::Document(Table::ARCHIVED_ACTIONS, key) => key.split('/').next(),
        _ => None,
    }
}

fn counts(key: &MetaKey) -> bool {
    charged_to(key).is_some()
}

pub(super) fn stored_size(meta: &MetaReader, key: &MetaKey) -> Result<Option<u64>, StoreError> {
    Ok(meta.get(key)?.map(|stored| size(&stored.value)))
}

/// A corrupt entity counts without code, and is reported when it is used.
pub(crate) fn size(entity: &[u8]) -> u64 {
    let code = match codec::decode(entity) {
        Ok(Entity::Action(action)) => {
            let layer = BuildRecord::of(&action).and_then(|record| record.layer);
            action.exec.code().map_or(0, |code| code.size) + layer.map_or(0, |layer| layer.size)
        }
        _ => 0,
    };
    entity.len() as u64 + code
}

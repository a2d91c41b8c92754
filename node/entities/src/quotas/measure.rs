//! What a namespace uses, and what a transaction adds to that. All of it blocks on the store.
//!
//! Each version of an entity takes its stored size plus that of its code and its dependency layer, even if it shares them
//! with another. Toolchains belong to no namespace.

use std::{collections::HashMap, ops::ControlFlow};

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
    let (mut names, mut total) = (Vec::new(), 0);
    for collection in COLLECTIONS {
        meta.visit_names(namespace, collection, None, &mut |name| {
            names.push(name);
            ControlFlow::Continue(())
        })?;
    }
    for name in names {
        total += stored_size(meta, &MetaKey::Entity(name))?.unwrap_or(0);
    }
    meta.visit_documents(Table::ARCHIVED_ACTIONS, &format!("{namespace}/"), &mut |_, stored| {
        total += size(&stored.value);
        ControlFlow::Continue(())
    })?;
    Ok(total)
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

fn counts(key: &MetaKey) -> bool {
    matches!(key, MetaKey::Entity(_) | MetaKey::Document(Table::ARCHIVED_ACTIONS, _))
}

fn stored_size(meta: &MetaReader, key: &MetaKey) -> Result<Option<u64>, StoreError> {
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

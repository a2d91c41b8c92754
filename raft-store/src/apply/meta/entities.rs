//! Conditional writes of typed keys, which also maintain the lists and counts of entities.

use std::{collections::BTreeSet, ops::ControlFlow};

use protocol::{
    NodeId, Revision,
    command::{Condition, ListEntry, MetaKey, MetaOp, MetaReply, MetaTxn},
    document::{Document, Table},
    entity::{
        Collection,
        history::{History, archive_keys, archive_prefix},
    },
    hold::HOLD_TABLES,
    names::FullyQualifiedName,
};

use super::{MetaChange, indexes};
use crate::{
    apply::{self, State, scan_prefix},
    error::StoreError,
    key_spaces::{
        CountKey, Counts, KeySpace, List, ListKey, MembershipSpace, PackageList, StoredValue, Values,
        package_code_prefix, package_contents_prefix,
    },
};

/// The tables whose documents are keyed by the name of an app, and deleted with it.
const APP_TABLES: [Table; 6] = [
    Table::APP_ROLLOUTS,
    Table::APP_SCALES,
    Table::APP_SCHEDULES,
    Table::APP_SCHEDULE_SETS,
    Table::APP_INGRESS,
    Table::APP_INCARNATIONS,
];

/// Applies all ops if all conditions hold, and none otherwise.
pub fn write(
    state: &mut impl State,
    revision: Revision,
    txn: &MetaTxn,
    changes: &mut Vec<MetaChange>,
) -> Result<MetaReply, StoreError> {
    for (index, condition) in txn.conditions.iter().enumerate() {
        if !holds(state, condition)? {
            // The size limit of an entry keeps the index within `u32`.
            return Ok(MetaReply::ConditionFailed { index: index as u32 });
        }
    }
    for op in &txn.ops {
        match op {
            MetaOp::Put { key, value, list } => put(state, revision, key, value, *list, changes)?,
            MetaOp::Delete(key) => delete(state, key, changes)?,
            MetaOp::DeletePackageContents(package) => {
                delete_prefixes(state, [package_contents_prefix(package), package_code_prefix(package)], changes)?;
            }
            MetaOp::Reinstate { action, revision, updated_ms } => {
                reinstate(state, action, *revision, *updated_ms, changes)?
            }
            MetaOp::Copy { from, to } => {
                if let Some(stored) = apply::get::<Values>(state, from)? {
                    put(state, revision, to, &stored.value, None, changes)?;
                }
            }
        }
    }
    Ok(MetaReply::Written { revision })
}

fn holds(state: &impl State, condition: &Condition) -> Result<bool, StoreError> {
    Ok(match condition {
        Condition::Absent(key) => apply::get::<Values>(state, key)?.is_none(),
        Condition::Exists(key) => apply::get::<Values>(state, key)?.is_some(),
        Condition::At(key, revision) => {
            apply::get::<Values>(state, key)?.is_some_and(|stored| stored.revision == *revision)
        }
        Condition::PackageEmpty(package) => {
            let mut empty = true;
            scan_prefix(state, &package_contents_prefix(package), &mut |_, _| {
                empty = false;
                Ok(ControlFlow::Break(()))
            })?;
            empty
        }
        Condition::Voters(expected) => voters(state)? == *expected,
    })
}

/// The applied voters in ascending order. During joint consensus, these are the voters of both configurations.
fn voters(state: &impl State) -> Result<Vec<NodeId>, StoreError> {
    let stored = apply::get::<MembershipSpace>(state, &())?;
    let voters: BTreeSet<u64> = stored.into_iter().flat_map(|stored| stored.membership.voters).flatten().collect();
    Ok(voters.into_iter().map(NodeId).collect())
}

fn put(
    state: &mut impl State,
    revision: Revision,
    key: &MetaKey,
    value: &[u8],
    list: Option<ListEntry>,
    changes: &mut Vec<MetaChange>,
) -> Result<(), StoreError> {
    // Only entities are listed, so the list entry of any other key is ignored.
    let list = list.filter(|_| matches!(key, MetaKey::Entity(_)));
    let new = StoredValue { revision, list, value: value.to_vec() };
    // Other values can be large, and have no entry in a list or an index.
    let is_indexed = matches!(key, MetaKey::Entity(_) | MetaKey::Document(Table::AUDIT, _));
    let old = if is_indexed { apply::get::<Values>(state, key)? } else { None };
    indexes::update(state, key, old.as_ref(), Some(&new))?;
    unlist(state, key, old.and_then(|old| old.list))?;
    if let (MetaKey::Entity(name), Some(entry)) = (key, list) {
        enlist(state, name, entry)?;
    }
    apply::put::<Values>(state, key, &new);
    changes.push(MetaChange::Put { key: key.clone(), revision, value: value.into() });
    Ok(())
}

fn reinstate(
    state: &mut impl State,
    name: &FullyQualifiedName,
    revision: Revision,
    updated_ms: u64,
    changes: &mut Vec<MetaChange>,
) -> Result<(), StoreError> {
    let [archived_action, archived_code] = archive_keys(name, revision);
    let Some(action) = apply::get::<Values>(state, &archived_action)? else { return Ok(()) };
    let list = Some(ListEntry { collection: Collection::Actions, updated_ms });
    put(state, revision, &MetaKey::Entity(name.clone()), &action.value, list, changes)?;
    let code_key = MetaKey::Code(name.clone());
    match apply::get::<Values>(state, &archived_code)? {
        Some(code) => put(state, revision, &code_key, &code.value, None, changes),
        None => delete(state, &code_key, changes),
    }
}

fn delete(state: &mut impl State, key: &MetaKey, changes: &mut Vec<MetaChange>) -> Result<(), StoreError> {
    if let Some(old) = apply::get::<Values>(state, key)? {
        indexes::update(state, key, Some(&old), None)?;
        unlist(state, key, old.list)?;
        apply::delete::<Values>(state, key);
        changes.push(MetaChange::Deleted(key.clone()));
        if let MetaKey::Entity(name) = key {
            delete_history(state, name, changes)?;
            // These tables are empty below their feature levels, so replicas that lack this step reach the same state.
            for table in APP_TABLES {
                delete(state, &MetaKey::Document(table, name.to_string()), changes)?;
            }
        }
    }
    Ok(())
}

/// Also deletes holds. Neither exists below its feature level, so replicas that lack this step reach the same state.
fn delete_history(
    state: &mut impl State,
    name: &FullyQualifiedName,
    changes: &mut Vec<MetaChange>,
) -> Result<(), StoreError> {
    delete(state, &History::meta_key(&name.to_string()), changes)?;
    let prefixes = HOLD_TABLES.map(|table| Values::key(&MetaKey::Document(table, archive_prefix(name))));
    delete_prefixes(state, prefixes, changes)
}

fn delete_prefixes(
    state: &mut impl State,
    prefixes: impl IntoIterator<Item = Vec<u8>>,
    changes: &mut Vec<MetaChange>,
) -> Result<(), StoreError> {
    let mut keys = Vec::new();
    for prefix in prefixes {
        scan_prefix(state, &prefix, &mut |key, _| {
            keys.push(apply::key::<Values>(key)?);
            Ok(ControlFlow::Continue(()))
        })?;
    }
    keys.iter().try_for_each(|key| delete(state, key, changes))
}

/// Removes the current value of `key` from its lists and counts.
fn unlist(state: &mut impl State, key: &MetaKey, entry: Option<ListEntry>) -> Result<(), StoreError> {
    let (MetaKey::Entity(name), Some(entry)) = (key, entry) else { return Ok(()) };
    let place = list_key(name, entry);
    apply::delete::<List>(state, &place);
    if place.package.is_some() {
        apply::delete::<PackageList>(state, &place);
    }
    for key in counted_in(place) {
        match apply::get::<Counts>(state, &key)?.unwrap_or(0) {
            0 | 1 => apply::delete::<Counts>(state, &key),
            n => apply::put::<Counts>(state, &key, &(n - 1)),
        }
    }
    Ok(())
}

fn enlist(state: &mut impl State, name: &FullyQualifiedName, entry: ListEntry) -> Result<(), StoreError> {
    let place = list_key(name, entry);
    apply::put::<List>(state, &place, &());
    if place.package.is_some() {
        apply::put::<PackageList>(state, &place, &());
    }
    for key in counted_in(place) {
        let n = apply::get::<Counts>(state, &key)?.unwrap_or(0);
        apply::put::<Counts>(state, &key, &(n + 1));
    }
    Ok(())
}

pub(super) fn list_key(name: &FullyQualifiedName, entry: ListEntry) -> ListKey {
    ListKey {
        namespace: name.path.namespace.clone(),
        collection: entry.collection,
        updated_ms: entry.updated_ms,
        package: name.path.package.clone(),
        name: name.name.clone(),
    }
}

/// The counts that include the entity at `place`: its namespace's, and its package's if it has one.
fn counted_in(place: ListKey) -> impl Iterator<Item = CountKey> {
    let ListKey { namespace, collection, package, .. } = place;
    let whole = CountKey { namespace: namespace.clone(), collection, package: None };
    let packaged = package.map(|package| CountKey { namespace, collection, package: Some(package) });
    std::iter::once(whole).chain(packaged)
}

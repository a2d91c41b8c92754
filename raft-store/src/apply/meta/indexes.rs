//! The indexes of apps and of audit entries, which exist from level 7.

use std::ops::ControlFlow;

use protocol::{
    Revision, app, codec,
    command::MetaKey,
    document::Table,
    entity::{Collection, Entity},
    level::FeatureLevel,
};

use super::entities::list_key;
use crate::{
    apply::{self, ReadState, State, scan_prefix},
    error::StoreError,
    key_spaces::{AppList, AuditOrder, KeySpace, ListKey, StoredValue, Values, entities_prefix},
    legacy::Rules,
};

/// What the indexes hold for one value.
enum IndexEntry<'a> {
    App(ListKey),
    Audit { key: &'a str, revision: Revision },
}

/// Whether the indexes are complete.
pub fn exist(state: &impl ReadState) -> Result<bool, StoreError> {
    let stored = apply::get::<Values>(state, &MetaKey::Setting(FeatureLevel::SETTING.to_owned()))?;
    Ok(stored.is_some_and(|stored| has_indexes(&stored.value)))
}

/// Follows the change of `key` from `old` to `new`, which must not be written yet.
pub(super) fn update(
    state: &mut impl State,
    key: &MetaKey,
    old: Option<&StoredValue>,
    new: Option<&StoredValue>,
) -> Result<(), StoreError> {
    if matches!(key, MetaKey::Setting(name) if name == FeatureLevel::SETTING) {
        let begins = new.is_some_and(|new| has_indexes(&new.value)) && !exist(state)?;
        return if begins { build(state) } else { Ok(()) };
    }
    let [old, new] = [old, new].map(|stored| IndexEntry::of(key, stored?));
    if (old.is_some() || new.is_some()) && exist(state)? {
        old.iter().flat_map(IndexEntry::keys_and_values).for_each(|(key, _)| state.delete(key));
        new.iter().flat_map(IndexEntry::keys_and_values).for_each(|(key, value)| state.put(key, value));
    }
    Ok(())
}

fn has_indexes(level: &[u8]) -> bool {
    codec::decode::<FeatureLevel>(level).is_ok_and(|level| Rules::at(level).has_indexes)
}

/// Indexes what earlier levels have stored.
fn build(state: &mut impl State) -> Result<(), StoreError> {
    let mut entries: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
    for prefix in [entities_prefix(), Values::key(&MetaKey::Document(Table::AUDIT, String::new()))] {
        scan_prefix(state, &prefix, &mut |key, value| {
            let (key, stored) = (apply::key::<Values>(key)?, apply::value::<Values>(value)?);
            entries.extend(IndexEntry::of(&key, &stored).iter().flat_map(IndexEntry::keys_and_values));
            Ok(ControlFlow::Continue(()))
        })?;
    }
    entries.into_iter().for_each(|(key, value)| state.put(key, value));
    Ok(())
}

impl<'a> IndexEntry<'a> {
    fn of(key: &'a MetaKey, stored: &StoredValue) -> Option<Self> {
        match key {
            MetaKey::Document(Table::AUDIT, key) => Some(Self::Audit { key, revision: stored.revision }),
            MetaKey::Entity(name) => {
                let listed = stored.list.filter(|entry| entry.collection == Collection::Actions)?;
                let Entity::Action(action) = codec::decode(&stored.value).ok()? else { return None };
                // Only the annotation decides, because releases differ in which apps they find valid.
                action.annotations.get(app::ANNOTATION).map(|_| Self::App(list_key(name, listed)))
            }
            _ => None,
        }
    }

    fn keys_and_values(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        match self {
            Self::App(place) => vec![(AppList::key(place), codec::encode(&()))],
            Self::Audit { key, revision } => {
                let own_trail = key.split_inclusive('/').next().unwrap_or_default();
                let entry = |trail: &str| (AuditOrder::key(&(trail.to_owned(), *revision)), codec::encode(key));
                vec![entry(own_trail), entry("")]
            }
        }
    }
}

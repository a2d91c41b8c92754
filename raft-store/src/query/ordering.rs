//! Reads the ordering keys that have unfinished work. It reads the head of each list, and no payloads.

use std::{collections::BTreeMap, ops::ControlFlow};

use protocol::{
    ActivationId, EntityName,
    cancel::Active,
    ordering::status::{KeyPage, KeyQuery, KeyStatus, Predecessor},
};

use super::active;
use crate::{
    apply::{self, ReadState, scan_prefix},
    error::StoreError,
    key_spaces::{KeySpace, OrderEntries, OrderEntry, OrderList, OrderListKey, OrderLists, Retries, UnfinishedSpace},
    keys::KeyWriter,
};

/// The keys that `query` selects.
pub(crate) fn page(state: &impl ReadState, query: &KeyQuery) -> Result<KeyPage, StoreError> {
    if let (Some(action), Some(key)) = (&query.action, &query.key) {
        let mut ranking = Ranking::new(query.limit);
        let key: OrderListKey = (query.namespace.clone(), action.to_string(), key.clone());
        if let Some(list) = apply::get::<OrderLists>(state, &key)? {
            ranking.add(state, key, list)?;
        }
        return ranking.into_page(state);
    }
    let mut prefix = KeyWriter::new(OrderLists::NUMBER);
    prefix.text(query.namespace.as_str());
    if let Some(action) = &query.action {
        prefix.text(&action.to_string());
    }
    scan(state, &prefix.finish(), query.key.as_deref(), query.limit)
}

/// The keys of all namespaces.
pub(crate) fn page_of_shard(state: &impl ReadState, limit: u32) -> Result<KeyPage, StoreError> {
    scan(state, &[OrderLists::NUMBER], None, limit)
}

/// What `id` waits for, if it is blocked work of `namespace`.
pub(crate) fn predecessor(
    state: &impl ReadState,
    namespace: &EntityName,
    id: ActivationId,
) -> Result<Option<Predecessor>, StoreError> {
    let unfinished = apply::get::<UnfinishedSpace>(state, &id)?;
    if !unfinished.is_some_and(|work| work.is_blocked && work.namespace == *namespace) {
        return Ok(None);
    }
    predecessor_of(state, &entry_of(state, id)?)
}

fn scan(state: &impl ReadState, prefix: &[u8], only_key: Option<&str>, limit: u32) -> Result<KeyPage, StoreError> {
    let mut ranking = Ranking::new(limit);
    scan_prefix(state, prefix, &mut |key, value| {
        let key = apply::key::<OrderLists>(key)?;
        if only_key.is_none_or(|only| only == key.2) {
            ranking.add(state, key, apply::value::<OrderLists>(value)?)?;
        }
        Ok(ControlFlow::Continue(()))
    })?;
    ranking.into_page(state)
}

/// Counts lists, and keeps the `limit` whose heads were accepted first.
struct Ranking {
    limit: usize,
    oldest: BTreeMap<(ActivationId, OrderListKey), (OrderList, OrderEntry)>,
    totals: KeyPage,
}

impl Ranking {
    fn new(limit: u32) -> Self {
        Self { limit: limit as usize, oldest: BTreeMap::new(), totals: KeyPage::default() }
    }

    fn add(&mut self, state: &impl ReadState, key: OrderListKey, list: OrderList) -> Result<(), StoreError> {
        self.totals.keys += 1;
        self.totals.waiting += u64::from(list.len.saturating_sub(1));
        let head = entry_of(state, list.head)?;
        self.oldest.insert((head.accepted_as, key), (list, head));
        if self.oldest.len() > self.limit {
            self.oldest.pop_last();
        }
        Ok(())
    }

    fn into_page(self, state: &impl ReadState) -> Result<KeyPage, StoreError> {
        let mut page = self.totals;
        for ((accepted_as, (namespace, _, key)), (list, head)) in self.oldest {
            let waits_for = predecessor_of(state, &head)?;
            page.oldest.push(KeyStatus {
                namespace,
                action: head.terms.action,
                key,
                count: list.len,
                head: describe(state, list.head)?,
                since_ms: accepted_as.unix_ms(),
                attempt: apply::get::<Retries>(state, &list.head)?.map_or(1, |retry| retry.number),
                waits_for,
            });
        }
        Ok(page)
    }
}

fn predecessor_of(state: &impl ReadState, entry: &OrderEntry) -> Result<Option<Predecessor>, StoreError> {
    let mut lists = entry.terms.keys.as_slice().iter().zip(&entry.links);
    let Some((key, previous)) = lists.find_map(|(key, links)| Some((key, links.previous?))) else { return Ok(None) };
    Ok(Some(Predecessor { key: key.clone(), activation_id: describe(state, previous)?.root.id }))
}

fn entry_of(state: &impl ReadState, id: ActivationId) -> Result<OrderEntry, StoreError> {
    apply::get::<OrderEntries>(state, &id)?.ok_or_else(|| incomplete(id))
}

fn describe(state: &impl ReadState, id: ActivationId) -> Result<Active, StoreError> {
    let unfinished = apply::get::<UnfinishedSpace>(state, &id)?.ok_or_else(|| incomplete(id))?;
    active::describe(state, id, &unfinished)?.ok_or_else(|| incomplete(id))
}

fn incomplete(id: ActivationId) -> StoreError {
    StoreError::Unreadable { what: format!("ordered activation {id}"), cause: "a part of it is missing".to_owned() }
}

//! Reads a page of an audit trail.

use std::{collections::BTreeMap, ops::ControlFlow};

use protocol::{Revision, command::MetaKey, document::Table};

use super::meta::{Stored, stored};
use crate::{
    apply::{self, ReadState, after_prefix, meta::indexes, scan_prefix},
    error::StoreError,
    key_spaces::{AuditOrder, KeySpace, Values, text_prefix},
};

pub(crate) fn page(
    state: &impl ReadState,
    trail: &str,
    before: Option<Revision>,
    limit: usize,
) -> Result<Vec<(String, Stored)>, StoreError> {
    let before = before.unwrap_or(Revision(u64::MAX));
    if !indexes::exist(state)? {
        return page_without_index(state, trail, before, limit);
    }
    let from = after_prefix(&AuditOrder::key(&(trail.to_owned(), before)));
    let mut page: Vec<(String, Stored)> = Vec::new();
    state.scan(&from, &after_prefix(&text_prefix(AuditOrder::NUMBER, trail)), &mut |_, value| {
        let key = apply::value::<AuditOrder>(value)?;
        let entry = stored(state, &MetaKey::Document(Table::AUDIT, key.clone()))?;
        page.extend(entry.map(|entry| (key, entry)));
        Ok(if page.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(page)
}

fn page_without_index(
    state: &impl ReadState,
    trail: &str,
    before: Revision,
    limit: usize,
) -> Result<Vec<(String, Stored)>, StoreError> {
    let mut newest: BTreeMap<Revision, (String, Stored)> = BTreeMap::new();
    scan_prefix(state, &Values::key(&MetaKey::Document(Table::AUDIT, trail.to_owned())), &mut |key, value| {
        let entry = apply::value::<Values>(value)?;
        if let MetaKey::Document(_, key) = apply::key::<Values>(key)?
            && entry.revision < before
        {
            newest.insert(entry.revision, (key, Stored { revision: entry.revision, value: entry.value }));
        }
        if newest.len() > limit {
            newest.pop_first();
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(newest.into_values().rev().collect())
}

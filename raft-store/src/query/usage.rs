//! Reads usage totals.

use std::ops::ControlFlow;

use protocol::usage::{Totals, UsageKey, UsageQuery};

use crate::{
    apply::{self, ReadState, after_prefix},
    error::StoreError,
    key_spaces::{KeySpace, Usage, usage_prefix},
};

/// One page of `query`. Seeks once per day, so the caller bounds their number.
pub(crate) fn page(state: &impl ReadState, query: &UsageQuery) -> Result<Vec<(UsageKey, Totals)>, StoreError> {
    // The smallest key after the previous page.
    let resume = query.after.as_ref().map(|key| [Usage::key(key), vec![0]].concat()).unwrap_or_default();
    let first_day = query.after.as_ref().map_or(query.first_day, |key| key.day.max(query.first_day));
    let (mut rows, limit) = (Vec::new(), query.limit as usize);
    for day in first_day..=query.last_day {
        if rows.len() >= limit {
            break;
        }
        let prefix = usage_prefix(day, query.namespace.as_ref());
        let (from, to) = (prefix.as_slice().max(resume.as_slice()), after_prefix(&prefix));
        if from >= to.as_slice() {
            continue;
        }
        state.scan(from, &to, &mut |key, value| {
            rows.push((apply::key::<Usage>(key)?, apply::value::<Usage>(value)?));
            Ok(if rows.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
    }
    Ok(rows)
}

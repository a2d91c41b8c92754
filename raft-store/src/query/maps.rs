//! Reads maps and their outcomes.

use std::ops::ControlFlow;

use protocol::{
    ActivationId, EntityName,
    map::{
        Map, MapUsage,
        query::{MapAnswer, MapQuery, ResultPage, ResultQuery},
    },
};

use crate::{
    apply::{self, ReadState, after_prefix},
    error::StoreError,
    key_spaces::{KeySpace, MapExpiries, MapFailures, MapItem, MapItems, MapOutcomes, MapUsages, Maps, map_prefix},
};

/// A page ends once its results have this many bytes.
const PAGE_BYTES: usize = 1 << 20;
const OLDEST: ActivationId = ActivationId::from_bytes([0; 16]);
const NEWEST: ActivationId = ActivationId::from_bytes([0xff; 16]);

pub(crate) fn read(state: &impl ReadState, namespace: &EntityName, query: MapQuery) -> Result<MapAnswer, StoreError> {
    let find = |id| apply::get::<Maps>(state, &(namespace.clone(), id));
    Ok(match query {
        MapQuery::One(id) => MapAnswer::One(find(id)?.map(Box::new)),
        MapQuery::List { before, limit } => {
            let key = |id| Maps::key(&(namespace.clone(), id));
            let from = [key(before.unwrap_or(NEWEST)), vec![0]].concat();
            let rows = first_rows::<Maps>(state, &from, &key(OLDEST), limit)?;
            MapAnswer::List(rows.into_iter().map(|(_, map)| map).collect())
        }
        MapQuery::Results(query) => {
            let page = find(query.id)?.map(|map| results(state, map, query)).transpose()?;
            MapAnswer::Results(page.map(Box::new))
        }
        MapQuery::Usage => MapAnswer::Usage(apply::get::<MapUsages>(state, namespace)?.unwrap_or_default()),
    })
}

fn results(state: &impl ReadState, map: Map, query: ResultQuery) -> Result<ResultPage, StoreError> {
    let has_ended = map.state.has_ended();
    // Skipping must not pass an input that may yet fail.
    let end = if query.omits_successes && !has_ended { first_unfinished(state, &map)? } else { map.total };
    let (mut outcomes, mut bytes) = (Vec::new(), 0);
    let mut index = query.from;
    loop {
        if query.omits_successes && index < end {
            index = next_unsuccessful(state, &map, index)?.min(end);
        }
        if index >= end || outcomes.len() >= query.limit as usize || bytes >= PAGE_BYTES {
            break;
        }
        let stored = apply::get::<MapOutcomes>(state, &(map.id, index))?;
        let outcome = stored.filter(|outcome| outcome.is_success() || outcome.run == map.run);
        if outcome.is_none() && !has_ended {
            break;
        }
        bytes += outcome.as_ref().map_or(0, |outcome| outcome.result.as_str().len());
        outcomes.push((index, outcome));
        index += 1;
    }
    let next = (!has_ended || index < map.total).then_some(index);
    Ok(ResultPage { map, outcomes, next })
}

fn first_unfinished(state: &impl ReadState, map: &Map) -> Result<u32, StoreError> {
    Ok(window(state, map)?.into_iter().flat_map(|(_, item)| item.inputs).fold(map.progress.cursor, u32::min))
}

/// The first index from `from` on whose input has failed, was stopped or has never been in an item. It may be the total.
pub(crate) fn next_unsuccessful(state: &impl ReadState, map: &Map, from: u32) -> Result<u32, StoreError> {
    if from >= map.fed {
        return Ok(from);
    }
    let key = |index| MapFailures::key(&(map.id, index));
    let failure = first_rows::<MapFailures>(state, &key(from), &key(map.fed), 1)?.pop();
    Ok(failure.map_or(map.fed, |((_, index), ())| index))
}

/// The unfinished items of `map`. This passes the tombstones of ended items, so it must not run for each item.
pub(crate) fn window(state: &impl ReadState, map: &Map) -> Result<Vec<(ActivationId, MapItem)>, StoreError> {
    let prefix = map_prefix(MapItems::NUMBER, map.id);
    let rows = first_rows::<MapItems>(state, &prefix, &after_prefix(&prefix), map.progress.active)?;
    Ok(rows.into_iter().map(|((_, id), item)| (id, item)).collect())
}

/// Up to `limit` maps that have expired before `now_ms`.
pub(crate) fn expired(
    state: &impl ReadState,
    now_ms: u64,
    limit: u32,
) -> Result<Vec<(EntityName, ActivationId)>, StoreError> {
    let rows = first_rows::<MapExpiries>(state, &[MapExpiries::NUMBER], &MapExpiries::key(&(now_ms, OLDEST)), limit)?;
    Ok(rows.into_iter().map(|((_, id), namespace)| (namespace, id)).collect())
}

/// The usage of each namespace that has a map.
pub(crate) fn usages(state: &impl ReadState) -> Result<Vec<(EntityName, MapUsage)>, StoreError> {
    first_rows::<MapUsages>(state, &[MapUsages::NUMBER], &[MapUsages::NUMBER + 1], u32::MAX)
}

/// The maps that upload or run. They are mostly the newest of their namespace, so the scan is short.
pub(crate) fn unfinished(state: &impl ReadState) -> Result<Vec<Map>, StoreError> {
    let mut maps = Vec::new();
    for (namespace, usage) in usages(state)?.into_iter().filter(|(_, usage)| usage.unfinished() > 0) {
        let key = |id| Maps::key(&(namespace.clone(), id));
        let wanted = maps.len() + usage.unfinished() as usize;
        state.scan(&key(NEWEST), &key(OLDEST), &mut |_, value| {
            maps.extend(Some(apply::value::<Maps>(value)?).filter(|map| !map.state.has_ended()));
            Ok(if maps.len() < wanted { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
    }
    Ok(maps)
}

type Row<S> = (<S as KeySpace>::Key, <S as KeySpace>::Value);

fn first_rows<S: KeySpace>(
    state: &impl ReadState,
    from: &[u8],
    to: &[u8],
    limit: u32,
) -> Result<Vec<Row<S>>, StoreError> {
    let mut rows = Vec::new();
    if limit > 0 {
        state.scan(from, to, &mut |key, value| {
            rows.push((apply::key::<S>(key)?, apply::value::<S>(value)?));
            Ok(if rows.len() < limit as usize { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
    }
    Ok(rows)
}

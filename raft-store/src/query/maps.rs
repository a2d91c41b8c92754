//! Reads maps and their items. `results` reads their outcomes.

mod results;

use std::ops::ControlFlow;

use protocol::{
    ActivationId, EntityName,
    map::{
        Map, MapState, MapUsage, SharedParameters,
        query::{ItemPlace, MapAnswer, MapQuery, MapReport, PageQuery, UnfinishedItem},
        run::RunState,
        share::ShareLimits,
    },
};

use crate::{
    apply::activations::payloads,
    apply::{self, ReadState, after_prefix},
    error::StoreError,
    key_spaces::{
        HALVES, KeySpace, MapDeferred, MapExpiries, MapFailures, MapItem, MapItems, MapParameters, MapRuns, MapShares,
        MapTemplates, MapUsages, MapWakes, MapWindows, Maps, WindowItem, map_prefix,
    },
};

/// The number of unfinished items in a report.
const REPORTED_ITEMS: usize = 10;
const OLDEST: ActivationId = ActivationId::from_bytes([0; 16]);
const NEWEST: ActivationId = ActivationId::from_bytes([0xff; 16]);

pub(crate) fn read(state: &impl ReadState, namespace: &EntityName, query: MapQuery) -> Result<MapAnswer, StoreError> {
    let find = |id| apply::get::<Maps>(state, &(namespace.clone(), id));
    let report = |id| find(id)?.map(|map| report_of(state, map)).transpose();
    let page = |query: PageQuery| report(query.results.id)?.map(|it| results::page(state, it, &query)).transpose();
    Ok(match query {
        MapQuery::One(id) => MapAnswer::One(find(id)?.map(Box::new)),
        MapQuery::List { before, limit } => MapAnswer::List(list(state, namespace, before, limit)?),
        MapQuery::Results(results) => {
            MapAnswer::Results(page(PageQuery { results, indexes: None })?.map(|page| Box::new(page.into())))
        }
        MapQuery::Usage => MapAnswer::Usage(apply::get::<MapUsages>(state, namespace)?.unwrap_or_default()),
        MapQuery::Report(id) => {
            let with_items = |report: MapReport| oldest_items(state, &report).map(|items| Box::new((report, items)));
            MapAnswer::Report(report(id)?.map(with_items).transpose()?)
        }
        MapQuery::Reports { before, limit } => {
            let maps = list(state, namespace, before, limit)?;
            MapAnswer::Reports(maps.into_iter().map(|map| report_of(state, map)).collect::<Result<_, _>>()?)
        }
        MapQuery::Page(query) => MapAnswer::Page(page(query)?.map(Box::new)),
        MapQuery::Parameters { id, run } => match find(id)? {
            Some(map) if map.run == run => MapAnswer::Parameters(parameters(state, id)?),
            _ => MapAnswer::Parameters(None),
        },
        MapQuery::Running => {
            let usage = apply::get::<MapUsages>(state, namespace)?.unwrap_or_default();
            let running =
                unfinished_of(state, namespace, &usage)?.into_iter().filter(|it| it.state == MapState::Running);
            MapAnswer::Running(running.map(|map| map.id).collect())
        }
        MapQuery::Caller(id) => {
            let template = find(id)?.map(|_| apply::get::<MapTemplates>(state, &id)).transpose()?.flatten();
            MapAnswer::Caller(template.map(|template| template.item.work.caller.principal))
        }
    })
}

fn list(
    state: &impl ReadState,
    namespace: &EntityName,
    before: Option<ActivationId>,
    limit: u32,
) -> Result<Vec<Map>, StoreError> {
    let key = |id| Maps::key(&(namespace.clone(), id));
    let from = [key(before.unwrap_or(NEWEST)), vec![0]].concat();
    Ok(first_rows::<Maps>(state, &from, &key(OLDEST), limit)?.into_iter().map(|(_, map)| map).collect())
}

fn report_of(state: &impl ReadState, map: Map) -> Result<MapReport, StoreError> {
    let mut run = apply::get::<MapRuns>(state, &map.id)?;
    if let Some(run) = run.as_mut().filter(|_| map.state == MapState::Running) {
        let share = apply::get::<MapShares>(state, &map.namespace)?.unwrap_or_default();
        run.wait = run.wait.or(share.wait_of(map.id));
    }
    Ok(MapReport { map, run })
}

fn parameters(state: &impl ReadState, map: ActivationId) -> Result<Option<SharedParameters>, StoreError> {
    match apply::get::<MapParameters>(state, &map)? {
        None => Ok(apply::get::<MapTemplates>(state, &map)?.and_then(|template| template.parameters)),
        stored => Ok(stored),
    }
}

/// The items with the lowest unfinished inputs.
fn oldest_items(state: &impl ReadState, MapReport { map, run }: &MapReport) -> Result<Vec<UnfinishedItem>, StoreError> {
    let accepted = window(state, map, run.as_ref())?.into_iter().map(|(id, entry)| (entry.item, Ok(id)));
    let waiting = deferred(state, map.id, run.as_ref())?.into_iter().map(|((_, due_ms, _), item)| (item, Err(due_ms)));
    let mut items: Vec<(MapItem, Result<ActivationId, u64>)> = accepted.chain(waiting).collect();
    items.sort_unstable_by_key(|(item, _)| item.inputs.first().copied());
    let describe = |(item, id_or_due): (MapItem, Result<ActivationId, u64>)| {
        let place = match id_or_due {
            Ok(id) => {
                let record = payloads::if_lost(state, &item.step.unwrap_or(id))?;
                ItemPlace::Accepted { id, action: record.map(|record| record.filter_name).unwrap_or_default() }
            }
            Err(due_ms) => ItemPlace::Deferred { due_ms },
        };
        let index = item.inputs.first().copied().unwrap_or_default();
        Ok(UnfinishedItem { index, inputs: item.inputs.len() as u32, retries: item.retries, place })
    };
    items.into_iter().take(REPORTED_ITEMS).map(describe).collect()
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

/// The items of `map` that are accepted work. `run` is `None` for a run from level 5. This passes the tombstones of ended
/// items, so it must not run for each item.
pub(crate) fn window(
    state: &impl ReadState,
    map: &Map,
    run: Option<&RunState>,
) -> Result<Vec<(ActivationId, WindowItem)>, StoreError> {
    if let Some(run) = run {
        return first_window_items(state, map.id, run, map.progress.active);
    }
    let prefix = map_prefix(MapItems::NUMBER, map.id);
    let rows = first_rows::<MapItems>(state, &prefix, &after_prefix(&prefix), map.progress.active)?;
    Ok(rows.into_iter().map(|((_, id), item)| (id, WindowItem { item, bytes: 0 })).collect())
}

pub(crate) fn first_window_item(
    state: &impl ReadState,
    map: ActivationId,
    run: &RunState,
) -> Result<Option<ActivationId>, StoreError> {
    Ok(first_window_items(state, map, run, 1)?.pop().map(|(id, _)| id))
}

fn first_window_items(
    state: &impl ReadState,
    map: ActivationId,
    run: &RunState,
    limit: u32,
) -> Result<Vec<(ActivationId, WindowItem)>, StoreError> {
    let from = MapWindows::key(&(map, run.window_start.unwrap_or(OLDEST)));
    let rows = first_rows::<MapWindows>(state, &from, &MapWindows::key(&(map, NEWEST)), limit)?;
    Ok(rows.into_iter().map(|((_, id), item)| (id, item)).collect())
}

/// The halves of `map` that wait for a slot, and its items in backoff.
pub(crate) fn deferred(
    state: &impl ReadState,
    map: ActivationId,
    run: Option<&RunState>,
) -> Result<Vec<Row<MapDeferred>>, StoreError> {
    let Some(run) = run else { return Ok(Vec::new()) };
    let key = |position| MapDeferred::key(&(map, HALVES, position));
    let mut rows = first_rows::<MapDeferred>(state, &key(0), &key(run.halves), run.halves)?;
    rows.extend(first_backoffs(state, map, run, u32::MAX)?);
    Ok(rows)
}

/// Up to `limit` items of `map` in backoff, the earliest first.
pub(crate) fn first_backoffs(
    state: &impl ReadState,
    map: ActivationId,
    run: &RunState,
    limit: u32,
) -> Result<Vec<Row<MapDeferred>>, StoreError> {
    let Some(due_ms) = run.next_due_ms else { return Ok(Vec::new()) };
    let end = after_prefix(&map_prefix(MapDeferred::NUMBER, map));
    first_rows::<MapDeferred>(state, &MapDeferred::key(&(map, due_ms, 0)), &end, limit)
}

/// Up to `limit` maps that wait for a time up to `until_ms`.
pub(crate) fn due_wakes(
    state: &impl ReadState,
    until_ms: u64,
    limit: u32,
) -> Result<Vec<(EntityName, ActivationId)>, StoreError> {
    let rows = first_rows::<MapWakes>(state, &[MapWakes::NUMBER], &MapWakes::key(&(until_ms, NEWEST)), limit)?;
    Ok(rows.into_iter().map(|((_, id), namespace)| (namespace, id)).collect())
}

pub(crate) fn next_wake_ms(state: &impl ReadState) -> Result<Option<u64>, StoreError> {
    let first = first_rows::<MapWakes>(state, &[MapWakes::NUMBER], &[MapWakes::NUMBER + 1], 1)?.pop();
    Ok(first.map(|((due_ms, _), _)| due_ms))
}

/// What the running maps of `namespace` have recently used of its rate.
pub(crate) fn items_per_minute(state: &impl ReadState, namespace: &EntityName, now_ms: u64) -> Result<u32, StoreError> {
    if apply::get::<MapUsages>(state, namespace)?.is_none_or(|usage| usage.running == 0) {
        return Ok(0);
    }
    Ok(apply::get::<MapShares>(state, namespace)?.map_or(0, |share| share.items_per_minute(now_ms)))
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

/// The maps that upload or run.
pub(crate) fn unfinished(state: &impl ReadState) -> Result<Vec<Map>, StoreError> {
    let mut maps = Vec::new();
    for (namespace, usage) in usages(state)? {
        maps.extend(unfinished_of(state, &namespace, &usage)?);
    }
    Ok(maps)
}

/// They are mostly the newest of their namespace, so the scan is short.
fn unfinished_of(state: &impl ReadState, namespace: &EntityName, usage: &MapUsage) -> Result<Vec<Map>, StoreError> {
    let key = |id| Maps::key(&(namespace.clone(), id));
    let (mut maps, wanted) = (Vec::new(), usage.unfinished() as usize);
    if wanted > 0 {
        state.scan(&key(NEWEST), &key(OLDEST), &mut |_, value| {
            maps.extend(Some(apply::value::<Maps>(value)?).filter(|map| !map.state.has_ended()));
            Ok(if maps.len() < wanted { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
    }
    Ok(maps)
}

/// The limits that the shard applies to `map`. `None` for a run from level 5.
pub(crate) fn share_limits(state: &impl ReadState, map: &Map) -> Result<Option<ShareLimits>, StoreError> {
    if apply::get::<MapRuns>(state, &map.id)?.is_none() {
        return Ok(None);
    }
    Ok(apply::get::<MapShares>(state, &map.namespace)?.map(|share| share.limits()))
}

pub(crate) type Row<S> = (<S as KeySpace>::Key, <S as KeySpace>::Value);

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

//! Records of ended activations, with their indexes and counts.

use std::{iter::once, sync::Arc};

use protocol::{
    Activation, ActivationId, EntityName, SessionId,
    activation::Response,
    called_by, codec,
    command::{Finish, ShardReply},
    dropped_output,
    entity::{Parameters, SemVer},
    request_id,
};
use serde::Serialize;

use super::{Batch, ShardChange, accepted, buckets, call_stats, maps, output_sizes, rules, steps, tasks, usage};
use crate::{
    apply::{self, ReadState, State},
    error::StoreError,
    key_spaces::{
        ByName, ByStart, CountByHour, CountByName, Ended, KeySpace, LogParts, RecordValue, Records, UnfinishedSpace,
    },
    legacy::Rules,
};

pub const HOUR_MS: u64 = 3_600_000;

/// From level 3, a record with at most this many bytes of result and logs has no summary, which would nearly double its
/// size. Replicas must agree on the value.
const SHORT_OUTPUT: usize = 1024;

/// Stores the record of an activation and removes it from the unfinished work. The first record wins.
pub fn finish(state: &mut impl State, finish: &Finish, batch: &mut Batch) -> Result<ShardReply, StoreError> {
    let id = finish.record.activation_id;
    if !batch.is_new(&id) {
        match apply::get::<UnfinishedSpace>(state, &id)? {
            // Unfinished work has not ended, so `has_ended` need not be read.
            Some(unfinished) => {
                let enclosing = accepted::remove(state, &id, &unfinished, batch)?;
                // A step gets a plain `Finish` only from a node that gave up on it. With a record, contact with the
                // node that runs it was lost. Without one, it was withdrawn, and that node ends the flows itself.
                if finish.store {
                    steps::fail(state, enclosing, &finish.record, batch)?;
                }
            }
            None if has_ended(state, &id)? => return Ok(ShardReply::Dropped),
            None => {}
        }
    }
    write_end(state, finish, batch)
}

/// [`finish`] for an activation that is not unfinished any more, and has no record yet.
pub fn write_end(state: &mut impl State, finish: &Finish, batch: &mut Batch) -> Result<ShardReply, StoreError> {
    let id = finish.record.activation_id;
    if finish.store {
        store(state, Arc::clone(&finish.record), finish.log_parts, Some(finish.session))?;
    } else {
        apply::put::<Ended>(state, &(id.day(), id), &());
        tasks::end(state, &finish.record);
        super::idempotency::keep_result(state, &finish.record)?;
    }
    batch.changes.push(ShardChange::Finished(id));
    Ok(ShardReply::Finished)
}

/// Stores lines of a log ahead of its record.
pub fn log_part(
    state: &mut impl State,
    session: SessionId,
    id: &ActivationId,
    part: u32,
    lines: &[String],
) -> Result<ShardReply, StoreError> {
    let key = (id.day(), *id, session, part);
    if state.get(&LogParts::key(&key))?.is_none() {
        output_sizes::add_part(state, *id, lines)?;
    }
    apply::put_as::<LogParts>(state, &key, lines);
    Ok(ShardReply::LogPartStored)
}

/// Whether the activation has a record, or ended without one.
pub fn has_ended(state: &impl State, id: &ActivationId) -> Result<bool, StoreError> {
    Ok(state.get(&Records::key(&(id.day(), *id)))?.is_some() || apply::get::<Ended>(state, &(id.day(), *id))?.is_some())
}

/// Writes a record with its indexes and counts, all in the day of its id, so that they are dropped together.
/// Without a `session`, the shard has made the record itself.
pub fn store(
    state: &mut impl State,
    mut record: Arc<Activation>,
    log_parts: u32,
    session: Option<SessionId>,
) -> Result<(), StoreError> {
    let id = record.activation_id;
    let day = id.day();
    let (namespace, name, start_ms) = (record.namespace.clone(), record.filter_name.clone(), record.start_ms);
    let hour = hour_of(start_ms);

    let rules = rules(state)?;
    usage::count(state, rules, &record)?;
    if session.is_none() {
        call_stats::count(state, &record)?;
    }
    if rules.counts_sizes && dropped_output::has_excess_result(&record) && !maps::is_reducer(state, &record)? {
        dropped_output::drop_result(Arc::make_mut(&mut record));
    }
    let is_short = rules.stores_short_records_once && has_short_output(&record);
    if rules.counts_sizes && (!is_short || log_parts > 0) {
        output_sizes::add(state, &record)?;
    }
    let is_compact = rules.is_compact;
    let by_start = |start_ms, id| (day, namespace.clone(), start_ms, id);
    if !is_short {
        apply::put_as::<ByStart>(state, &by_start(start_ms, id), &Summary::of(&record));
    } else if !(is_compact && buckets::add::<ByStart>(state, by_start, start_ms, id)?) {
        apply::put_as::<ByStart>(state, &by_start(start_ms, id), &());
    }
    for name in index_names(&record, rules) {
        let by_name = |start_ms, id| (day, namespace.clone(), name.clone(), start_ms, id);
        if !(is_short && is_compact && buckets::add::<ByName>(state, by_name, start_ms, id)?) {
            apply::put::<ByName>(state, &by_name(start_ms, id), &());
        }
    }
    tasks::end(state, &record);
    apply::count_up::<CountByHour>(state, &(day, namespace.clone(), hour))?;
    apply::count_up::<CountByName>(state, &(day, namespace, name, hour))?;
    let encode = if is_compact { codec::encode_compact::<RecordValue> } else { codec::encode::<RecordValue> };
    state.put(Records::key(&(day, id)), encode(&RecordValue { record, log_parts, session }));
    Ok(())
}

/// The names under which [`ByName`] lists `record` in a shard of `level`.
pub(crate) fn index_names(record: &Activation, rules: Rules) -> impl Iterator<Item = Arc<str>> {
    let of_request = request_id::filter_name_of(record).filter(|_| rules.has_indexes);
    let of_caller = called_by::filter_name_of(record).filter(|_| rules.indexes_nesting);
    once(Arc::clone(&record.filter_name)).chain(tasks::filter_names(record)).chain(of_request).chain(of_caller)
}

fn has_short_output(record: &Activation) -> bool {
    dropped_output::result_len(record) + output_sizes::lines_len(&record.logs) <= SHORT_OUTPUT
}

/// The record `id` without its logs and result. `indexed` is its value in [`ByStart`].
pub fn summary(state: &impl ReadState, id: ActivationId, indexed: &[u8]) -> Result<Option<Activation>, StoreError> {
    if indexed != [codec::VERSION] {
        return apply::value::<ByStart>(indexed).map(Some);
    }
    short_summary(state, id)
}

/// The [`summary`] of a record whose indexes have none.
pub fn short_summary(state: &impl ReadState, id: ActivationId) -> Result<Option<Activation>, StoreError> {
    Ok(apply::get::<Records>(state, &(id.day(), id))?.map(|stored| {
        let record = Arc::unwrap_or_clone(stored.record);
        Activation { response: Response { result: None, ..record.response }, logs: Vec::new(), ..record }
    }))
}

/// The [`summary`] of the record at `key`.
pub fn find_summary(
    state: &impl ReadState,
    key: &<ByStart as KeySpace>::Key,
) -> Result<Option<Activation>, StoreError> {
    let (_, namespace, start_ms, id) = key;
    match state.get(&ByStart::key(key))?.filter(|indexed| !buckets::is_bucket(indexed)) {
        Some(indexed) => summary(state, *id, &indexed),
        None => Ok(short_summary(state, *id)?.filter(|it| it.namespace == *namespace && it.start_ms == *start_ms)),
    }
}

/// Hours since the epoch, saturating at `u32::MAX` (in the year 491,936).
pub fn hour_of(ms: u64) -> u32 {
    u32::try_from(ms / HOUR_MS).unwrap_or(u32::MAX)
}

/// A record for lists, without logs and result. It has the encoding of an [`Activation`], and borrows its fields to
/// avoid a copy of every record.
#[derive(Serialize)]
struct Summary<'a> {
    namespace: &'a EntityName,
    name: &'a EntityName,
    version: SemVer,
    subject: &'a str,
    activation_id: ActivationId,
    cause: Option<ActivationId>,
    start_ms: u64,
    end_ms: Option<u64>,
    duration_ms: Option<u64>,
    response: Response,
    logs: &'a [String],
    annotations: &'a Parameters,
    publish: bool,
    filter_name: &'a str,
}

impl<'a> Summary<'a> {
    fn of(record: &'a Activation) -> Self {
        Self {
            namespace: &record.namespace,
            name: &record.name,
            version: record.version,
            subject: &record.subject,
            activation_id: record.activation_id,
            cause: record.cause,
            start_ms: record.start_ms,
            end_ms: record.end_ms,
            duration_ms: record.duration_ms,
            response: Response { status: record.response.status, result: None, size: record.response.size },
            logs: &[],
            annotations: &record.annotations,
            publish: record.publish,
            filter_name: &record.filter_name,
        }
    }
}

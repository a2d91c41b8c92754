//! The calls that the code of a job has made. The unfinished ones are read before the records, so none is missed.

use std::collections::BTreeMap;

use protocol::{
    Activation, ActivationId, EntityName,
    called_by::{self, CallerQuery},
    cancel,
    peer::leader::Which,
    retry::annotation::{NEXT_ATTEMPT, RETRY_OF},
};
use whisp_base::clock::MAX_OFFSET_MS;
use whisp_invoke::UnfinishedCalls;
use whisp_public_api::bodies::lookup::{JobState, LookupKind, MadeCall, MadeCalls};

use super::{Found, link};
use crate::api::request::{error::ApiError, extract::Call, unfinished};

/// A response names at most this many calls, and reads as many records.
const MAX_CALLS: usize = 1000;
/// Code can run on after its response.
const AFTER_END_MS: u64 = 300_000;

/// `None` if `job` has made no call.
pub(super) async fn made_by(call: &Call, namespace: &EntityName, job: &Found) -> Result<Option<MadeCalls>, ApiError> {
    let Some(query) = query_of(namespace, job).filter(|_| call.state.groups.has_level(called_by::LEVEL)) else {
        return Ok(None);
    };
    let callers: Vec<ActivationId> = query.callers.clone();
    let open = UnfinishedCalls(&call.state.invoker).made_by(query).await?;
    let mut calls: BTreeMap<ActivationId, MadeCall> = BTreeMap::new();
    let delayed = open.delayed.into_iter().map(|named| (named, JobState::Delayed));
    let active = open.active.into_iter().map(|active| (active.root, unfinished::state_of(active.state)));
    for (named, state) in delayed.chain(active) {
        let (activation_id, name) = (named.id.to_string(), named.name.to_string());
        calls.insert(named.id, MadeCall { activation_id, name, state, status: None });
    }
    let mut room: usize = MAX_CALLS + 1;
    for caller in callers.into_iter().rev() {
        let which = Which { name: Some(called_by::filter_name(caller)), ..Which::default() };
        let records: Vec<Activation> = call.state.activations.summaries(namespace, which, 0, room).await?;
        room = room.saturating_sub(records.len());
        records.iter().for_each(|record| add_record(&mut calls, record));
    }
    let complete = !open.is_partial && room > 0 && calls.len() <= MAX_CALLS;
    let items: Vec<MadeCall> = calls.into_values().take(MAX_CALLS).collect();
    Ok((!items.is_empty() || !complete).then_some(MadeCalls { items, complete }))
}

/// Selects the calls of every attempt of `job`, and those of its running step. `None` if no code of it has run.
fn query_of(namespace: &EntityName, job: &Found) -> Option<CallerQuery> {
    let progress = job.progress.as_ref().filter(|it| job.kind != LookupKind::Fire && it.state != JobState::Delayed)?;
    let first: ActivationId = job.id.parse().ok()?;
    let mut callers: Vec<ActivationId> = vec![first];
    callers.extend(job.attempts.iter().map(|attempt| attempt.activation_id));
    callers.extend(progress.current.as_ref().and_then(|current| current.activation_id.parse::<ActivationId>().ok()));
    callers.dedup();
    let end_ms: Option<u64> =
        job.attempts.last().filter(|_| progress.state == JobState::Ended).and_then(|it| it.end_ms);
    Some(CallerQuery {
        namespace: namespace.clone(),
        callers,
        since_ms: first.unix_ms().saturating_sub(MAX_OFFSET_MS),
        upto_ms: end_ms.map_or(u64::MAX, |end_ms| end_ms + AFTER_END_MS),
    })
}

/// Only the last attempt of a call is its outcome. An earlier one stands in if nothing else is known of the call.
fn add_record(calls: &mut BTreeMap<ActivationId, MadeCall>, record: &Activation) {
    let first: ActivationId = link(record, RETRY_OF).unwrap_or(record.activation_id);
    let (activation_id, name) = (first.to_string(), record.filter_name.to_string());
    if link(record, NEXT_ATTEMPT).is_some() {
        calls.entry(first).or_insert(MadeCall { activation_id, name, state: JobState::Unrecorded, status: None });
        return;
    }
    let is_cancelled = record.annotations.get(cancel::ANNOTATION).is_some();
    let status: &str = if is_cancelled { "cancelled" } else { record.response.status.as_str() };
    calls.insert(first, MadeCall { activation_id, name, state: JobState::Ended, status: Some(status.to_owned()) });
}

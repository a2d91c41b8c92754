//! Maps, their results and their limits as the API shows them.

use protocol::{
    RawJson,
    map::{
        MAX_INPUTS, Map, MapLimits, MapState, MapUsage, ROW_OVERHEAD_BYTES, outcome,
        query::{ItemPlace, MapReport, OutcomePage, PageEntry, UnfinishedItem},
        run::RunState,
    },
    messages,
    retry::RetryPolicy,
};
use whisp_base::clock;
use whisp_entities::resolve::invoked_name;
use whisp_public_api::bodies::maps::{MapDocument, MapLimitsDocument, MapResult, MapResults, UnfinishedMapItem};

use super::{
    request::{MAX_BATCH, MAX_PARALLEL, MAX_RANGES, MAX_REQUEST, MAX_REQUEST_INPUTS},
    waits::{self, NodeView},
};

pub fn status_document(MapReport { map, run }: MapReport) -> MapDocument {
    let running = run.as_ref().filter(|_| map.state == MapState::Running);
    let wait_reason = running.and_then(|run| waits::of_shard(&map, run));
    let time_left = running.and_then(|run| time_left(&map, run, clock::unix_ms()));
    let (skipped, pending) = if map.state.has_ended() { (map.remaining(), 0) } else { (0, map.remaining()) };
    let Map { held, options, progress, .. } = map;
    MapDocument {
        id: map.id.to_string(),
        action: invoked_name(&held.action, held.binding.as_ref()).to_string(),
        version: held.version.to_string(),
        state: map.state,
        error: map.error,
        run: map.run,
        total: map.total,
        succeeded: progress.succeeded,
        failed: progress.failed,
        skipped,
        pending,
        active: progress.active,
        deferred: running.map(|run| run.backoff_inputs),
        wait_reason,
        time_left,
        oldest: Vec::new(),
        carried_over: progress.carried_over,
        parallel: options.parallel,
        retries: options.retry.max,
        max_failures: options.max_failures,
        batch: options.batch,
        then: options.then.map(|name| name.to_string()),
        then_activation_id: progress.then_activation.map(|id| id.to_string()),
        then_failed: run.as_ref().is_some_and(|run| run.has_reducer_failed),
        created: map.id.unix_ms(),
        start: progress.start_ms,
        end: progress.end_ms,
        expires: map.expires_ms,
        bytes: map.bytes + running.map_or(0, |run| run.window_bytes),
    }
}

pub(super) fn with_items(mut map: MapDocument, oldest: &[UnfinishedItem], nodes: &NodeView) -> MapDocument {
    let obstacle = oldest.iter().find_map(|item| match &item.place {
        ItemPlace::Accepted { action, .. } => nodes.obstacle(action),
        ItemPlace::Deferred { .. } => None,
    });
    if let Some(obstacle) = obstacle {
        (map.wait_reason, map.time_left) = (Some(obstacle.to_owned()), None);
    }
    map.oldest = oldest.iter().map(|item| unfinished_item(item, nodes)).collect();
    map
}

/// Assumes that the run keeps its average rate, and is `None` unless it makes progress.
fn time_left(map: &Map, run: &RunState, now_ms: u64) -> Option<u64> {
    let elapsed_ms = now_ms.checked_sub(map.progress.start_ms?).filter(|_| !run.pace.is_stalled(now_ms))?;
    let finished = map.total - map.remaining() - map.progress.carried_over;
    elapsed_ms.checked_mul(map.remaining().into())?.checked_div(finished.into())
}

fn unfinished_item(item: &UnfinishedItem, nodes: &NodeView) -> UnfinishedMapItem {
    let UnfinishedItem { index, inputs, retries, .. } = *item;
    let queued = UnfinishedMapItem {
        index,
        inputs,
        retries,
        state: "queued".to_owned(),
        activation_id: None,
        start: None,
        due: None,
    };
    match item.place {
        ItemPlace::Accepted { id, .. } => match nodes.start_of(id) {
            Some(start) => {
                UnfinishedMapItem { state: "running".to_owned(), activation_id: Some(id.to_string()), start, ..queued }
            }
            None => UnfinishedMapItem { activation_id: Some(id.to_string()), ..queued },
        },
        ItemPlace::Deferred { due_ms } if due_ms > clock::unix_ms() => {
            UnfinishedMapItem { state: "backoff".to_owned(), due: Some(due_ms), ..queued }
        }
        ItemPlace::Deferred { .. } => UnfinishedMapItem { state: "waiting".to_owned(), ..queued },
    }
}

pub fn results_document(OutcomePage { report, entries, unfinished, next }: OutcomePage) -> MapResults {
    let results = entries.into_iter().map(result).collect();
    let unfinished = unfinished.map(|ranges| ranges.iter().map(|range| [range.start, range.end - 1]).collect());
    MapResults { map: status_document(report), results, unfinished, next }
}

fn result(PageEntry { index, outcome, input }: PageEntry) -> MapResult {
    let Some(outcome) = outcome else {
        let result = outcome::error("The map ended before this input had a result.");
        let (error_cause, activation_id) = (None, None);
        return MapResult {
            index,
            success: false,
            status: "skipped".to_owned(),
            result,
            error_cause,
            activation_id,
            input,
        };
    };
    let (success, status) = (outcome.is_success(), outcome.status.as_str().to_owned());
    let (result, cause) = if success { (outcome.result, None) } else { protocol::error_cause::detach(outcome.result) };
    let error_cause = cause.or_else(|| if success { None } else { what_to_return(&result) });
    let activation_id = outcome.activation.map(|id| id.to_string());
    MapResult { index, success, status, result, error_cause, activation_id, input }
}

/// Advice for a `failure` that was probably meant as a success.
fn what_to_return(failure: &RawJson) -> Option<String> {
    let error = outcome::error_member(failure)?;
    if matches!(error, "null" | "false" | "0" | "\"\"" | "[]" | "{}") {
        return Some(format!(
            r#"The result has "error": {error}, and any "error" marks a failure. Leave it out of a successful result."#
        ));
    }
    let has_none = outcome::error_message(failure).trim_end() == messages::invalid_run_response("null");
    has_none
        .then(|| "The action returned nothing. Return an object or an array, or {} if there is no result.".to_owned())
}

pub(super) fn limits_document(limits: &MapLimits, usage: &MapUsage) -> MapLimitsDocument {
    MapLimitsDocument {
        max_inputs: MAX_INPUTS,
        max_input_bytes: limits.max_item_bytes,
        max_request_bytes: MAX_REQUEST.bytes(),
        max_request_inputs: MAX_REQUEST_INPUTS,
        max_batch: MAX_BATCH,
        max_parallel: MAX_PARALLEL,
        max_retries: RetryPolicy::MAX_RETRIES,
        max_ranges: Some(MAX_RANGES),
        bytes: usage.bytes,
        max_bytes: limits.max_bytes,
        bytes_per_input: ROW_OVERHEAD_BYTES,
        retention: limits.retention_ms,
    }
}

//! Maps, their results and their limits as the API shows them.

use protocol::{
    ActivationId, RawJson,
    entity::SemVer,
    map::{
        MAX_INPUTS, Map, MapLimits, MapState, MapUsage, ROW_OVERHEAD_BYTES,
        outcome::{self, InputOutcome},
        query::ResultPage,
    },
    retry::RetryPolicy,
};
use serde::Serialize;
use whisp_entities::resolve::invoked_name;

use super::request::{MAX_BATCH, MAX_PARALLEL, MAX_REQUEST, MAX_REQUEST_INPUTS};

/// It has no input, parameter or result, so viewers may see it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct MapDocument {
    id: ActivationId,
    action: String,
    version: SemVer,
    state: MapState,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    run: u32,
    total: u32,
    succeeded: u32,
    failed: u32,
    skipped: u32,
    pending: u32,
    active: u32,
    carried_over: u32,
    parallel: u32,
    retries: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_failures: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    batch: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    then: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    then_activation_id: Option<ActivationId>,
    created: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    start: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    end: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires: Option<u64>,
    bytes: u64,
}

#[derive(Debug, Serialize)]
pub struct ResultsDocument {
    map: MapDocument,
    results: Vec<ResultEntry>,
    next: Option<u32>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ResultEntry {
    index: u32,
    success: bool,
    status: &'static str,
    result: RawJson,
    #[serde(skip_serializing_if = "Option::is_none")]
    error_cause: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    activation_id: Option<ActivationId>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LimitsDocument {
    max_inputs: u32,
    max_input_bytes: u64,
    max_request_bytes: u64,
    max_request_inputs: usize,
    max_batch: u32,
    max_parallel: u32,
    max_retries: u32,
    bytes: u64,
    max_bytes: u64,
    bytes_per_input: u64,
    retention: u64,
}

impl From<Map> for MapDocument {
    fn from(map: Map) -> Self {
        let (skipped, pending) = if map.state.has_ended() { (map.remaining(), 0) } else { (0, map.remaining()) };
        let Map { held, options, progress, .. } = map;
        Self {
            id: map.id,
            action: invoked_name(&held.action, held.binding.as_ref()).to_string(),
            version: held.version,
            state: map.state,
            error: map.error,
            run: map.run,
            total: map.total,
            succeeded: progress.succeeded,
            failed: progress.failed,
            skipped,
            pending,
            active: progress.active,
            carried_over: progress.carried_over,
            parallel: options.parallel,
            retries: options.retry.max,
            max_failures: options.max_failures,
            batch: options.batch,
            then: options.then.map(|name| name.to_string()),
            then_activation_id: progress.then_activation,
            created: map.id.unix_ms(),
            start: progress.start_ms,
            end: progress.end_ms,
            expires: map.expires_ms,
            bytes: map.bytes,
        }
    }
}

impl From<ResultPage> for ResultsDocument {
    fn from(ResultPage { map, outcomes, next }: ResultPage) -> Self {
        let results = outcomes.into_iter().map(|(index, outcome)| ResultEntry::new(index, outcome)).collect();
        Self { map: map.into(), results, next }
    }
}

impl ResultEntry {
    fn new(index: u32, outcome: Option<InputOutcome>) -> Self {
        let Some(outcome) = outcome else {
            let result = outcome::error("The map ended before this input had a result.");
            return Self { index, success: false, status: "skipped", result, error_cause: None, activation_id: None };
        };
        let (success, status) = (outcome.is_success(), outcome.status.as_str());
        let (result, error_cause) =
            if success { (outcome.result, None) } else { protocol::error_cause::detach(outcome.result) };
        Self { index, success, status, result, error_cause, activation_id: outcome.activation }
    }
}

impl LimitsDocument {
    pub(super) fn new(limits: &MapLimits, usage: &MapUsage) -> Self {
        Self {
            max_inputs: MAX_INPUTS,
            max_input_bytes: limits.max_item_bytes,
            max_request_bytes: MAX_REQUEST.bytes(),
            max_request_inputs: MAX_REQUEST_INPUTS,
            max_batch: MAX_BATCH,
            max_parallel: MAX_PARALLEL,
            max_retries: RetryPolicy::MAX_RETRIES,
            bytes: usage.bytes,
            max_bytes: limits.max_bytes,
            bytes_per_input: ROW_OVERHEAD_BYTES,
            retention: limits.retention_ms,
        }
    }
}

//! Maps, their results and their limits.

use protocol::{RawJson, map::MapState};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct NewMap {
    pub action: String,
    /// `None` if they will be uploaded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inputs: Option<Vec<RawJson>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parameters: Option<RawJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parallel: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_failures: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub then: Option<String>,
}

/// What it does not set stays as it was.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct MapRerun {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parameters: Option<RawJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parallel: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_failures: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub then: Option<String>,
}

/// `I` is the array of inputs, whose first has the index `from`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MapUpload<I> {
    pub from: u32,
    pub inputs: I,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MapStart {
    pub total: u32,
}

/// It has no input, parameter or result, so viewers may see it.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MapDocument {
    pub id: String,
    #[serde(default)]
    pub action: String,
    #[serde(default)]
    pub version: String,
    pub state: MapState,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    pub run: u32,
    pub total: u32,
    pub succeeded: u32,
    pub failed: u32,
    pub skipped: u32,
    pub pending: u32,
    #[serde(default)]
    pub active: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deferred: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_reason: Option<String>,
    /// In milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_left: Option<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub oldest: Vec<UnfinishedMapItem>,
    #[serde(default)]
    pub carried_over: u32,
    #[serde(default)]
    pub parallel: u32,
    #[serde(default)]
    pub retries: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_failures: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub then: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub then_activation_id: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub then_failed: bool,
    #[serde(default)]
    pub created: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<u64>,
    #[serde(default)]
    pub bytes: u64,
}

/// An item with some of a map's oldest unfinished inputs.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UnfinishedMapItem {
    pub index: u32,
    pub inputs: u32,
    pub retries: u32,
    pub state: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub activation_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub due: Option<u64>,
}

/// The client reads the map as `M` and each result as `R`, so that it can print the host's text.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MapResults<M = MapDocument, R = MapResult> {
    pub map: M,
    pub results: Vec<R>,
    /// The first and last index of each range.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unfinished: Option<Vec<[u32; 2]>>,
    pub next: Option<u32>,
}

/// `J` holds JSON text, which the client borrows.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MapResult<J = RawJson> {
    pub index: u32,
    pub success: bool,
    pub status: String,
    pub result: J,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_cause: Option<String>,
    /// Only the first failed calls of a run have a record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub activation_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input: Option<J>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MapLimitsDocument {
    pub max_inputs: u32,
    /// Of one input together with the shared parameters.
    pub max_input_bytes: u64,
    pub max_request_bytes: u64,
    pub max_request_inputs: usize,
    #[serde(default)]
    pub max_batch: u32,
    #[serde(default)]
    pub max_parallel: u32,
    #[serde(default)]
    pub max_retries: u32,
    /// Absent while the cluster cannot select results by their indexes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_ranges: Option<usize>,
    #[serde(default)]
    pub bytes: u64,
    /// The namespace's quota.
    pub max_bytes: u64,
    /// What an input counts against the quota beyond its text.
    pub bytes_per_input: u64,
    #[serde(default)]
    pub retention: u64,
}

//! The gateway's keys and reports.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Nullable;

/// An element of `closed` in the list of APIs: an action whose own URL and host names a policy closes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClosedAction {
    /// `/namespace/[package/]name`, which need not exist.
    pub action: String,
    /// The base path of an API that closes it.
    pub api: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NewApiKey {
    pub name: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ApiKey {
    pub id: String,
    pub name: String,
    pub namespace: String,
    pub created: u64,
    pub enabled: bool,
    /// Only the response that issues the key has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ApiUsage {
    pub interval: String,
    pub since: u64,
    pub upto: u64,
    pub total: ApiCalls,
    pub rows: Vec<ApiUsageRow>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ApiUsageRow {
    pub start: u64,
    #[serde(flatten)]
    pub series: ApiSeries,
    #[serde(flatten)]
    pub totals: ApiCalls,
}

/// It has only the members that the report is grouped by.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ApiSeries {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    #[serde(deserialize_with = "super::present", skip_serializing_if = "Option::is_none")]
    pub key: Nullable<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ApiCalls {
    pub calls: u64,
    pub statuses: BTreeMap<String, u64>,
    pub latency_ms: ApiLatency,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ApiLatency {
    pub mean: f64,
    pub p50: f64,
    pub p95: f64,
    pub p99: f64,
    pub max: f64,
}

/// An entry of `apilogs`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ApiResponse {
    pub time: u64,
    pub request: String,
    pub request_id: String,
    pub status: u16,
    pub latency_ms: f64,
    pub activation_id: Option<String>,
    pub error: Option<String>,
    #[serde(flatten)]
    pub series: ApiSeries,
}

//! Incidents, and the state of feeds.

use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct IncidentSummary {
    pub namespace: String,
    pub kind: String,
    pub name: String,
    pub summary: String,
    pub count: u64,
    pub since: u64,
    pub last: u64,
    pub message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub process: Option<String>,
    /// Set for an incident of the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub activation_id: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FeedSummary {
    pub namespace: String,
    /// That of its trigger.
    pub name: String,
    pub source: String,
    pub action: Option<String>,
    /// As the feed's action returns it, which follows OpenWhisk's providers.
    pub status: Value,
}

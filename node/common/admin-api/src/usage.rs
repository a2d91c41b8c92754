//! The response to `GET /usage`.

mod table;

use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub struct UsageReport {
    pub from: String,
    pub to: String,
    pub by: Grouping,
    pub prices: Prices,
    pub rows: Vec<UsageRow>,
    pub total: UsageFigures,
    /// The namespaces that have keys now, whatever the days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<Vec<StoredState>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct StoredState {
    pub namespace: String,
    pub keys: u64,
    /// As counted against `state.max_size`.
    pub bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct UsageRow {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub day: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<String>,
    #[serde(flatten)]
    pub figures: UsageFigures,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UsageFigures {
    pub activations: u64,
    pub failures: u64,
    pub cold_starts: u64,
    pub duration_ms: u64,
    pub billed_ms: u64,
    pub gb_seconds: f64,
    pub cost: f64,
}

/// The dimensions by which rows differ.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grouping {
    pub day: bool,
    pub namespace: bool,
    pub action: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Prices {
    pub per_gb_second: f64,
    pub per_million_activations: f64,
    pub currency: String,
}

impl Default for Prices {
    fn default() -> Self {
        Self { per_gb_second: 0.0, per_million_activations: 0.0, currency: "USD".to_owned() }
    }
}

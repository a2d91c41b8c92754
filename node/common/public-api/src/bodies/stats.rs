//! The response of `activationstats`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use whisp_admin_api::Prices;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CallStats {
    pub since: u64,
    /// Inclusive.
    pub upto: u64,
    pub step: u64,
    #[serde(default)]
    pub source: StatsSource,
    pub counted_since: Option<u64>,
    #[serde(default)]
    pub overflowed: bool,
    #[serde(default)]
    pub records: usize,
    pub truncated: bool,
    /// No limit has cut off a call that started at this time or later.
    pub complete_since: u64,
    pub total: CallFigures,
    /// Only those that begin at `complete_since` or later.
    pub buckets: Vec<BucketFigures>,
    pub actions: Vec<ActionFigures>,
    /// `None` from a host that lists them among the actions.
    pub sequences: Option<Vec<ActionFigures>>,
    /// Highest version first. Only the statistics of one action have them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub versions: Option<Vec<VersionFigures>>,
    #[serde(default)]
    pub prices: Prices,
    #[serde(default)]
    pub stores_all_records: bool,
    /// The web actions with refused requests, those with the most first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refusals: Vec<RefusedRequests>,
}

/// The requests for one web action that were refused before it ran.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RefusedRequests {
    pub name: String,
    /// By HTTP status: 413, 429 or 503.
    pub statuses: BTreeMap<String, u64>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StatsSource {
    Counts,
    Mixed,
    #[default]
    #[serde(other)]
    Records,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BucketFigures {
    pub start: u64,
    #[serde(flatten)]
    pub figures: CallFigures,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct VersionFigures {
    pub version: String,
    #[serde(flatten)]
    pub figures: CallFigures,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ActionFigures {
    pub name: String,
    pub r#type: Option<String>,
    #[serde(flatten)]
    pub figures: CallFigures,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CallFigures {
    pub activations: u64,
    pub failures: u64,
    /// `None` before release 0.6.
    pub errors: Option<u64>,
    pub application_errors: u64,
    pub developer_errors: u64,
    pub internal_errors: u64,
    pub http_statuses: BTreeMap<String, u64>,
    pub cold_starts: u64,
    pub gb_seconds: f64,
    pub cost: f64,
    pub duration: Option<Percentiles>,
    pub wait: Option<Percentiles>,
    pub cpu: Option<CpuFigures>,
    pub memory: Option<MemoryFigures>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Percentiles {
    pub p50: u64,
    pub p95: u64,
    pub p99: u64,
    pub max: u64,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CpuFigures {
    pub samples: u64,
    pub mean_ms: f64,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemoryFigures {
    pub samples: u64,
    pub peak_bytes: u64,
}

impl CallStats {
    pub fn entries(&self) -> impl Iterator<Item = &ActionFigures> {
        self.actions.iter().chain(self.sequences.iter().flatten())
    }

    /// The last millisecond that the figures can cover. Counts are not divided within a step.
    pub fn end(&self) -> u64 {
        let last = self.buckets.last().filter(|_| self.counted_since.is_some());
        last.map_or(self.upto, |bucket| bucket.start.saturating_add(self.step).saturating_sub(1))
    }

    pub fn knows_http_statuses(&self) -> bool {
        self.total.errors.is_some()
    }
}

impl CallFigures {
    pub fn errors(&self) -> u64 {
        self.errors.unwrap_or(self.failures)
    }
}

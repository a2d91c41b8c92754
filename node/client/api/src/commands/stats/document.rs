//! The response of `activationstats`. A host before 0.6 omits the members that are optional here.

use std::collections::BTreeMap;

use protocol::call_stats::OTHER;
use serde::Deserialize;

use crate::commands::activation::time;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Stats {
    pub since: u64,
    pub upto: u64,
    pub step: u64,
    source: Option<String>,
    counted_since: Option<u64>,
    truncated: bool,
    #[serde(default)]
    overflowed: bool,
    complete_since: u64,
    pub total: Figures,
    pub buckets: Vec<Bucket>,
    pub actions: Vec<Entry>,
    pub sequences: Option<Vec<Entry>>,
    #[serde(default)]
    pub versions: Vec<Version>,
}

#[derive(Deserialize)]
pub struct Bucket {
    pub start: u64,
    #[serde(flatten)]
    pub figures: Figures,
}

#[derive(Deserialize)]
pub struct Entry {
    pub name: String,
    pub r#type: Option<String>,
    #[serde(flatten)]
    pub figures: Figures,
}

#[derive(Deserialize)]
pub struct Version {
    pub version: String,
    #[serde(flatten)]
    pub figures: Figures,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Figures {
    pub activations: u64,
    errors: Option<u64>,
    pub failures: u64,
    pub application_errors: u64,
    pub developer_errors: u64,
    pub internal_errors: u64,
    pub cold_starts: u64,
    pub http_statuses: BTreeMap<String, u64>,
    pub duration: Option<Percentiles>,
    pub wait: Option<Percentiles>,
    pub cpu: Option<Cpu>,
    pub memory: Option<Memory>,
}

#[derive(Clone, Copy, Deserialize)]
pub struct Percentiles {
    pub p50: u64,
    pub p95: u64,
    pub p99: u64,
    pub max: u64,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Cpu {
    pub samples: u64,
    pub mean_ms: f64,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Memory {
    pub samples: u64,
    pub peak_bytes: u64,
}

impl Stats {
    pub fn period(&self) -> String {
        format!("from {} to {}", time::local(self.since), time::local(self.upto))
    }

    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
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

    /// What the figures can miss, with a line for each reason.
    pub fn caveats(&self) -> Option<String> {
        const FROM_RECORDS: &str = "come from stored records, and miss the calls that have none.";
        let mut lines = Vec::new();
        match (self.source.as_deref(), self.counted_since) {
            (Some("counts"), _) => {}
            (Some("mixed"), Some(since)) => lines.push(format!("Figures before {} {FROM_RECORDS}", time::local(since))),
            _ => lines.push(format!("These figures {FROM_RECORDS}")),
        }
        if !self.knows_http_statuses() {
            lines.push("The host is older than Whisp 0.6, so it does not count a 5xx response as an error.".to_owned());
        }
        if self.overflowed {
            lines.push(format!("Too many functions were called to count each, so some calls are under {OTHER}."));
        }
        if self.truncated {
            let since = time::local(self.complete_since);
            lines
                .push(format!("The figures are truncated: calls before {since} are missing. Choose a shorter period."));
        }
        (!lines.is_empty()).then(|| lines.join("\n"))
    }
}

impl Figures {
    pub const COLUMNS: [&str; 6] = ["CALLS", "ERRORS", "P50", "P95", "P99", "COLD STARTS"];

    pub fn errors(&self) -> u64 {
        self.errors.unwrap_or(self.failures)
    }

    pub fn cells(&self) -> [String; 6] {
        let latencies = self.duration.map(|it| [it.p50, it.p95, it.p99].map(latency));
        let [p50, p95, p99] = latencies.unwrap_or_else(|| ["-"; 3].map(str::to_owned));
        let errors = share(self.errors(), self.activations);
        [self.activations.to_string(), errors, p50, p95, p99, self.cold_starts.to_string()]
    }
}

/// `part` with its percentage, which is never rounded to none or all.
pub fn share(part: u64, whole: u64) -> String {
    match 100.0 * part as f64 / whole as f64 {
        _ if part == 0 => "0".to_owned(),
        _ if part >= whole => format!("{part} (100%)"),
        ..0.1 => format!("{part} (<0.1%)"),
        percent => format!("{part} ({:.1}%)", percent.min(99.9)),
    }
}

pub fn latency(ms: u64) -> String {
    if ms == 0 { "<1ms".to_owned() } else { time::duration(ms) }
}

pub fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

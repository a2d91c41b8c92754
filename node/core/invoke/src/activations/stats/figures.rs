//! The counts of a set of calls as the API shows them.

use std::collections::BTreeMap;

use protocol::{
    ActivationStatus,
    call_stats::{CallCounts, HTTP_CLASSES, TimeHistogram},
};
use serde::Serialize;
use whisp_admin_api::Prices;

const MB_MS_PER_GB_SECOND: f64 = 1024.0 * 1000.0;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Figures {
    activations: u64,
    failures: u64,
    errors: u64,
    application_errors: u64,
    developer_errors: u64,
    internal_errors: u64,
    http_statuses: BTreeMap<&'static str, u64>,
    cold_starts: u64,
    gb_seconds: f64,
    cost: f64,
    duration: Option<Percentiles>,
    wait: Option<Percentiles>,
    cpu: Option<CpuFigures>,
    memory: Option<MemoryFigures>,
}

#[derive(Debug, Serialize)]
struct Percentiles {
    p50: u64,
    p95: u64,
    p99: u64,
    max: u64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct CpuFigures {
    samples: u64,
    mean_ms: f64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct MemoryFigures {
    samples: u64,
    peak_bytes: u64,
}

impl Figures {
    pub fn of(counts: &CallCounts, prices: &Prices) -> Self {
        let outcomes = |status: ActivationStatus| counts.outcomes[usize::from(status.code())];
        let gb_seconds = counts.billed_mb_ms as f64 / MB_MS_PER_GB_SECOND;
        let cost =
            gb_seconds * prices.per_gb_second + counts.billed_calls as f64 / 1e6 * prices.per_million_activations;
        // An app's requests are counted before its server is sampled.
        let mean_cpu_us = counts.cpu_us.checked_div(counts.cpu_samples).filter(|_| counts.cpu_us > 0);
        let memory = MemoryFigures { samples: counts.memory_samples, peak_bytes: counts.peak_memory_mb << 20 };
        Self {
            activations: counts.calls(),
            failures: counts.calls() - outcomes(ActivationStatus::Success),
            errors: counts.errors,
            application_errors: outcomes(ActivationStatus::ApplicationError),
            developer_errors: outcomes(ActivationStatus::DeveloperError),
            internal_errors: outcomes(ActivationStatus::WhiskError),
            http_statuses: HTTP_CLASSES.into_iter().zip(counts.http_statuses).collect(),
            cold_starts: counts.cold_starts,
            gb_seconds,
            // Hide the error of binary floating point.
            cost: (cost * 1e12).round() / 1e12,
            duration: Percentiles::of(&counts.duration),
            wait: Percentiles::of(&counts.wait),
            cpu: mean_cpu_us.map(|us| CpuFigures { samples: counts.cpu_samples, mean_ms: us as f64 / 1e3 }),
            memory: (memory.samples > 0).then_some(memory),
        }
    }
}

impl Percentiles {
    fn of(times: &TimeHistogram) -> Option<Self> {
        let [p50, p95, p99, max] = [50, 95, 99, 100].map(|percent| times.percentile(percent));
        Some(Self { p50: p50?, p95: p95?, p99: p99?, max: max? })
    }
}

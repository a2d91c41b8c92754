//! The counts of a set of calls as the API shows them.

use protocol::{
    ActivationStatus,
    call_stats::{CallCounts, HTTP_CLASSES, TimeHistogram},
};
use whisp_admin_api::Prices;
use whisp_public_api::bodies::stats::{CallFigures, CpuFigures, MemoryFigures, Percentiles};

const MB_MS_PER_GB_SECOND: f64 = 1024.0 * 1000.0;

pub(super) fn figures_of(counts: &CallCounts, prices: &Prices) -> CallFigures {
    let outcomes = |status: ActivationStatus| counts.outcomes[usize::from(status.code())];
    let gb_seconds = counts.billed_mb_ms as f64 / MB_MS_PER_GB_SECOND;
    let cost = gb_seconds * prices.per_gb_second + counts.billed_calls as f64 / 1e6 * prices.per_million_activations;
    // An app's requests are counted before its server is sampled.
    let mean_cpu_us = counts.cpu_us.checked_div(counts.cpu_samples).filter(|_| counts.cpu_us > 0);
    let memory = MemoryFigures { samples: counts.memory_samples, peak_bytes: counts.peak_memory_mb << 20 };
    CallFigures {
        activations: counts.calls(),
        failures: counts.calls() - outcomes(ActivationStatus::Success),
        errors: Some(counts.errors),
        application_errors: outcomes(ActivationStatus::ApplicationError),
        developer_errors: outcomes(ActivationStatus::DeveloperError),
        internal_errors: outcomes(ActivationStatus::WhiskError),
        http_statuses: HTTP_CLASSES.into_iter().map(str::to_owned).zip(counts.http_statuses).collect(),
        cold_starts: counts.cold_starts,
        gb_seconds,
        // Hide the error of binary floating point.
        cost: (cost * 1e12).round() / 1e12,
        duration: percentiles(&counts.duration),
        wait: percentiles(&counts.wait),
        cpu: mean_cpu_us.map(|us| CpuFigures { samples: counts.cpu_samples, mean_ms: us as f64 / 1e3 }),
        memory: (memory.samples > 0).then_some(memory),
    }
}

fn percentiles(times: &TimeHistogram) -> Option<Percentiles> {
    let [p50, p95, p99, max] = [50, 95, 99, 100].map(|percent| times.percentile(percent));
    Some(Percentiles { p50: p50?, p95: p95?, p99: p99?, max: max? })
}

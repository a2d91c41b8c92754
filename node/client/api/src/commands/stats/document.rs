//! The text for the host's statistics.

use protocol::call_stats::OTHER;
use whisp_public_api::bodies::stats::{CallFigures, CallStats, StatsSource};

use crate::commands::activation::time;

pub fn period(stats: &CallStats) -> String {
    format!("from {} to {}", time::local(stats.since), time::local(stats.upto))
}

/// What the figures can miss, with a line for each reason.
pub fn caveats(stats: &CallStats) -> Option<String> {
    const FROM_RECORDS: &str = "come from stored records, and miss the calls that have none.";
    let mut lines = Vec::new();
    match (stats.source, stats.counted_since) {
        (StatsSource::Counts, _) => {}
        (StatsSource::Mixed, Some(since)) => {
            lines.push(format!("Figures before {} {FROM_RECORDS}", time::local(since)))
        }
        _ => lines.push(format!("These figures {FROM_RECORDS}")),
    }
    if stats.overflowed {
        lines.push(format!("Too many functions were called to count each, so some calls are under {OTHER}."));
    }
    if stats.truncated {
        let since = time::local(stats.complete_since);
        lines.push(format!("The figures are truncated: calls before {since} are missing. Choose a shorter period."));
    }
    (!lines.is_empty()).then(|| lines.join("\n"))
}

pub const COLUMNS: [&str; 6] = ["CALLS", "ERRORS", "P50", "P95", "P99", "COLD STARTS"];

pub fn cells(figures: &CallFigures) -> [String; 6] {
    let latencies = figures.duration.map(|it| [it.p50, it.p95, it.p99].map(latency));
    let [p50, p95, p99] = latencies.unwrap_or_else(|| ["-"; 3].map(str::to_owned));
    let errors = share(figures.errors(), figures.activations);
    [figures.activations.to_string(), errors, p50, p95, p99, figures.cold_starts.to_string()]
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

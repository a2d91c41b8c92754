//! The requests that web actions never saw.

use whisp_public_api::bodies::stats::{CallStats, RefusedRequests};

use crate::commands::table;

/// Each status with its heading.
const COLUMNS: [(&str, &str); 3] =
    [("413", "TOO LARGE (413)"), ("429", "THROTTLED (429)"), ("503", "UNAVAILABLE (503)")];

pub fn paragraph(stats: &CallStats) -> Option<String> {
    let header: Vec<&str> = ["REFUSED REQUESTS"].into_iter().chain(COLUMNS.map(|(_, heading)| heading)).collect();
    let row = |refused: &RefusedRequests| {
        let counts = COLUMNS.map(|(status, _)| refused.statuses.get(status).copied().unwrap_or(0).to_string());
        [table::cell(&refused.name)].into_iter().chain(counts).collect()
    };
    (!stats.refusals.is_empty()).then(|| table::render(&header, stats.refusals.iter().map(row)))
}

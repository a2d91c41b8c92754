//! How `apply` differs between feature levels.
//!
//! A replica must apply each entry by the rules of the level at which it was committed. A log can hold entries from before
//! the migration, and a new shard begins at the first level.

use protocol::level::FeatureLevel;

/// Each rule holds from the level that [`Rules::at`] gives it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rules {
    pub counts_usage: bool,
    /// Work has the time of its start, and a lost activation lasts from then.
    pub keeps_start_times: bool,
    /// An activation that failed before its code ran is counted, but not billed.
    pub bills_only_runs: bool,
    /// A record with a short output needs no separate summary.
    pub stores_short_records_once: bool,
    /// The numbered writes of one writer share a receipt.
    pub follows_writers: bool,
    pub opens_incidents: bool,
    /// A redriven run of a schedule waits for its unfinished run.
    pub orders_redriven_runs: bool,
    pub counts_calls: bool,
    /// Incidents, dead letters and the failures of maps keep the cause of an error.
    pub keeps_causes: bool,
    /// A failure that its caller has seen opens no incident of its work.
    pub skips_reported_failures: bool,
    /// Records and small payloads have the compact encoding.
    pub is_compact: bool,
    /// A refused event is an error and opens an incident.
    pub reports_refused_events: bool,
    /// The indexes of lookups, requests, apps and the audit trail are kept.
    pub has_indexes: bool,
    /// Records are listed by their callers, and a flow inside another leads to its unfinished step.
    pub indexes_nesting: bool,
    /// The sizes of records and payloads are counted, and a namespace above its share loses results.
    pub counts_sizes: bool,
    /// An idempotency key keeps the result of an activation whose record is not stored.
    pub keeps_keyed_results: bool,
    /// A full table of call counts replaces its idle series.
    pub replaces_idle_series: bool,
    /// The input of a map may run again alone.
    pub isolates_inputs: bool,
    /// Dead letters with retries have a share per function.
    pub shares_letters: bool,
    /// An error can be final or name its delay, and a failure that a conductor receives leaves no dead letter.
    pub follows_outcomes: bool,
    /// Due calls get a share of their namespace's limit, in which functions take turns.
    pub shares_due_calls: bool,
}

impl Rules {
    pub fn at(level: FeatureLevel) -> Self {
        Self {
            counts_usage: level >= FeatureLevel::V2,
            keeps_start_times: level >= FeatureLevel::V3,
            bills_only_runs: level >= FeatureLevel::V3,
            stores_short_records_once: level >= FeatureLevel::V3,
            follows_writers: level >= FeatureLevel::V4,
            opens_incidents: level >= FeatureLevel::V5,
            orders_redriven_runs: level >= FeatureLevel::V5,
            counts_calls: level >= FeatureLevel::V6,
            keeps_causes: level >= FeatureLevel::V6,
            skips_reported_failures: level >= FeatureLevel::V6,
            is_compact: level >= FeatureLevel::V6,
            reports_refused_events: level >= FeatureLevel::V7,
            has_indexes: level >= FeatureLevel::V7,
            indexes_nesting: level >= FeatureLevel::V8,
            counts_sizes: level >= FeatureLevel::V7,
            keeps_keyed_results: level >= FeatureLevel::V7,
            replaces_idle_series: level >= FeatureLevel::V7,
            isolates_inputs: level >= FeatureLevel::V7,
            shares_letters: level >= FeatureLevel::V8,
            follows_outcomes: level >= FeatureLevel::V8,
            shares_due_calls: level >= FeatureLevel::V8,
        }
    }
}

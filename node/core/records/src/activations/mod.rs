//! Activation records: construction, storage, queries, statistics, retention and metrics. Also dead letters.

pub mod dead_letters;
pub mod deletion;
pub mod disk_shares;
pub mod large_result;
pub mod metrics;
pub mod ordering_metrics;
pub mod query;
pub mod record;
pub mod retention;
pub mod scan;
pub mod stats;
pub mod store;

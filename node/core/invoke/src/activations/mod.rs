//! Activation records: construction, storage, queries, statistics, retention and metrics. Also dead letters.

#[doc(hidden)]
pub mod dead_letters;
#[doc(hidden)]
pub mod deletion;
#[doc(hidden)]
pub mod disk_shares;
pub(crate) mod large_result;
pub mod metrics;
#[doc(hidden)]
pub mod ordering_metrics;
pub mod query;
pub mod record;
pub mod retention;
#[doc(hidden)]
pub mod scan;
#[doc(hidden)]
pub mod stats;
pub mod store;

//! Activation records: construction, storage, queries, statistics, retention and metrics. Also dead letters.

pub(crate) mod dead_letters;
pub mod metrics;
pub mod query;
pub mod record;
pub mod retention;
pub(crate) mod scan;
pub(crate) mod stats;
pub mod store;

pub use whisp_containers::logs;

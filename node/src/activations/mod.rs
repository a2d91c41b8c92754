//! Activation records: construction, storage, queries, retention and metrics.

pub mod metrics;
pub mod query;
pub mod record;
pub mod retention;
pub mod store;

pub use whisp_containers::logs;

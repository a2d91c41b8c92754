//! Reads of applied state. Each read sees a consistent snapshot, regardless of concurrent applies and snapshot
//! installations. Reads block, so callers must be on a thread that may block.

pub(crate) mod active;
pub(crate) mod api_usage;
pub(crate) mod audit;
pub(crate) mod call_stats;
pub(crate) mod delayed;
pub(crate) mod kv;
pub(crate) mod maps;
mod meta;
pub(crate) mod open_calls;
pub(crate) mod ordering;
pub(crate) mod outcome;
mod record_index;
pub(crate) mod record_sizes;
pub(crate) mod retries;
mod shard;
pub(crate) mod usage;
pub(crate) mod waiting;

pub use meta::{MetaReader, NewestSession, Stored};
pub use shard::{ActivationQuery, ShardReader, Unfinished};

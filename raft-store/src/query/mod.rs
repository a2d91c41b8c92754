//! Reads of applied state. They see one moment each, whatever is applied or installed meanwhile, and block: callers are on
//! threads that may.

pub(crate) mod active;
pub(crate) mod api_usage;
mod meta;
pub(crate) mod outcome;
pub(crate) mod retries;
mod shard;
pub(crate) mod usage;

pub use meta::{MetaReader, NewestSession, Stored};
pub use shard::{ActivationQuery, ShardReader, Unfinished};

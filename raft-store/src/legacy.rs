//! What the store keeps for data below [`FeatureLevel::OLDEST_SERVED`](protocol::level::FeatureLevel::OLDEST_SERVED),
//! and the encoding of a value that has outgrown its stored fields.

mod closed_store;
mod rules;
mod unfinished;

pub use self::closed_store::{ClosedStore, History, last_opening, was_copy_opened};
pub(crate) use self::rules::Rules;

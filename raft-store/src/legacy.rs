//! What the store keeps for data below [`FeatureLevel::OLDEST_SERVED`](protocol::level::FeatureLevel::OLDEST_SERVED),
//! and the encoding of a value that has outgrown its stored fields.

mod old_store;
mod rules;
mod unfinished;

pub use self::old_store::{OldStore, last_opening};
pub(crate) use self::rules::Rules;

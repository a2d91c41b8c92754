//! What the store keeps for data below [`FeatureLevel::OLDEST_SERVED`](protocol::level::FeatureLevel::OLDEST_SERVED).

mod old_store;
mod rules;

pub use self::old_store::{OldStore, last_opening};
pub(crate) use self::rules::Rules;

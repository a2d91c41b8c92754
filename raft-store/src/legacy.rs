//! What the store keeps for data below [`FeatureLevel::OLDEST_SERVED`](protocol::level::FeatureLevel::OLDEST_SERVED).

mod old_store;

pub use self::old_store::{OldStore, last_opening};

//! How an item runs again after a failure that other calls may have caused. From feature level 7.
//!
//! The node that ran the item, or one of its steps, asks for an [`Isolation`] in the record. The shard passes it to the next
//! attempt in its call chain, which steps and peers inherit.

use serde::{Deserialize, Serialize};

use crate::RawJson;

/// The annotation of a failed item or step. Its value is the [`Isolation`] that would rule out other causes.
pub const NEEDS_ISOLATION: &str = "needsIsolation";

/// An item's isolation only rises, so it runs again at most twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Isolation {
    /// No other call runs in the container at the same time. Most victims of a crash succeed here without a cold start.
    Unshared,
    /// No other call has ever run in the container.
    Fresh,
}

impl Isolation {
    pub const ALL: [Self; 2] = [Self::Unshared, Self::Fresh];

    /// The value of [`NEEDS_ISOLATION`] that asks for it.
    pub fn annotation(self) -> RawJson {
        RawJson::from(serde_json::json!(self))
    }

    /// Its name in a stored call chain and in the hash of a pool, so it never changes.
    pub const fn element(self) -> &'static str {
        match self {
            Self::Unshared => "alone",
            Self::Fresh => "alone_fresh",
        }
    }
}

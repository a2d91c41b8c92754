//! How an item runs again after a failure that other calls may have caused. From feature level 7.
//!
//! The node that ran the item, or one of its steps, asks for an [`Isolation`] in the record. The shard passes it to the next
//! attempt in the call chain of its transaction ID, which steps and peers inherit.

use serde::{Deserialize, Serialize};

use crate::RawJson;

/// The annotation of a failed item or step. Its value is the [`Isolation`] that would rule out other causes.
pub const NEEDS_ISOLATION: &str = "needsIsolation";
/// What precedes the call chain in a transaction ID.
pub const CHAIN_SEPARATOR: &str = "~whisp~";
/// What both elements of a call chain that name an [`Isolation`] begin with.
pub const ELEMENT_PREFIX: &str = "alone";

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

    /// Its element in a call chain.
    pub const fn element(self) -> &'static str {
        match self {
            Self::Unshared => "alone",
            Self::Fresh => "alone_fresh",
        }
    }

    /// Adds it to the `transaction_id` of a [`Work`](crate::envelope::Work), which has no trace.
    pub fn append_to(self, transaction_id: &mut String) {
        let separator = if transaction_id.contains(CHAIN_SEPARATOR) { "." } else { CHAIN_SEPARATOR };
        transaction_id.extend([separator, self.element()]);
    }
}

//! The responses of the key-value store that the client reads. The others follow Adobe's state library.

use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AppliedBatch {
    pub etag: String,
    pub deleted: u32,
    /// The counters after their increments.
    pub values: Vec<i64>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StateKeyPage {
    pub keys: Vec<String>,
    /// Text, or the number 0 after the last page.
    pub cursor: Value,
}

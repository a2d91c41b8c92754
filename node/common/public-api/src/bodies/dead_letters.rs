//! The work that has no retries left.

use protocol::RawJson;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeadLetterDocument {
    pub activation_id: String,
    pub action: String,
    pub attempts: u32,
    pub last_attempt: String,
    /// Set for a step of a flow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fire: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redrive_of: Option<String>,
    pub failed: u64,
    pub status: String,
    pub error: String,
    pub size: u64,
    /// They are stored with the payload, and unknown without it. Release 0.4.0 does not report them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ordering_keys: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload: Option<RawJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_omitted: Option<OmittedPayload>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OmittedPayload {
    /// Too large for a list.
    Large,
    /// Stored encrypted, because it may hold credentials.
    Encrypted,
    #[serde(other)]
    Unreadable,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeadLetterCount {
    pub count: u64,
    pub bytes: u64,
    pub max_count: u64,
    pub max_bytes: u64,
    pub full: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PurgedDeadLetters {
    pub purged: u64,
}

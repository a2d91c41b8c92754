//! The failed work that gets no further attempt.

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
    /// The name of the outermost flow around a step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub flow: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fire: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redrive_of: Option<String>,
    pub failed: u64,
    /// The work had no retries, so its letter expires with the records.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub expires: bool,
    pub status: String,
    pub error: String,
    pub size: u64,
    /// They are stored with the payload, and unknown without it.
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
    #[serde(other)]
    Unreadable,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct DeadLetterCount {
    pub count: u64,
    pub bytes: u64,
    /// The part of `count` that expires with the records.
    pub expiring: u64,
    pub max_count: u64,
    pub max_bytes: u64,
    /// Whether the new work of some function is refused.
    pub full: bool,
    /// From feature level 8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub functions: Option<Vec<FunctionLetters>>,
}

/// One function's letters, either with retries or without.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FunctionLetters {
    pub name: String,
    pub expires: bool,
    pub count: u64,
    pub bytes: u64,
    /// The letters for which there was no room.
    pub dropped: u64,
    pub full: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PurgedDeadLetters {
    pub purged: u64,
}

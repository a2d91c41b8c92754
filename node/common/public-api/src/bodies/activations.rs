//! The activations that have not ended, and the search among those that have.

use protocol::ordering::status::Predecessor;
use serde::{Deserialize, Serialize};
pub use whisp_admin_api::DeletedRecords;

/// An entry of `active-activations`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ActiveActivation {
    pub activation_id: String,
    #[serde(default)]
    pub namespace: String,
    pub name: String,
    /// `queued`, `backoff` or `running`.
    pub state: String,
    pub created: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub due: Option<u64>,
    /// The step of a flow, or the attempt of a retry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<CurrentActivation>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<Predecessor>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub map: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CurrentActivation {
    pub activation_id: String,
    pub name: String,
}

/// An entry of `delayed-calls`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WaitingCall {
    pub activation_id: String,
    pub name: String,
    pub created: u64,
    pub due: u64,
    pub bytes: u64,
}

/// The answer to a request that has cancelled one batch of delayed calls.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CancelledBatch {
    pub cancelled: u64,
    /// The `cursor` of the next request, if calls may be left.
    pub next: Option<String>,
}

/// The answer to a request that cancels the delayed call with a key.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CancelledByKey {
    /// 0 or 1.
    pub cancelled: u64,
}

/// An entry of `ordering-keys`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct OrderingKey {
    pub action: String,
    pub key: String,
    pub count: u32,
    pub limit: u32,
    pub since: u64,
    pub attempt: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    pub head: ActiveActivation,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CancelledActivation {
    pub activation_id: String,
    pub confirmed: bool,
}

/// The answer to a request that has started an activation. The node writes its ID without allocating a string.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AcceptedActivation<I = String> {
    pub activation_id: I,
}

/// A page of `activationsearch`. `A` is an entry of OpenWhisk's list of activations.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ActivationPage<A> {
    pub activations: Vec<A>,
    /// The `cursor` of the next request, if older records may match.
    pub next: Option<String>,
    #[serde(default)]
    pub scanned: usize,
    /// The start of the oldest record examined.
    pub scanned_since: Option<u64>,
    /// Unknown parameters are ignored, so a client must be told which filters this release applies.
    pub filters: Option<Vec<String>>,
}

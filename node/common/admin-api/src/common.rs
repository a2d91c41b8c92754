//! What several routes share.

use serde::{Deserialize, Serialize};

/// Precedes the admin routes on the API's address.
pub const REMOTE_PREFIX: &str = "/_admin/v1";

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OfNamespace {
    pub namespace: String,
}

/// An empty success response.
#[derive(Debug, Serialize, Deserialize)]
pub struct Done {}

/// Body of an error response.
#[derive(Debug, Serialize, Deserialize)]
pub struct Refusal {
    pub error: String,
}

//! The bodies of `/token`.

use serde::{Deserialize, Serialize};

/// Maximum bytes of the new token of a rotation.
pub const MAX_TOKEN_LENGTH: usize = 1024;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    pub token: String,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RotateToken {
    /// Default: that of an unfinished rotation, or else a random one.
    pub token: Option<String>,
    /// Do not wait for calls that were made with the old token.
    #[serde(default)]
    pub force: bool,
}

/// The response to `POST /token/rotate`.
#[derive(Serialize, Deserialize)]
pub struct RotationProgress {
    pub token: String,
    /// False if `token` was the only token already.
    pub changed: bool,
    /// Calls in flight that were made with the old token. Unless it is 0, the request must be repeated with `token`.
    pub pending_calls: u64,
    /// The names of the evicted nodes, which do not get the new token.
    #[serde(default)]
    pub locked_out: Vec<String>,
}

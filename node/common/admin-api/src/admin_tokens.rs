//! The bodies of `/admin-tokens`.

use serde::{Deserialize, Serialize};

/// Makes a token recognizable to secret scanners and to the audit log's redaction.
pub const ADMIN_TOKEN_PREFIX: &str = "whisp-admin.";

/// A token without its secret.
#[derive(Debug, Serialize, Deserialize)]
pub struct AdminTokenInfo {
    pub name: String,
    pub created_ms: u64,
    pub created_by: String,
    pub expires_ms: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    pub name: String,
    /// Default: the token does not expire.
    pub expires_in_ms: Option<u64>,
}

#[derive(Serialize, Deserialize)]
pub struct CreatedToken {
    pub name: String,
    pub token: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WhichToken {
    pub name: String,
}

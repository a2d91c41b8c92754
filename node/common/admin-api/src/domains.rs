//! The bodies of `/domains`.

use protocol::EntityName;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub struct Domain {
    pub domain: String,
    pub namespace: EntityName,
    /// Milliseconds since the epoch.
    pub granted: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GrantDomain {
    pub domain: String,
    pub namespace: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RevokeDomain {
    pub domain: String,
}

/// A label, or a domain that is bound to an app.
#[derive(Debug, Serialize, Deserialize)]
pub struct Host {
    pub host: String,
    pub namespace: EntityName,
    /// `None` for a label whose namespace lost its last user.
    pub action: Option<String>,
    /// Milliseconds since the epoch.
    pub claimed: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReleaseHost {
    pub host: String,
}

//! The entries and the page sizes of the audit trail.

use serde::{Deserialize, Serialize};

pub const MAX_AUDIT_PAGE: usize = 1000;

pub const DEFAULT_AUDIT_PAGE: usize = 50;

/// An entry of the audit trail, as both APIs list it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AuditEntry {
    /// Later entries have higher ids.
    pub id: u64,
    pub namespace: Option<String>,
    /// Milliseconds since the epoch.
    pub time: u64,
    pub who: String,
    pub key: Option<String>,
    pub from: String,
    pub request: String,
    pub changes: Vec<String>,
}

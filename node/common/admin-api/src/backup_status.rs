//! Scheduled backups in a node's status.

use serde::{Deserialize, Serialize};

/// The cluster's last successful scheduled backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupStatus {
    /// When it began, in milliseconds since the epoch.
    pub last_success_ms: u64,
    pub size_bytes: u64,
}

//! The request for a backup.

use serde::{Deserialize, Serialize};

/// What a backup includes.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupSelection {
    /// Numbers of shards that are left out.
    pub without_shards: Vec<u16>,
    /// The packages of downloaded toolchains. Earlier releases reject the key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub toolchains: bool,
}

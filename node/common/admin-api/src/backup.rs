//! The request for a backup.

use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TakeBackup {
    /// Numbers of shards that are left out.
    pub without_shards: Vec<u16>,
}

/// What a backup includes. It extends [`TakeBackup`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupSelection {
    pub without_shards: Vec<u16>,
    /// The packages of downloaded toolchains. Earlier releases reject the key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub toolchains: bool,
}

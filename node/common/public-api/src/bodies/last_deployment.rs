//! What `whisp deploy` records of a project's last deployment, for `whisp rollback`. The node does not vouch for it.

use protocol::ByteSize;
use serde::{Deserialize, Serialize};

/// The size of a record as JSON.
pub const MAX_SIZE: ByteSize = ByteSize::kib(256);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LastDeployment {
    /// The ID in the stamps of the versions that it writes.
    pub id: String,
    /// False while it runs, and after it was killed or has failed without being undone.
    pub finished: bool,
    /// In the order of their replacement.
    pub replaced: Vec<ReplacedVersion>,
    /// The changes that no earlier version undoes, such as `created trigger nightly`.
    pub other_changes: Vec<String>,
}

/// The version of a function or app that was in service before a deployment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReplacedVersion {
    /// `[package/]name`.
    pub name: String,
    pub app: bool,
    pub version: String,
    pub revision: u64,
    /// The ID in this version's stamp, if it has one.
    pub written_by: Option<String>,
    /// The ID in the stamp of the version that has replaced it.
    pub replaced_by: String,
    /// Whether that version has a release command.
    pub released: bool,
    /// Whether `whisp rollback` has restored it.
    pub restored: bool,
}

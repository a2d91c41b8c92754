//! The bodies of `/toolchains`.

use protocol::toolchain::Tool;
use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ToolchainReport {
    /// Whether the node uses the channel.
    pub download: bool,
    pub used_bytes: u64,
    pub capacity_bytes: u64,
    pub toolchains: Vec<ToolchainEntry>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ToolchainEntry {
    pub tool: Tool,
    pub version: String,
    #[serde(flatten)]
    pub origin: ToolchainOrigin,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "origin", rename_all = "lowercase")]
pub enum ToolchainOrigin {
    /// `lacks` names a program that builds need.
    Host { program: String, lacks: Option<String> },
    /// `kept`: the operator installed it. `in_use`: a stored version was built with it.
    Downloaded { id: String, bytes: u64, kept: bool, in_use: bool },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WantedToolchain {
    pub tool: Tool,
    pub version: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ToolchainId {
    pub id: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ToolchainRemoval {
    /// False while a version, a build or a container uses it.
    pub removed: bool,
}

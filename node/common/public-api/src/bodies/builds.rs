//! Builds, the checks of functions, and uploads.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// How a host builds. OpenWhisk does not, and release 0.3 reports only whether it can.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BuildSupport {
    pub available: bool,
    /// Why it cannot build, as a sentence.
    #[serde(rename = "reason", skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_output_bytes: Option<u64>,
    /// The node's processor, such as `x86_64`.
    pub architecture: Option<String>,
    /// The limit of a version's large files, if it takes any.
    pub max_code_bytes: Option<u64>,
    /// `None` before release 0.5.
    pub uploaded_images: Option<ImageSupport>,
    pub streams: bool,
    /// Whether an app's version carries its schedules.
    pub versioned_schedules: bool,
    /// Whether all nodes hide the fingerprints in a project's annotation from viewers and other namespaces.
    pub hides_fingerprints: bool,
    pub forks: bool,
    /// Whether the cluster has the keys of delayed calls, and applies the annotation `key-rate`.
    pub flow_control: bool,
    /// Whether it reads the annotation of a plan, and `noCache`.
    pub plans: bool,
    /// Whether its builds install system programs.
    pub programs: bool,
    /// Whether the cluster's feature level has layers and downloaded toolchains.
    pub toolchains: bool,
    /// Whether it can initialize a function without storing it.
    pub checks: bool,
    /// The kinds that it lists but has no compiler for, each with the reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unbuildable: Option<BTreeMap<String, String>>,
}

/// Whether a host runs uploaded images.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageSupport {
    pub available: bool,
    /// Why it does not, as a sentence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Of its nodes, such as `amd64`, with the preferred one first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub architectures: Option<Vec<String>>,
}

/// A line of a streamed build. It has one member.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BuildLine {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub heartbeat: bool,
    /// Ends the stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<StreamedResponse>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StreamedResponse {
    pub status: u16,
    pub body: Box<RawValue>,
}

/// The error of a build or of an app's start, with its last output.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FailureWithOutput {
    #[serde(default)]
    pub error: String,
    #[serde(default)]
    pub code: String,
    pub output: Vec<String>,
}

/// Whether a function could be initialized.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all = "lowercase")]
pub enum LoadOutcome {
    Loaded {
        output: Vec<String>,
    },
    /// The code, its inputs or its limits are at fault.
    Failed(LoadFailure),
    /// The node had no room for another container.
    Busy,
    /// The node cannot tell.
    Skipped {
        reason: String,
    },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LoadFailure {
    pub reason: String,
    pub output: Vec<String>,
}

impl LoadOutcome {
    pub fn skipped(reason: impl Into<String>) -> Self {
        Self::Skipped { reason: reason.into() }
    }

    /// Why the node could not tell, as a sentence.
    pub fn skip_reason(&self) -> Option<&str> {
        match self {
            Self::Busy => Some("The node has no room for another container."),
            Self::Skipped { reason } => Some(reason),
            Self::Loaded { .. } | Self::Failed(_) => None,
        }
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UnusedUploads {
    pub chunk_size: usize,
    pub chunks: usize,
    pub bytes: u64,
}

//! The compilers and interpreters that build and run a version.

pub mod worker;

use serde::{Deserialize, Serialize};

/// Sandboxes see a downloaded toolchain in the subdirectory that has its ID. Installations cannot be moved.
pub const TOOLCHAINS_DIR: &str = "/whisp/toolchains";

/// What a project can ask for. The node chooses the packages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Tool {
    NodeJs,
    Bun,
    Python,
    Uv,
    Go,
    Java,
    Maven,
    Rust,
    Swift,
    Php,
    Ruby,
}

impl Tool {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NodeJs => "nodejs",
            Self::Bun => "bun",
            Self::Python => "python",
            Self::Uv => "uv",
            Self::Go => "go",
            Self::Java => "java",
            Self::Maven => "maven",
            Self::Rust => "rust",
            Self::Swift => "swift",
            Self::Php => "php",
            Self::Ruby => "ruby",
        }
    }
}

/// The toolchain that a build chose.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PinnedToolchain {
    pub tool: Tool,
    pub version: String,
    /// Whether containers need it too.
    pub at_runtime: bool,
    /// Empty for a toolchain of the host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub packages: Vec<CondaPackage>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CondaPackage {
    /// Its path in the channel, such as `linux-64/nodejs-24.9.0-heeeca48_0.conda`.
    pub path: String,
    /// In hexadecimal.
    pub sha256: String,
    pub size: u64,
}

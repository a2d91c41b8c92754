//! The compilers and interpreters that build and run a version.

pub mod worker;

use serde::{Deserialize, Serialize};

/// Sandboxes see a downloaded toolchain in the subdirectory that has its ID. Installations cannot be moved.
pub const TOOLCHAINS_DIR: &str = "/whisp/toolchains";

/// What a project can ask for.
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
    /// The conda-forge packages that a project lists. From feature level 5.
    Programs,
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
            Self::Programs => "programs",
        }
    }
}

/// The toolchain that a build chose.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PinnedToolchain {
    pub tool: Tool,
    /// For [`Tool::Programs`], the name of the first one.
    pub version: String,
    /// Whether containers need it too.
    pub at_runtime: bool,
    /// Empty for a toolchain of the host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub packages: Vec<CondaPackage>,
    /// What the project listed, such as `ffmpeg=7`, if that chose the packages. The tool is then [`Tool::Programs`], or
    /// [`Tool::Python`] if the project runs on the interpreter among them. From feature level 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub programs: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CondaPackage {
    /// Its path in the channel, such as `linux-64/nodejs-24.9.0-heeeca48_0.conda`.
    pub path: String,
    /// In hexadecimal.
    pub sha256: String,
    pub size: u64,
}

impl CondaPackage {
    /// Its version, if it is the package `name`.
    pub fn version_of(&self, name: &str) -> Option<&str> {
        let (_subdir, file) = self.path.split_once('/')?;
        let (name_and_version, _build) = file.rsplit_once('-')?;
        let (own_name, version) = name_and_version.rsplit_once('-')?;
        (own_name == name).then_some(version)
    }
}

/// Whether `pattern` is the package's `name`, or its beginning followed by `*`.
pub fn matches_package(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |beginning| name.starts_with(beginning))
}

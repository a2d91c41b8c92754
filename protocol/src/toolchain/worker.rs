//! Messages between a node and its toolchain worker, as JSON. Both run the same binary.
//!
//! The worker reads one request line and prints a `Result<Reply, String>`. It exits early if its input closes.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::CondaPackage;

/// The hidden subcommand.
pub const COMMAND: &str = "toolchain-worker";

/// The channel's directory for this processor.
pub const SUBDIR: &str = if cfg!(target_arch = "aarch64") { "linux-aarch64" } else { "linux-64" };

#[derive(Debug, Serialize, Deserialize)]
pub enum WorkerRequest {
    /// Checks that the channel has an index, without downloading it.
    Check { channel: String },
    /// Writes the channel's records of the `packages` and of their dependencies to the file `into`. A name may end
    /// with `*`.
    FetchIndex { channel: String, packages: Vec<String>, into: PathBuf, reserve: u64 },
    /// Replies with the versions of `package`.
    ListVersions { index: PathBuf, package: String },
    /// Replies with a `Result<Solution, String>`, whose error says why no version fits this host.
    Solve(SolveRequest),
    /// Replies with a `Result<Vec<CondaPackage>, String>`, whose error says why the `specs` have no solution. If they
    /// need Python, it has the series `python` and comes with pip.
    SolvePrograms { index: PathBuf, specs: Vec<String>, python: Option<String> },
    /// Saves each package in the directory `into`, named by its expected hash. The node verifies it.
    Download { channel: String, packages: Vec<CondaPackage>, into: PathBuf },
    /// Replies with the bytes written.
    Install(InstallRequest),
}

#[derive(Debug, Serialize, Deserialize)]
pub struct SolveRequest {
    pub index: PathBuf,
    pub package: String,
    /// The first one that can be installed is chosen.
    pub versions: Vec<String>,
    /// Further packages.
    pub with: Vec<String>,
    /// Dependencies that another toolchain provides.
    pub without: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Solution {
    pub version: String,
    pub packages: Vec<CondaPackage>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct InstallRequest {
    pub packages: Vec<CondaPackage>,
    /// The directory of their verified files, which are named by hash.
    pub from: PathBuf,
    /// An empty directory.
    pub into: PathBuf,
    /// Where sandboxes will see it.
    pub prefix: String,
    /// Files that are replaced by symbolic links if they exist, with the links' targets.
    pub links: Vec<(PathBuf, PathBuf)>,
    pub max_bytes: u64,
    /// Disk space that must stay free.
    pub reserve: u64,
}

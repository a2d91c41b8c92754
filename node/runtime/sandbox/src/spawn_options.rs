//! The steps before a payload's `execve` that would otherwise take a shell.

use std::{
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

/// Paths are as the payload sees them. Every step runs with the payload's privileges.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SpawnOptions {
    /// Replaces the default working directory.
    pub work_dir: Option<String>,
    /// Symbolic links to create, each with its target.
    pub links: Vec<(PathBuf, PathBuf)>,
    /// Executed instead of the payload's command line, which runs only if this cannot, or without a sandbox.
    pub direct: Option<DirectCommand>,
}

/// The program that a wrapper, such as a shell, would start.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct DirectCommand {
    pub argv: Vec<String>,
    /// These replace the payload's variables, and a later entry replaces an earlier one.
    pub env: Vec<(String, String)>,
}

impl SpawnOptions {
    pub(crate) fn create_links(&self) -> io::Result<()> {
        for (link, target) in &self.links {
            fs::create_dir_all(link.parent().unwrap_or(Path::new("/")))?;
            symlink(target, link)?;
        }
        Ok(())
    }
}

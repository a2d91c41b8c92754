//! The executable bits and symbolic links that a checkout on Windows has only in Git's index.

use std::{collections::HashMap, path::Path, process::Command};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GitMode {
    Executable,
    /// Without `core.symlinks`, Git writes a text file that holds the target.
    Link,
}

/// By path below a folder. Ordinary files are absent.
pub(super) type GitModes = HashMap<String, GitMode>;

/// The modes that the file system cannot tell.
pub(super) fn missing_modes(folder: &Path) -> GitModes {
    if cfg!(windows) { modes(folder) } else { GitModes::new() }
}

/// Empty outside a repository or without `git`.
pub(super) fn modes(folder: &Path) -> GitModes {
    let list = |options: &[&str]| {
        // A repository's `core.fsmonitor` names a program that Git would run.
        let arguments = ["-c", "core.fsmonitor=", "ls-files", "-z", "--stage"];
        let listed = Command::new("git").args(arguments).args(options).current_dir(folder).output().ok()?;
        listed.status.success().then_some(listed.stdout)
    };
    // Older versions of Git refuse this combination.
    let listed = list(&["--recurse-submodules"]).or_else(|| list(&[])).unwrap_or_default();
    String::from_utf8_lossy(&listed).split('\0').filter_map(parse).collect()
}

/// An entry is `MODE OBJECT STAGE`, a tab and the path.
fn parse(entry: &str) -> Option<(String, GitMode)> {
    let mode = match entry.split_once(' ')?.0 {
        "100755" => GitMode::Executable,
        "120000" => GitMode::Link,
        _ => return None,
    };
    Some((entry.split_once('\t')?.1.to_owned(), mode))
}

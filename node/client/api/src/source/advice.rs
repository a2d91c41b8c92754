//! What to tell a user whose source has no entry point.

use std::{fs, path::Path};

use whisp_public_api::languages;

use super::extension;
use crate::Error;

/// The files that a Python runtime starts from.
const PYTHON_ENTRIES: [&str; 3] = ["__main__.py", "main__.py", "exec"];

/// The error for a source that reveals no kind.
pub(crate) fn unknown_kind(path: &Path) -> Error {
    let advice = match python_entry(path) {
        Some(advice) => advice,
        None if path.is_dir() && !path.join("exec").exists() => {
            let files: Vec<&str> = languages::entry_points().map(|(file, _)| file).collect();
            format!("add --kind, or one of these files: {}", files.join(", "))
        }
        None => {
            "add --kind, such as --kind nodejs:default. An executable needs --kind go:default if it loops over stdin \
                 and writes results to descriptor 3, or --native if it runs once per activation and prints its result"
                .to_owned()
        }
    };
    Error::Usage(format!("Unable to tell the kind of '{}'; {advice}", path.display()))
}

/// The remedy for a folder that has Python files, but none that a runtime starts from.
pub fn python_entry(folder: &Path) -> Option<String> {
    let has_python = fs::read_dir(folder).ok()?.flatten().any(|entry| extension(&entry.path()) == "py");
    let has_entry = PYTHON_ENTRIES.iter().any(|file| folder.join(file).exists());
    let file = if folder.join("main.py").exists() { "main.py" } else { "the file with the main function" };
    (has_python && !has_entry).then(|| format!("a Python folder starts from __main__.py, so rename {file} to that"))
}

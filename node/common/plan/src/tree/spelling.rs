//! Windows and macOS find `procfile` when asked for `Procfile`. A node does not, so a plan must not either.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Mutex, PoisonError},
};

use crate::paths::{file_name, parent};

/// The names in each directory that has been listed.
#[derive(Default)]
pub(super) struct Spellings(Mutex<HashMap<String, BTreeSet<String>>>);

impl Spellings {
    /// Whether `list` returns each segment of `path` as it is written. That also rules out backslashes, drives and devices.
    pub fn is_exact(&self, mut path: &str, list: impl Fn(&str) -> BTreeSet<String>) -> bool {
        let mut directories = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        while path != "." {
            let (directory, name) = (parent(path), file_name(path));
            let names = directories.entry(directory.to_owned()).or_insert_with(|| list(directory));
            // macOS may list accented letters decomposed, and the upload composes them.
            let may_be_decomposed = cfg!(target_os = "macos") && !name.is_ascii();
            if !names.contains(name) && !may_be_decomposed {
                return false;
            }
            path = directory;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_segment_must_be_listed() {
        let list = |directory: &str| BTreeSet::from([if directory == "." { "src" } else { "App.js" }.to_owned()]);
        let spellings = Spellings::default();
        let paths = [".", "src/App.js", "src/app.js", "Src/App.js", r"src\App.js"];
        assert_eq!(paths.map(|path| spellings.is_exact(path, list)), [true, true, false, false, false]);
    }
}

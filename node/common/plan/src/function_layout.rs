//! The file in which a client describes an upload that has a function together with parts of its project.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{FileTree, PlanRefusal, paths::resolve};

/// Paths are relative to the top of the upload, which also has an entry that loads the function.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct FunctionLayout {
    /// The function's own entry.
    pub entry: String,
    /// The function's folder, which is its working directory. A single file has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub folder: Option<String>,
    /// The directory whose packages are installed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub installation: Option<String>,
    /// Whether the entry is compiled to an ES module.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_module: bool,
    /// The `devDependencies` that the function imports.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub development_packages: Vec<String>,
    /// The Python modules that only the installation can show to exist, each with the file and line of its import.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unlisted_imports: BTreeMap<String, String>,
}

impl FunctionLayout {
    pub const FILE: &str = ".whisp-function.json";

    /// `None` if the upload has no such file.
    ///
    /// # Errors
    /// If it is invalid.
    pub fn read(tree: &FileTree) -> Result<Option<Self>, PlanRefusal> {
        let Some(text) = tree.configuration(Self::FILE)? else { return Ok(None) };
        let mut layout: Self =
            serde_json::from_str(&text).map_err(|error| format!("{} is invalid: {error}", Self::FILE))?;
        for path in layout.folder.iter_mut().chain(&mut layout.installation).chain([&mut layout.entry]) {
            match resolve(".", path) {
                Some(resolved) => *path = resolved,
                None => refuse!("{} names `{path}`, which is outside the upload", Self::FILE),
            }
        }
        Ok(Some(layout))
    }

    /// The directory whose packages an upload's build installs, if the upload has a layout.
    pub(crate) fn installation_in(tree: &FileTree) -> Option<String> {
        Some(Self::read(tree).ok()??.installation.unwrap_or_else(|| ".".to_owned()))
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).unwrap_or_default() + "\n"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_frozen_and_its_paths_stay_inside() {
        let read = |text: &str| FunctionLayout::read(&FileTree::memory([(FunctionLayout::FILE, text)]));
        let text = r#"{"entry": "a/b.ts", "folder": "a", "installation": ".", "isModule": true,
            "developmentPackages": ["c"], "unlistedImports": {"d": "e.py:1"}}"#;
        let json = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
        assert_eq!(json(&read(text).unwrap().unwrap().to_json()), json(text));
        for text in [r#"{"entry": "../a"}"#, r#"{"entry": "a", "installation": "/etc"}"#, "[1"] {
            assert!(read(text).is_err(), "{text}");
        }
    }
}

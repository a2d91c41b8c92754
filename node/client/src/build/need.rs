//! Whether an action's code has something to install or compile. It finds the entry as `build-typescript.js` does.

use std::{
    collections::BTreeSet,
    io::{Cursor, Read},
    path::Path,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::Value;
use zip::ZipArchive;

const JAVASCRIPT: [&str; 3] = [".js", ".mjs", ".cjs"];
const TYPESCRIPT: [&str; 4] = [".ts", ".mts", ".cts", ".tsx"];
/// A node decides at the first start whether its own versions of these will do.
const STOCK_LIBRARIES: &str = include_str!("../../../libraries/nodejs/package.json");
const MAX_MANIFEST_BYTES: u64 = 1 << 20;

/// What a build would do for an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    Nothing,
    /// The action may run without it, because nodes also install at the first start.
    Dependencies,
    /// TypeScript, or a build command.
    Compilation,
}

impl Need {
    /// `code` is the value of `exec.code`, and `path` is where it was read from.
    pub fn of(kind: &str, main: Option<&str>, code: &str, path: Option<&Path>) -> Self {
        let family = kind.split(':').next().unwrap_or(kind);
        if !matches!(family, "nodejs" | "python") {
            return Self::Nothing;
        }
        match (Project::read(code), family) {
            (Some(project), "nodejs") => project.node(main.unwrap_or_default()),
            (Some(project), _) => project.python(),
            (None, "nodejs") if path.is_some_and(|path| is_typescript(&path.to_string_lossy().to_lowercase())) => {
                Self::Compilation
            }
            (None, _) => Self::Nothing,
        }
    }
}

fn is_typescript(name: &str) -> bool {
    TYPESCRIPT.iter().any(|extension| name.ends_with(extension))
}

struct Project {
    zip: ZipArchive<Cursor<Vec<u8>>>,
    /// The directory that wraps the project's files, with its slash, or nothing.
    prefix: String,
    /// Without the prefix.
    names: BTreeSet<String>,
}

impl Project {
    fn read(code: &str) -> Option<Self> {
        let zip = ZipArchive::new(Cursor::new(STANDARD.decode(code).ok()?)).ok()?;
        let all: Vec<String> = zip.file_names().flatten().map(String::from).collect();
        let visible = all.iter().filter(|name| !name.starts_with('.') && !name.starts_with("__MACOSX/"));
        let tops: BTreeSet<&str> = visible.filter_map(|name| name.split_inclusive('/').next()).collect();
        let only = tops.first().filter(|top| tops.len() == 1 && top.ends_with('/'));
        let prefix = only.map_or_else(String::new, |top| (*top).to_owned());
        let names = all.iter().filter_map(|name| name.strip_prefix(&prefix)).map(str::to_owned).collect();
        Some(Self { zip, prefix, names })
    }

    fn node(mut self, main: &str) -> Need {
        let manifest: Value = serde_json::from_str(&self.text("package.json")).unwrap_or_default();
        let modules = match main.split_once('.') {
            Some((module, _)) => vec![module],
            None => manifest["main"].as_str().into_iter().chain(["index", "src/index"]).collect(),
        };
        if modules.into_iter().find_map(|module| self.resolve(module)).is_some_and(|file| is_typescript(&file)) {
            return Need::Compilation;
        }
        let stock: Value = serde_json::from_str(STOCK_LIBRARIES).unwrap_or_default();
        let mut listed = manifest["dependencies"].as_object().into_iter().flat_map(|listed| listed.keys());
        let needs_registry = listed.any(|name| stock["dependencies"].get(name).is_none());
        if needs_registry && !self.has_top(|name| name == "node_modules") { Need::Dependencies } else { Need::Nothing }
    }

    fn python(mut self) -> Need {
        let is_bundled =
            self.has_top(|name| matches!(name, "virtualenv" | ".whisp-packages") || name.ends_with(".dist-info"));
        let is_listed = !self.text("requirements.txt").trim().is_empty()
            || self.names.contains("uv.lock")
            || self.text("pyproject.toml").contains("dependencies");
        if is_listed && !is_bundled { Need::Dependencies } else { Need::Nothing }
    }

    /// The file of that name, or else JavaScript before TypeScript.
    fn resolve(&self, module: &str) -> Option<String> {
        let module = module.trim_start_matches("./").trim_end_matches('/');
        let extensions = || JAVASCRIPT.into_iter().chain(TYPESCRIPT);
        let stem = extensions().find_map(|extension| module.strip_suffix(extension)).unwrap_or(module);
        let stems = [stem.to_owned(), format!("{module}/index")];
        let candidates = stems.iter().flat_map(|stem| extensions().map(move |extension| format!("{stem}{extension}")));
        std::iter::once(module.to_owned()).chain(candidates).find(|name| self.names.contains(name))
    }

    fn has_top(&self, matches: impl Fn(&str) -> bool) -> bool {
        self.names.iter().filter_map(|name| name.split('/').next()).any(matches)
    }

    /// Empty if the file is missing or unreadable, which the host then reports.
    fn text(&mut self, name: &str) -> String {
        let mut bytes = Vec::new();
        let file = self.zip.by_name(&format!("{}{name}", self.prefix)).ok();
        let read = file.and_then(|file| file.take(MAX_MANIFEST_BYTES).read_to_end(&mut bytes).ok());
        read.map(|_| String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').to_owned()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::{Need::*, *};
    use crate::source;

    fn need(kind: &str, main: Option<&str>, files: &[(&str, &str)]) -> Need {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = folder.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        Need::of(kind, main, &source::load(folder.path()).unwrap().text, Some(folder.path()))
    }

    #[test]
    fn only_a_typescript_entry_is_compiled() {
        let package = |text| ("package.json", text);
        for (main, files, expected) in [
            (None, &[("index.ts", "")][..], Compilation),
            (None, &[package("{}"), ("src/index.mts", "")], Compilation),
            (None, &[package(r#"{"main": "./lib/a.js"}"#), ("lib/a.ts", "")], Compilation),
            (Some("jobs.run"), &[("index.js", ""), ("jobs.ts", "")], Compilation),
            (None, &[("index.js", ""), ("index.ts", "")], Nothing),
            (None, &[package(r#"{"main": "dist/a.js"}"#), ("dist/a.js", ""), ("src/index.ts", "")], Nothing),
        ] {
            assert_eq!(need("nodejs:20", main, files), expected, "{files:?}");
        }
        assert_eq!(Need::of("nodejs:default", None, "let a: 1", Some(Path::new("A.TS"))), Compilation);
        assert_eq!(Need::of("nodejs:default", None, "let a", Some(Path::new("a.js"))), Nothing);
    }

    #[test]
    fn stock_and_bundled_packages_are_not_installed() {
        let ms = "\u{feff}{\"dependencies\": {\"ms\": \"2\"}}";
        for (kind, files, expected) in [
            ("nodejs:20", &[("package.json", ms)][..], Dependencies),
            ("nodejs:20", &[("shop/package.json", ms)], Dependencies),
            ("nodejs:20", &[("package.json", ms), ("node_modules/ms/index.js", "")], Nothing),
            ("nodejs:20", &[("package.json", r#"{"dependencies": {"openwhisk": "3"}}"#)], Nothing),
            ("python:3", &[("requirements.txt", "six")], Dependencies),
            ("python:3", &[("pyproject.toml", "[project]\ndependencies = ['six']")], Dependencies),
            ("python:3", &[("requirements.txt", "\n"), ("pyproject.toml", "[tool.ruff]")], Nothing),
            ("python:3", &[("requirements.txt", "six"), ("virtualenv/pyvenv.cfg", "")], Nothing),
            ("go:1.20", &[("package.json", ms)], Nothing),
        ] {
            assert_eq!(need(kind, None, files), expected, "{files:?}");
        }
    }
}

//! Finds the unpacked projects that list dependencies without bringing them. Follows no links.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use serde::Deserialize;

use crate::runtime::build_job::SOURCE_ENTRY;

const STOCK_LIBRARIES: &str = include_str!("../../../../../libraries/nodejs/package.json");
const MAX_MANIFEST_BYTES: u64 = 1 << 20;

#[derive(Deserialize)]
struct Manifest {
    dependencies: BTreeMap<String, String>,
}

/// The directory, relative to `root`, of a Python project that has requirements and no virtualenv.
pub(super) fn requirements(root: &Path) -> Option<PathBuf> {
    let project = unbuilt_project(root, &["__main__.py", "main__.py", "exec", "requirements.txt"])?;
    let requirements = root.join(&project).join("requirements.txt").symlink_metadata().ok()?;
    (requirements.len() > 0 && !has(&root.join(&project), "virtualenv")).then_some(project)
}

/// The directory, relative to `root`, of a Node.js project without `node_modules` that needs more than the stock
/// libraries.
pub(super) fn node_modules(root: &Path) -> Option<PathBuf> {
    let project = unbuilt_project(root, &["package.json", "index.js", "index.mjs", "index.cjs"])?;
    let path = root.join(&project).join("package.json");
    let metadata = path.symlink_metadata().ok()?;
    if !metadata.is_file() || metadata.len() > MAX_MANIFEST_BYTES || has(&root.join(&project), "node_modules") {
        return None;
    }
    let text = std::fs::read_to_string(path).ok()?;
    let Manifest { dependencies } = serde_json::from_str(text.trim_start_matches('\u{feff}')).ok()?;
    let stock: Manifest = serde_json::from_str(STOCK_LIBRARIES).ok()?;
    let is_stock =
        |(name, range): (&String, &String)| stock.dependencies.get(name).is_some_and(|version| suits(version, range));
    (!dependencies.iter().all(is_stock)).then_some(project)
}

/// Whether `range` names the major version of `version`, or none.
fn suits(version: &str, range: &str) -> bool {
    let major = |text: &str| text.trim_start_matches(['^', '~', '>', '=', 'v', ' ']).split('.').next()?.parse().ok();
    let (wanted, offered): (Option<u32>, _) = (major(range), major(version));
    matches!(range, "" | "*" | "latest") || wanted == offered || range.starts_with('>') && wanted < offered
}

/// `root`, or its only directory if the archive holds the project's directory instead of its contents.
fn unbuilt_project(root: &Path, top_level_files: &[&str]) -> Option<PathBuf> {
    if has(root, SOURCE_ENTRY) {
        return None;
    }
    if top_level_files.iter().any(|name| has(root, name)) {
        return Some(PathBuf::new());
    }
    let mut directories = root.read_dir().ok()?.flatten().filter(|entry| {
        let name = entry.file_name();
        entry.file_type().is_ok_and(|kind| kind.is_dir())
            && name != "__MACOSX"
            && !name.as_encoded_bytes().starts_with(b".")
    });
    Some(directories.next().filter(|_| directories.next().is_none())?.file_name().into())
}

fn has(directory: &Path, name: &str) -> bool {
    directory.join(name).symlink_metadata().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn needs_npm(dependencies: &str, other_files: &[&str]) -> bool {
        let root = tempfile::tempdir().unwrap();
        std::fs::write(root.path().join("package.json"), format!("\u{feff}{{\"dependencies\": {{{dependencies}}}}}"))
            .unwrap();
        other_files.iter().for_each(|name| std::fs::write(root.path().join(name), "").unwrap());
        node_modules(root.path()).is_some()
    }

    #[test]
    fn stock_bundled_and_built_projects_need_no_registry() {
        for stock in ["", r#""openwhisk": "^3.20.0", "uuid": "*""#, r#""express": ">= 3", "redis": "~4.0""#] {
            assert!(!needs_npm(stock, &[]), "{stock}");
        }
        for other in [r#""ms": "2""#, r#""express": "^5.1.0""#, r#""uuid": ">=9""#, r#""uuid": "file:uuid""#] {
            assert!(needs_npm(other, &[]), "{other}");
            assert!(!needs_npm(other, &["node_modules"]) && !needs_npm(other, &[SOURCE_ENTRY]), "{other}");
        }
    }
}

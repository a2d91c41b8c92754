//! Finds the file that a path, or an entry of `exports`, `imports` or `paths`, stands for.

use std::path::{Path, PathBuf};

use serde_json::{Map, Value};

use crate::paths;

/// In the order in which esbuild tries them.
const EXTENSIONS: [&str; 9] = ["tsx", "ts", "jsx", "js", "json", "mts", "cts", "mjs", "cjs"];
/// Node.js adds only these to what `require` names.
const REQUIRE_EXTENSIONS: [&str; 3] = ["js", "json", "node"];
/// TypeScript imports a file by the name of its output.
const SOURCES_OF_OUTPUT: [(&str, &str); 5] =
    [("js", "ts"), ("js", "tsx"), ("jsx", "tsx"), ("mjs", "mts"), ("cjs", "cts")];
/// The conditions that apply in a container.
const CONDITIONS: [&str; 4] = ["node", "import", "require", "default"];

/// The files that `path` may stand for, best first.
pub(super) fn candidates(path: &Path) -> Vec<PathBuf> {
    let is_output = |(output, _): &&(&str, &str)| paths::has_extension(path, &[output]);
    let sources = SOURCES_OF_OUTPUT.iter().filter(is_output).map(|(_, source)| path.with_extension(source));
    let completed =
        [path.to_owned(), path.join("index")].map(|stem| EXTENSIONS.map(|it| stem.with_added_extension(it)));
    [path.to_owned()].into_iter().chain(sources).chain(completed.into_iter().flatten()).collect()
}

pub(super) fn find(path: &Path) -> Option<PathBuf> {
    candidates(path).into_iter().find(|file| file.is_file())
}

/// The file that Node.js loads for `path` without a build.
pub(super) fn find_natively(path: &Path, is_require: bool) -> Option<PathBuf> {
    let completed =
        [path.to_owned(), path.join("index")].map(|stem| REQUIRE_EXTENSIONS.map(|it| stem.with_added_extension(it)));
    let completed = completed.into_iter().flatten().filter(|_| is_require);
    [path.to_owned()].into_iter().chain(completed).find(|file| file.is_file())
}

/// The targets of `subpath` in a package's `exports`, for every condition that may apply.
pub(super) fn exported(exports: &Value, subpath: &str) -> Vec<String> {
    match exports.as_object().filter(|entries| entries.keys().any(|key| key.starts_with('.'))) {
        Some(entries) => mapped(entries, subpath),
        None if subpath == "." => targets(exports),
        None => Vec::new(),
    }
}

/// The targets of `specifier` in a table whose keys may have a `*`. The longest prefix wins.
pub(super) fn mapped(entries: &Map<String, Value>, specifier: &str) -> Vec<String> {
    if let Some(exact) = entries.get(specifier) {
        return targets(exact);
    }
    let matches = entries.iter().filter_map(|(key, value)| {
        let (prefix, suffix) = key.split_once('*')?;
        Some((prefix.len(), specifier.strip_prefix(prefix)?.strip_suffix(suffix)?, value))
    });
    let Some((_, matched, value)) = matches.max_by_key(|(length, ..)| *length) else { return Vec::new() };
    targets(value).iter().map(|target| target.replace('*', matched)).collect()
}

fn targets(value: &Value) -> Vec<String> {
    match value {
        Value::String(target) => vec![target.clone()],
        Value::Array(alternatives) => alternatives.iter().flat_map(targets).collect(),
        Value::Object(conditions) => CONDITIONS.iter().filter_map(|it| conditions.get(*it)).flat_map(targets).collect(),
        _ => Vec::new(),
    }
}

//! Finds the rest of a server whose source lies in a static directory.

use std::{collections::BTreeSet, sync::LazyLock};

use regex::Regex;
use whisp_client::{source::IGNORE_FILE, text};
use whisp_plan::{paths, secret_files};

use super::{MAX_SOURCE_BYTES, Site, below, some};

/// What an import may leave out of a file's name.
const ENDINGS: [&str; 8] = ["", ".js", ".cjs", ".mjs", ".ts", ".json", "/index.js", "/index.ts"];

whisp_client::patterns! {
    RELATIVE_IMPORT = r#"(?:require\(|import\(?|from)\s*["'](\.[^"'\n]*)["']"#;
}

/// Refuses an app that runs code from its static directory, because it cannot do without the files. `source` is what
/// has been recognized there, and `withheld` is not uploaded.
pub(super) fn check_own(site: &Site<'_>, source: &BTreeSet<String>, withheld: &BTreeSet<String>) -> Result<(), String> {
    if site.scope.is_only_served || site.scope.is_built {
        return Ok(());
    }
    let is_started = |name: &String| site.scope.needed.contains(name) && secret_files::is_code(name);
    let exposed =
        site.candidates().filter(|name| (source.contains(*name) || is_started(name)) && !withheld.contains(*name));
    let exposed: Vec<String> = exposed.cloned().collect();
    if exposed.is_empty() {
        return Ok(());
    }
    Err(format!(
        "visitors could download the server's source in {}; give the public files a directory of their own and name it \
         with --static, or write `!NAME` in {IGNORE_FILE} to publish one",
        some(exposed)
    ))
}

/// The other files that a server with this `source` may run: what it imports, and what no browser runs.
pub(super) fn modules<'a>(site: &'a Site<'_>, source: &BTreeSet<String>) -> BTreeSet<&'a String> {
    if source.is_empty() {
        return BTreeSet::new();
    }
    let others = site.candidates().filter(|name| !source.contains(*name));
    let (mut modules, mut others): (BTreeSet<&String>, BTreeSet<&String>) =
        others.partition(|name| secret_files::is_backend_code(below(site.served(), name)));
    let mut unread: Vec<&String> = source.iter().collect();
    while let Some(name) = unread.pop() {
        let text = text::read_to_search(&site.upload.root.join(name), MAX_SOURCE_BYTES).unwrap_or_default();
        let imports = RELATIVE_IMPORT.captures_iter(&text);
        for path in imports.filter_map(|import| paths::resolve(paths::parent(name), &import[1])) {
            if let Some(module) = ENDINGS.iter().find_map(|ending| others.take(&format!("{path}{ending}"))) {
                modules.insert(module);
                unread.push(module);
            }
        }
    }
    modules
}

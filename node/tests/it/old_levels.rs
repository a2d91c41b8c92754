//! Only `legacy` modules, and the table of the level that each format needs, name a level at which no node serves.

use std::path::Path;

use protocol::level::FeatureLevel;

/// The product's source files below `directory`, without their tests.
fn sources(directory: &Path) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for path in directory.read_dir().expect("a directory").map(|entry| entry.expect("an entry").path()) {
        let stem = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
        if stem.ends_with("tests") || ["legacy", "node_modules"].contains(&stem) {
            continue;
        }
        if path.is_dir() {
            found.extend(sources(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&path).expect("a source file");
            let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            found.push((path.display().to_string(), code.to_owned()));
        }
    }
    found
}

#[test]
fn old_levels_are_named_only_in_legacy_modules() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the repository");
    let names: Vec<String> =
        (1..FeatureLevel::OLDEST_SERVED.0).map(|level| format!("FeatureLevel::V{level}")).collect();
    let files = ["node", "protocol", "raft-store"].into_iter().flat_map(|name| sources(&root.join(name)));
    let naming: Vec<String> =
        files.filter(|(_, code)| names.iter().any(|name| code.contains(name))).map(|(path, _)| path).collect();
    assert_eq!(naming, [root.join("protocol/src/level.rs").display().to_string()]);
}

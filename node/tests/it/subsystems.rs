//! The dependencies between the folders of `node/`, as `docs/internals/architecture.md` draws them.

use std::{fs, path::Path};

/// Each subsystem, with those that it may use.
const ALLOWED: [(&str, &[&str]); 7] = [
    ("client", &["common"]),
    ("core", &["edge", "events", "cluster", "runtime", "common"]),
    ("edge", &["cluster", "runtime", "common"]),
    ("events", &["cluster", "runtime", "common"]),
    ("cluster", &["common"]),
    ("runtime", &["common"]),
    ("common", &[]),
];

fn manifest(directory: &str) -> toml::Table {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(directory).join("Cargo.toml");
    fs::read_to_string(path).unwrap().parse().unwrap()
}

fn subsystem(directory: &str) -> Option<&str> {
    directory.strip_prefix("node/")?.split('/').next().filter(|name| *name != "testkit")
}

#[test]
fn dependencies_point_down() {
    let workspace = &manifest(".")["workspace"];
    let subsystem_of = |package: &String| subsystem(workspace["dependencies"].get(package)?.get("path")?.as_str()?);
    let mut checked = 0;
    for member in workspace["members"].as_array().unwrap().iter().filter_map(toml::Value::as_str) {
        let Some(own) = subsystem(member) else { continue };
        let (_, allowed) = ALLOWED.iter().find(|(name, _)| *name == own).expect("each crate is in a subsystem");
        let manifest = manifest(member);
        let dependencies = manifest.get("dependencies").and_then(toml::Value::as_table);
        for used in dependencies.into_iter().flat_map(toml::Table::keys).filter_map(subsystem_of) {
            assert!(used == own || allowed.contains(&used), "{member} must not depend on node/{used}");
            checked += 1;
        }
    }
    assert!(checked > 0, "found no dependencies");
}

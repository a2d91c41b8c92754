//! Whether a lockfile still describes the project, and what its packages ask of Node.js.

use std::collections::BTreeMap;

use nodejs_semver::{Range, Version};
use serde_json::Value;

use super::project::{Package, npmrc_enables, pairs};
use crate::{
    FileTree, PlanRefusal,
    paths::{join, parent},
};

pub(super) struct Lockfile {
    pub file: &'static str,
    /// The major version of pnpm's or Yarn's format. Yarn 1 has none.
    pub format: Option<u64>,
    pub state: LockState,
    /// The `engines.node` of direct dependencies. Only npm and pnpm record it.
    pub engines: BTreeMap<String, String>,
}

#[derive(PartialEq, Eq)]
pub(super) enum LockState {
    Current,
    /// npm wrote it without regard to peer dependencies, as version 6 and `--legacy-peer-deps` do.
    WithoutPeers,
    /// It has no suitable version of this package.
    Lacks(String),
    /// It cannot be parsed, for this cause.
    Invalid(String),
}

impl Lockfile {
    /// `packages` starts with the one at the top.
    pub fn read(tree: &FileTree, file: &'static str, packages: &[&Package]) -> Result<Self, PlanRefusal> {
        let mut lockfile = Self { file, format: None, state: LockState::Current, engines: BTreeMap::new() };
        if file == "bun.lockb" {
            return Ok(lockfile);
        }
        let text = tree.lockfile(file)?.unwrap_or_default();
        if file.ends_with(".json") {
            let locked: Value = match serde_json::from_str(&text) {
                Ok(locked) => locked,
                Err(error) => return Ok(Self { state: LockState::Invalid(error.to_string()), ..lockfile }),
            };
            lockfile.state = npm_state(&locked, packages, npmrc_enables(tree, "legacy-peer-deps"));
            for (name, _) in packages.iter().flat_map(|package| package.dependencies()) {
                let range = locked["packages"][format!("node_modules/{name}")]["engines"]["node"].as_str();
                lockfile.engines.extend(range.map(|range| (name.to_owned(), range.to_owned())));
            }
            return Ok(lockfile);
        }
        // These files are generated with a fixed layout, and their manager validates them.
        let format = pattern!(r#"(?m)^(?:lockfileVersion|__metadata:\s+version): ['"]?([0-9]+)"#).captures(&text);
        lockfile.format = format.and_then(|found| found[1].parse().ok());
        let is_own = |name: &str| packages.iter().any(|package| package.name() == name);
        if let Some((name, _)) = packages[0].dependencies().find(|(name, _)| !is_own(name) && !text.contains(name)) {
            lockfile.state = LockState::Lacks(name.to_owned());
        }
        let engines = pattern!(r"(?m)^  '?/?(@?[^@\s]+)@.*\n    resolution:.*\n    engines: \{[^}]*node: '?([^',}]+)");
        lockfile.engines.extend(engines.captures_iter(&text).map(|found| (found[1].to_owned(), found[2].to_owned())));
        Ok(lockfile)
    }
}

/// Checks every dependency of every package, as `npm ci` does.
fn npm_state(lockfile: &Value, own: &[&Package], ignores_peers: bool) -> LockState {
    let Some(locked) = lockfile["packages"].as_object() else {
        let unmet = own[0].dependencies().find(|(name, range)| !satisfies(&lockfile["dependencies"][name], range));
        return unmet.map_or(LockState::WithoutPeers, |(name, _)| LockState::Lacks(name.to_owned()));
    };
    let overrides = own[0].manifest["overrides"].to_string();
    let find = |mut dir: &str, name: &str| loop {
        match locked.get(&join(dir, &format!("node_modules/{name}"))) {
            None if dir != "." => dir = parent(dir),
            found => return found,
        }
    };
    let is_met = |dir: &str, name: &str, range: &str| {
        find(dir, name).is_some_and(|found| satisfies(found, range) || overrides.contains(&format!("\"{name}")))
    };
    for package in own {
        // Of a name that is listed twice, npm takes the development range.
        let ranges: BTreeMap<&str, &str> = package.dependencies().collect();
        if let Some((name, _)) = ranges.into_iter().find(|(name, range)| !is_met(&package.dir, name, range)) {
            return LockState::Lacks(name.to_owned());
        }
    }
    let has_peers = locked.values().any(|package| package["peer"] == true);
    let mut state = LockState::Current;
    for (dir, package) in locked.iter().filter(|(dir, _)| dir.contains("node_modules/")) {
        if package["bundleDependencies"].is_array() || package["inBundle"] == true {
            continue;
        }
        let mut dependencies = pairs(&package["dependencies"]).chain(pairs(&package["optionalDependencies"]));
        if let Some((name, _)) = dependencies.find(|(name, range)| !is_met(dir, name, range)) {
            return LockState::Lacks(name.to_owned());
        }
        for (name, range) in pairs(&package["peerDependencies"]).filter(|_| !ignores_peers) {
            let is_omitted = package["peerDependenciesMeta"][name]["optional"] == true && find(dir, name).is_none();
            if !is_omitted && package["dependencies"][name].is_null() && !is_met(dir, name, range) {
                state = if has_peers { LockState::Lacks(name.to_owned()) } else { LockState::WithoutPeers };
            }
        }
    }
    state
}

/// Any locked package satisfies a tag, a path or a URL.
fn satisfies(locked: &Value, range: &str) -> bool {
    let version = locked["version"].as_str().and_then(|version| Version::parse(version).ok());
    let range = Some(range)
        .filter(|range| *range != "*" && !range.contains([':', '/']))
        .and_then(|range| Range::parse(range).ok());
    !locked.is_null() && range.zip(version).is_none_or(|(range, version)| range.satisfies(&version))
}

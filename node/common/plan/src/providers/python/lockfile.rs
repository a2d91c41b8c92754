//! The lockfiles of uv, Poetry and PDM, which are all TOML with a list `package`.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{
    dependencies::{Versions, normalize},
    project::items,
};
use crate::{FileTree, PlanRefusal, paths::file_name, version::components};

pub(super) struct Lockfile {
    pub path: String,
    pub document: Value,
}

impl Lockfile {
    pub fn read(tree: &FileTree, path: &str) -> Result<Self, PlanRefusal> {
        match toml::from_str(&tree.lockfile(path)?.unwrap_or_default()) {
            Ok(document) => Ok(Self { path: path.to_owned(), document }),
            Err(error) => refuse!("{path} is not valid TOML: {}; lock the project again", error.message()),
        }
    }

    /// By normalized name. A package has several entries if its version depends on the environment.
    pub fn packages(&self) -> BTreeMap<String, Vec<&Value>> {
        let mut packages = BTreeMap::<_, Vec<_>>::new();
        for package in items(&self.document["package"]) {
            packages.entry(normalize(package["name"].as_str().unwrap_or_default())).or_default().push(package);
        }
        packages
    }

    pub fn versions(&self) -> Versions {
        self.packages().into_iter().map(|(name, entries)| (name, only_version(&entries).map(str::to_owned))).collect()
    }

    /// The last minor version of Python for which no locked package must be compiled that has wheels for others.
    pub fn newest_python(&self) -> Option<u64> {
        let newest = |entries: Vec<&Value>| {
            let files = entries.into_iter().flat_map(|package| self.files(package));
            let wheels = files.map(|(name, _)| name).filter(|name| name.ends_with(".whl"));
            let minors = wheels.map(|name| pattern!(r"-[cp]p3([0-9]+)-(?:cp|pypy)").captures(name)?[1].parse().ok());
            minors.collect::<Option<Vec<u64>>>()?.into_iter().max()
        };
        self.packages().into_values().filter_map(newest).min()
    }

    /// The versions and hashes of the packages from indexes, as lines of a constraints file.
    pub fn constraints(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (name, mut entries) in self.packages() {
            entries.retain(|package| is_from_index(package));
            entries.sort_by_key(|package| components(version_of(package)));
            let (Some(oldest), Some(newest)) = (entries.first(), entries.last()) else { continue };
            if only_version(&entries).is_some() {
                lines.push(self.pin(&name, oldest, None));
            } else if entries.iter().all(|package| marker_of(package).is_some()) {
                lines.extend(entries.iter().map(|package| self.pin(&name, package, marker_of(package))));
            } else {
                // Older formats leave the choice to the dependents' own markers.
                let public = |package| version_of(package).split('+').next().unwrap_or_default();
                lines.push(format!("{name}>={},<={}", public(oldest), public(newest)));
            }
        }
        lines
    }

    /// The commit of a package from a Git repository.
    pub fn revision(&self, name: &str) -> Option<&str> {
        let is_named = |package: &&Value| package["name"].as_str().is_some_and(|other| normalize(other) == name);
        let package = items(&self.document["package"]).find(is_named)?;
        package["source"]["resolved_reference"].as_str().or(package["revision"].as_str())
    }

    fn pin(&self, name: &str, package: &Value, marker: Option<&str>) -> String {
        let hashes =
            self.files(package).filter(|(_, hash)| hash.starts_with("sha")).flat_map(|(_, hash)| [" --hash=", hash]);
        let marker = marker.map(|marker| format!(" ; {marker}")).unwrap_or_default();
        format!("{name}=={}{marker}{}", version_of(package), hashes.collect::<String>())
    }

    /// The names and hashes of a package's files for Linux.
    fn files<'a>(&'a self, package: &'a Value) -> impl Iterator<Item = (&'a str, &'a str)> {
        let (name, apart) = (package["name"].as_str().unwrap_or_default(), &self.document["metadata"]["files"]);
        let versioned = format!("{name} {}", version_of(package));
        let files =
            [&package["files"], &package["wheels"], &apart[name], &apart[versioned]].into_iter().flat_map(items);
        let named = files.filter_map(|file| {
            Some((
                file_name(file["file"].as_str().or(file["url"].as_str())?),
                file["hash"].as_str().unwrap_or_default(),
            ))
        });
        named.filter(|(name, _)| !pattern!(r"-(?:win32|win_|macosx_)[^-]*\.whl$").is_match(name))
    }
}

fn version_of(package: &Value) -> &str {
    package["version"].as_str().unwrap_or_default()
}

fn only_version<'a>(entries: &[&'a Value]) -> Option<&'a str> {
    let first = entries.first()?["version"].as_str()?;
    entries.iter().all(|package| package["version"] == first).then_some(first)
}

fn marker_of(package: &Value) -> Option<&str> {
    [&package["markers"], &package["markers"]["main"], &package["marker"]].into_iter().find_map(Value::as_str)
}

fn is_from_index(package: &Value) -> bool {
    let has_location = ["git", "path", "url"].into_iter().any(|key| !package[key].is_null());
    !has_location && package["source"]["type"].as_str().is_none_or(|source| source == "legacy")
}

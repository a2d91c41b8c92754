//! A project's own packages: the one at the top, the members of its workspace, and its local dependencies.

use std::collections::BTreeSet;

use glob::{MatchOptions, Pattern};
use serde_json::Value;

use super::manager::PackageManager;
use crate::{
    FileTree, PlanRefusal,
    paths::{file_name, join, normalized, parent, resolve},
    version::components,
};

/// Only pnpm reads the second.
pub(super) const MANIFESTS: [&str; 2] = ["package.json", "package.json5"];
pub(super) const PNPM_WORKSPACE: &str = "pnpm-workspace.yaml";
const SECTIONS: [&str; 3] = ["dependencies", "optionalDependencies", "devDependencies"];
const MAX_MEMBER_DEPTH: usize = 6;

pub(super) struct Project {
    pub tree: FileTree,
    /// Its manifest is null if the folder has none.
    pub root: Package,
    /// Each comes after the members that it depends on.
    pub members: Vec<Package>,
    /// The content of [`PNPM_WORKSPACE`], or null.
    pub pnpm_workspace: Value,
    pub manager: PackageManager,
}

#[derive(Clone)]
pub(super) struct Package {
    pub dir: String,
    /// The path of the manifest.
    pub file: String,
    pub manifest: Value,
}

/// A dependency on a file or directory of the project.
pub(super) struct LocalDependency {
    /// `None` if it is outside the folder.
    pub path: Option<String>,
    pub specifier: String,
}

impl Project {
    pub fn read(tree: &FileTree) -> Result<Self, PlanRefusal> {
        let root = Package::read(tree, ".")?;
        let pnpm_workspace = tree.yaml(PNPM_WORKSPACE)?;
        let members = in_dependency_order(members_of(tree, &root, &pnpm_workspace)?);
        let manager = PackageManager::choose(tree, &root, &members, &pnpm_workspace)?;
        Ok(Self { tree: tree.clone(), root, members, pnpm_workspace, manager })
    }

    /// The members, and then the top.
    pub fn packages(&self) -> impl Iterator<Item = &Package> {
        self.members.iter().chain([&self.root])
    }

    pub fn uses(&self, dependency: &str) -> bool {
        self.packages().any(|package| package.uses(dependency))
    }

    /// The member with that name or directory.
    pub fn member(&self, selector: &str) -> Option<&Package> {
        let selector = normalized(selector.trim_end_matches("..."));
        self.members
            .iter()
            .find(|member| [member.name(), file_name(member.name()), &member.dir].contains(&selector.as_str()))
    }

    /// The package in `dir`, which need not be a member.
    pub fn package_in(&self, dir: &str) -> Option<Package> {
        Package::read(&self.tree, dir).ok().filter(|package| !package.manifest.is_null())
    }
}

impl Package {
    pub fn read(tree: &FileTree, dir: &str) -> Result<Self, PlanRefusal> {
        let [json, json5] = MANIFESTS.map(|name| join(dir, name));
        let (manifest, file) = match tree.configuration(&json)? {
            Some(text) => {
                (serde_json::from_str(&text).map_err(|error| format!("{json} is not valid JSON: {error}"))?, json)
            }
            None if tree.has(&json5) => (jsonc(tree, &json5)?, json5),
            None => return Ok(Self { dir: dir.to_owned(), file: json, manifest: Value::Null }),
        };
        if !manifest.is_object() {
            refuse!("{file} must hold an object");
        }
        Ok(Self { dir: dir.to_owned(), file, manifest })
    }

    pub fn name(&self) -> &str {
        self.manifest["name"].as_str().unwrap_or(file_name(&self.dir))
    }

    pub fn path(&self, name: &str) -> String {
        join(&self.dir, name)
    }

    pub fn script(&self, name: &str) -> Option<&str> {
        self.manifest["scripts"][name].as_str().map(str::trim).filter(|script| !script.is_empty())
    }

    /// The names and ranges of all dependencies.
    pub fn dependencies(&self) -> impl Iterator<Item = (&str, &str)> {
        SECTIONS.iter().flat_map(|section| pairs(&self.manifest[section]))
    }

    pub fn uses(&self, dependency: &str) -> bool {
        SECTIONS.iter().any(|section| !self.manifest[section][dependency].is_null())
    }

    /// Whether `dependency` is for production.
    pub fn needs(&self, dependency: &str) -> bool {
        SECTIONS[..2].iter().any(|section| !self.manifest[section][dependency].is_null())
    }

    /// The major version in a range such as `^5.1`.
    pub fn major_of(&self, dependency: &str) -> Option<u64> {
        let (_, range) = self.dependencies().find(|(name, _)| *name == dependency)?;
        components(range.trim_start_matches(['^', '~', '='])).first().copied()
    }

    /// The paths of the package's programs.
    pub fn programs(&self) -> Vec<String> {
        let bin = &self.manifest["bin"];
        let files = bin.as_str().into_iter().chain(pairs(bin).map(|(_, file)| file));
        files.filter_map(|file| resolve(&self.dir, file)).collect()
    }

    pub fn local_dependencies(&self) -> Vec<LocalDependency> {
        let local = pattern!(r"^(?:file|link|portal):(.*)$|^(\.\.?/.*|[^:]+\.(?:tgz|tar\.gz))$");
        let found = self.dependencies().filter_map(|(_, specifier)| local.captures(specifier));
        found
            .map(|found| {
                let (specifier, [path]) = found.extract();
                LocalDependency { path: resolve(&self.dir, path), specifier: specifier.to_owned() }
            })
            .collect()
    }
}

pub(super) fn members_of(tree: &FileTree, root: &Package, pnpm_workspace: &Value) -> Result<Vec<Package>, PlanRefusal> {
    let workspaces = &root.manifest["workspaces"];
    let patterns: Vec<&str> =
        [&pnpm_workspace["packages"], workspaces, &workspaces["packages"]].into_iter().flat_map(strings).collect();
    if patterns.is_empty() {
        return Ok(Vec::new());
    }
    let (excluded, included): (Vec<&str>, Vec<&str>) = patterns.iter().partition(|text| text.starts_with('!'));
    let [excluded, included] = [excluded, included].map(|texts| texts.into_iter().flat_map(globs).collect::<Vec<_>>());
    let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
    let matches =
        |globs: &[Pattern], dir: &str| globs.iter().any(|glob| glob.matches_with(&join(dir, MANIFESTS[0]), options));
    let is_member = |dir: &str| dir != "." && matches(&included, dir) && !matches(&excluded, dir);
    let files =
        tree.find(MAX_MEMBER_DEPTH, &[], |file| MANIFESTS.contains(&file_name(file)) && is_member(parent(file)));
    files.iter().map(|file| Package::read(tree, parent(file))).collect()
}

/// The globs for the manifests of a workspace pattern, one for each alternative in `{a,b}`.
fn globs(text: &str) -> Vec<Pattern> {
    let text = join(&text.trim_start_matches('!').replace('\\', "/"), MANIFESTS[0]);
    let braces = pattern!(r"^(.*?)\{([^}]*)\}(.*)$").captures(&text);
    let [before, alternatives, after] = braces.map_or([text.as_str(), "", ""], |found| found.extract().1);
    alternatives.split(',').filter_map(|middle| Pattern::new(&format!("{before}{middle}{after}")).ok()).collect()
}

fn in_dependency_order(mut waiting: Vec<Package>) -> Vec<Package> {
    let mut ordered = Vec::new();
    while !waiting.is_empty() {
        let names: BTreeSet<&str> = waiting.iter().map(Package::name).collect();
        let ready = waiting.iter().position(|package| package.dependencies().all(|(name, _)| !names.contains(name)));
        // In a cycle, any order will do.
        ordered.push(waiting.remove(ready.unwrap_or(0)));
    }
    ordered
}

/// The members of an object whose values are text.
pub(super) fn pairs(object: &Value) -> impl Iterator<Item = (&str, &str)> {
    object.as_object().into_iter().flatten().filter_map(|(name, value)| Some((name.as_str(), value.as_str()?)))
}

fn strings(array: &Value) -> impl Iterator<Item = &str> {
    array.as_array().into_iter().flatten().filter_map(Value::as_str)
}

/// A file in JSON with comments, or null if there is none.
pub(super) fn jsonc(tree: &FileTree, file: &str) -> Result<Value, PlanRefusal> {
    let Some(text) = tree.configuration(file)? else { return Ok(Value::Null) };
    jsonc_parser::parse_to_serde_value(&text, &Default::default())
        .map_err(|error| PlanRefusal::from(format!("{file} is not valid JSON: {error}")))
}

/// Whether `.npmrc` turns `setting` on.
pub(super) fn npmrc_enables(tree: &FileTree, setting: &str) -> bool {
    let text = tree.read(".npmrc").unwrap_or_default();
    let mut settings = text.lines().map(|line| line.split_once('=').unwrap_or((line, "true")));
    settings.any(|(name, value)| name.trim() == setting && value.trim_start_matches([' ', '"']).starts_with("true"))
}

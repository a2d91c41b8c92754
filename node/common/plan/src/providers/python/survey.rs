//! What the client needs to know of a Python project in order to upload a part of it.

use std::collections::{BTreeMap, BTreeSet};

use glob::{MatchOptions, Pattern};

use super::{
    dependencies::{self, Dependencies, Manifest},
    lockfile::Lockfile,
    project::{PYPROJECT, Project, fields, items, strings},
};
use crate::{
    FileTree, PlanRefusal,
    paths::{file_name, join, parent, resolve},
    version_files,
};

const MAX_MEMBER_DEPTH: usize = 6;
/// An installation reads them beside the file that lists the packages.
const SETTINGS: [&str; 6] = [PYPROJECT, "uv.toml", "pip.conf", "constraints.txt", ".python-version", "runtime.txt"];

/// Paths are relative to the top of the tree.
#[derive(Debug, Default)]
pub struct ListedPackages {
    /// Normalized. With a lockfile, they include the indirect ones.
    pub names: BTreeSet<String>,
    /// The directory of each member of the workspace, by normalized name.
    pub members: BTreeMap<String, String>,
    /// The files and whole directories that the installation reads.
    pub paths: BTreeSet<String>,
}

/// Source: PEP 503.
pub fn normalize(name: &str) -> String {
    dependencies::normalize(name)
}

/// Whether a function's folder has installed packages of its own.
pub fn brings_packages(tree: &FileTree) -> bool {
    let project = Project::unread_action(tree);
    project.brings_environment() || project.has_packages_at_top()
}

pub fn unresolved_import(module: &str) -> String {
    format!(
        "the import `{module}` is neither a file of the project nor in a package that it lists; add its package to requirements.txt or {PYPROJECT}"
    )
}

/// `None` unless a file in `dir` lists packages.
pub fn listed_packages(tree: &FileTree, dir: &str) -> Result<Option<ListedPackages>, PlanRefusal> {
    let project = Project::in_directory(tree, dir)?;
    let Some((file, _)) = Manifest::choose(&project)? else { return Ok(None) };
    let dependencies = Dependencies::read(&project)?;
    let members = members(&project)?;
    let mut names: BTreeSet<String> = dependencies.versions.into_keys().collect();
    let mut paths: BTreeSet<String> = dependencies.inputs.into_iter().collect();
    paths.extend(SETTINGS.into_iter().chain(version_files::FILES).chain([file]).map(|name| project.path(name)));
    for member in members.values() {
        let listed = Project::in_directory(tree, member)?;
        names.extend(strings(&listed.pyproject["project"]["dependencies"]).filter_map(dependencies::name_of));
        paths.insert(listed.path(PYPROJECT));
    }
    // The function imports members and the project itself from their files, whereas other local packages are installed.
    let is_installed = |path: &String| *path != project.dir && !members.values().any(|member| member == path);
    paths.extend(local_paths(&project, file).into_iter().filter(is_installed));
    if dependencies.installs_project {
        paths.extend(
            tree.children(dir)
                .into_iter()
                .filter(|path| pattern!(r"^(?:README|LICENSE|setup\.)").is_match(file_name(path))),
        );
    }
    paths.retain(|path| tree.exists(path));
    Ok(Some(ListedPackages { names, members, paths }))
}

/// The members of uv's workspace, apart from its top.
pub(super) fn members(project: &Project<'_>) -> Result<BTreeMap<String, String>, PlanRefusal> {
    let globs = |key: &str| -> Vec<Pattern> {
        strings(&project.tool("uv")["workspace"][key]).filter_map(|text| Pattern::new(&join(".", text)).ok()).collect()
    };
    let (included, excluded) = (globs("members"), globs("exclude"));
    let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
    let matches = |globs: &[Pattern], dir: &str| globs.iter().any(|glob| glob.matches_with(dir, options));
    let is_member = |dir: &str| dir != "." && matches(&included, dir) && !matches(&excluded, dir);
    let depth = if included.is_empty() { 0 } else { MAX_MEMBER_DEPTH };
    let files = project
        .tree
        .subtree(&project.dir)
        .find(depth, &[], |file| file_name(file) == PYPROJECT && is_member(parent(file)));
    let mut members = BTreeMap::new();
    for file in files {
        let member = Project::in_directory(project.tree, &project.path(parent(&file)))?;
        members.extend(member.pyproject["project"]["name"].as_str().map(|name| (normalize(name), member.dir.clone())));
    }
    Ok(members)
}

/// The local packages that `file` or pyproject.toml names by a path.
fn local_paths(project: &Project<'_>, file: &str) -> Vec<String> {
    let tables = [&project.tool("uv")["sources"], &project.tool("poetry")["dependencies"]];
    let sources = tables.into_iter().flat_map(fields).filter_map(|(_, source)| source["path"].as_str());
    let mut paths: Vec<String> = sources.map(str::to_owned).collect();
    if let Some(Ok(lockfile)) = (file == "uv.lock").then(|| Lockfile::read(project.tree, &project.path(file))) {
        let sources = items(&lockfile.document["package"]).flat_map(|package| fields(&package["source"]));
        let local = sources.filter(|(kind, _)| matches!(kind.as_str(), "editable" | "directory" | "path"));
        paths.extend(local.filter_map(|(_, path)| path.as_str()).map(str::to_owned));
    }
    let text = project.tree.read(&project.path(file)).filter(|_| file.ends_with(".txt")).unwrap_or_default();
    let lines = pattern!(r"(?m)^(?:(?:-e|--editable)[ =]+([\w.][^\s\[;:]*)|(\.[^\s\[;]*))").captures_iter(&text);
    paths.extend(lines.filter_map(|found| found.get(1).or(found.get(2))).map(|path| path.as_str().to_owned()));
    paths.iter().filter_map(|path| resolve(&project.dir, path)).collect()
}

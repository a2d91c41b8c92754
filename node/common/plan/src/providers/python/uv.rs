//! Projects that only uv can resolve: those with a uv.lock, a workspace or `[tool.uv.sources]`.

use super::{
    dependencies::{Dependencies, name_of, require_path},
    lockfile::Lockfile,
    project::{PYPROJECT, Project, items, strings},
    steps::{installer, or_else},
};
use crate::{BuildStep, PlanRefusal, paths::join, shell};

/// The sources in uv.lock whose value is a path. A virtual package has only dependencies.
const LOCAL_SOURCES: [&str; 4] = ["editable", "directory", "path", "virtual"];

pub(super) fn locked(project: &Project<'_>, lockfile: &Lockfile) -> Result<Dependencies, PlanRefusal> {
    let mut inputs = vec![lockfile.path.clone(), project.path(PYPROJECT)];
    inputs.extend(project.has("uv.toml").then(|| project.path("uv.toml")));
    let (mut local_packages, mut has_other_index) = (Vec::new(), false);
    for package in items(&lockfile.document["package"]) {
        let source = &package["source"];
        has_other_index |= source["registry"].as_str().is_some_and(|url| !url.starts_with("https://pypi.org/"));
        let path = LOCAL_SOURCES.into_iter().find_map(|kind| source[kind].as_str());
        let Some((name, path)) = package["name"].as_str().zip(path.filter(|path| *path != ".")) else { continue };
        match require_path(project, path) {
            Ok(path) => inputs.extend(Some(join(&path, PYPROJECT)).filter(|file| project.tree.has(file))),
            Err(refusal) if is_needed_in_production(lockfile, name) => return Err(refusal),
            Err(_) => {}
        }
        if source["virtual"].is_null() {
            local_packages.push(name);
        }
    }

    let selection = selection(project, is_whole_workspace(project, lockfile) || project.is_partial());
    let members: Vec<&str> =
        strings(&lockfile.document["manifest"]["members"]).filter(|_| project.is_partial()).collect();
    let step = |omitted: &[&str], reason: String| {
        let omitted = omitted.iter().copied().chain(project.pyproject["project"]["name"].as_str());
        let command = |operation: &str, option: &str| {
            let options: Vec<String> = omitted.clone().map(|name| format!("{option} {}", shell::quote(name))).collect();
            installer(&format!("{operation} --frozen {selection} {}", options.join(" ")))
        };
        let (export, sync) = (command("uv-export", "--no-emit-package"), command("uv-sync", "--no-install-package"));
        // The other index may be a mirror that only the author reaches, so the node's own comes first.
        BuildStep::run_in(&project.dir, if has_other_index { or_else(&export, &sync) } else { export }, reason)
    };
    let has_local = local_packages.iter().any(|name| !members.contains(name));
    let local = has_local.then(|| step(&members, format!("{} has packages in the folder", lockfile.path)));
    Ok(Dependencies {
        inputs,
        cached: vec![step(&local_packages, format!("{} locks the packages", lockfile.path))],
        local: local.into_iter().collect(),
        versions: lockfile.versions(),
        newest_python: lockfile.newest_python(),
        warnings: stale_warning(project, lockfile).into_iter().collect(),
        ..Dependencies::default()
    })
}

/// Whether `[tool.uv]` changes where packages come from, or which.
pub(super) fn has_own_resolution(project: &Project<'_>) -> bool {
    let keys = ["sources", "workspace", "index", "override-dependencies", "constraint-dependencies", "exclude-newer"];
    keys.into_iter().any(|key| !project.tool("uv")[key].is_null())
}

/// The command that resolves and installs a project without a lockfile.
pub(super) fn unlocked_command(project: &Project<'_>) -> String {
    if project.is_partial() {
        return installer(&format!("uv-sync {} --no-install-workspace", selection(project, true)));
    }
    let is_only_workspace = project.pyproject["project"].is_null();
    let own = if is_only_workspace { "" } else { "--no-install-project" };
    installer(&format!("uv-sync {} {own}", selection(project, is_only_workspace)))
}

/// The options that select packages. A start command such as `uv run --extra web serve` adds its own.
fn selection(project: &Project<'_>, is_whole_workspace: bool) -> String {
    let mut options = vec!["--no-dev"];
    let given = pattern!(r"\buv run((?: +--(?:(?:extra|group|package)[ =][\w.-]+|\S+))*)").captures(&project.start);
    let given = given.and_then(|found| found.get(1)).map_or("", |found| found.as_str());
    let selecting = pattern!(r"--(?:(?:extra|group|package)[ =][\w.-]+|all-extras)").find_iter(given);
    options.extend(selecting.map(|found| found.as_str()));
    if is_whole_workspace && !given.contains("--package") {
        options.push("--all-packages");
    }
    options.join(" ")
}

/// Whether the top only gathers the workspace's members, so that the app must be one of them.
fn is_whole_workspace(project: &Project<'_>, lockfile: &Lockfile) -> bool {
    let has_members = strings(&lockfile.document["manifest"]["members"]).next().is_some();
    has_members && items(&project.pyproject["project"]["dependencies"]).next().is_none()
}

fn is_needed_in_production(lockfile: &Lockfile, name: &str) -> bool {
    let is_top = |package: &&serde_json::Value| LOCAL_SOURCES.into_iter().any(|kind| package["source"][kind] == ".");
    let mut direct = items(&lockfile.document["package"]).filter(is_top).flat_map(|top| items(&top["dependencies"]));
    direct.any(|dependency| dependency["name"] == name && dependency["marker"].is_null())
}

fn stale_warning(project: &Project<'_>, lockfile: &Lockfile) -> Option<String> {
    let locked = lockfile.packages();
    let unconditional = strings(&project.pyproject["project"]["dependencies"]).filter(|line| !line.contains(';'));
    let name = unconditional.filter_map(name_of).find(|name| !locked.contains_key(name))?;
    Some(format!("`{name}` is not installed, because {} lacks it; run `uv lock`", lockfile.path))
}

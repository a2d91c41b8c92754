//! The dependencies in pyproject.toml, at the versions of Poetry's or PDM's lockfile, and the project as a package.

use super::{
    dependencies::{Dependencies, RequirementList, name_of, normalize, require_path},
    lockfile::Lockfile,
    poetry,
    project::{PYPROJECT, Project, fields, items, strings},
    steps::{installer, or_warn},
    uv,
};
use crate::{BuildStep, PlanRefusal, shell};

pub(super) fn lists_packages(project: &Project<'_>) -> bool {
    let tables = [
        &project.pyproject["project"]["dependencies"],
        &project.tool("poetry")["dependencies"],
        &project.tool("uv")["workspace"],
    ];
    tables.iter().any(|table| !table.is_null()) || is_dynamic(project, "dependencies")
}

pub(super) fn read(project: &Project<'_>, lockfile: Option<&Lockfile>) -> Result<Dependencies, PlanRefusal> {
    let (file, mut list) = (project.path(PYPROJECT), RequirementList::default());
    let declared = &project.pyproject["project"]["dependencies"];
    if !declared.is_null() && !declared.as_array().is_some_and(|list| list.iter().all(|item| item.is_string())) {
        refuse!(r#"`dependencies` in {file} must be a list such as ["flask>=3"]"#);
    }
    for requirement in strings(declared) {
        add_requirement(project, requirement, &mut list)?;
    }
    if project.tool("poetry")["dependencies"].is_object() {
        poetry::add_dependencies(project, lockfile.is_some(), &mut list)?;
    } else if is_dynamic(project, "dependencies") {
        list.add_path(project, ".", true)?;
    }
    add_indexes(project, &mut list);

    match lockfile {
        Some(lockfile) => Ok(locked(project, list, lockfile)),
        None if uv::has_own_resolution(project) => Ok(resolved_by_uv(project, list, &file)),
        None => Ok(list.into_dependencies(project, &file)),
    }
}

fn locked(project: &Project<'_>, mut list: RequirementList, lockfile: &Lockfile) -> Dependencies {
    for line in &mut list.remote {
        if let Some(revision) = name_of(line).and_then(|name| lockfile.revision(&name)) {
            let repository = pattern!(r"(git\+\w+://[^/\s]*/[^@#;\s]*)(?:@[^#;\s]*)?");
            *line = repository
                .replace(line, |found: &regex::Captures<'_>| format!("{}@{revision}", &found[1]))
                .into_owned();
        }
    }
    if !list.arguments.is_empty() {
        // The hashes decide which index has the right file.
        list.arguments.push("--index-strategy=unsafe-first-match".to_owned());
    }
    let versions = lockfile.versions();
    let unconditional = list.remote.iter().filter(|line| !line.contains(';'));
    let unlocked = unconditional.filter_map(|line| name_of(line)).find(|name| !versions.contains_key(name));
    let list = RequirementList { constraints: lockfile.constraints(), needs_uv: true, ..list };
    let mut found = list.into_dependencies(project, &lockfile.path);
    found.newest_python = lockfile.newest_python();
    found.warnings.extend(unlocked.map(|name| format!("{} lacks `{name}`; lock the project again", lockfile.path)));
    found
}

/// Sources may be for development only, such as a checkout beside the project, so the index is the fallback.
fn resolved_by_uv(project: &Project<'_>, list: RequirementList, file: &str) -> Dependencies {
    let is_absent = |path: &str| require_path(project, path).is_err();
    let absent =
        fields(&project.tool("uv")["sources"]).find(|(_, source)| source["path"].as_str().is_some_and(is_absent));
    if let Some((name, _)) = absent {
        let mut found = list.into_dependencies(project, file);
        found.warnings.push(format!("[tool.uv] is ignored, because the source of `{name}` is not in the folder"));
        return found;
    }
    let step = BuildStep::run_in(&project.dir, uv::unlocked_command(project), format!("{file} has settings for uv"));
    Dependencies { local: vec![step], versions: list.versions(), ..Dependencies::default() }
}

fn add_requirement(project: &Project<'_>, requirement: &str, list: &mut RequirementList) -> Result<(), PlanRefusal> {
    // PDM, Hatch and pip each have their own spelling of the project's directory.
    let local = pattern!(r"(\[.*\])?\s*@\s*(?:file:///\$\{PROJECT_ROOT\}/|\{root:uri\}/|file:|\./)([^/\s;#][^\s;#]*)");
    match local.captures(requirement) {
        Some(found) => {
            list.add_path(project, &format!("{}{}", &found[2], found.get(1).map_or("", |it| it.as_str())), false)?
        }
        None if requirement.contains("file:") => list.local.push(requirement.to_owned()),
        None => list.remote.push(requirement.trim().replace('\n', " ")),
    }
    Ok(())
}

fn add_indexes(project: &Project<'_>, list: &mut RequirementList) {
    for source in items(&project.tool("poetry")["source"]).chain(items(&project.tool("pdm")["source"])) {
        let Some((name, url)) = source["name"].as_str().zip(source["url"].as_str()) else { continue };
        if source["type"] == "find_links" {
            list.remote.push(format!("--find-links {url}"));
        } else if url.contains("${") {
            // Installers expand variables only in a file.
            list.remote.push(format!("--extra-index-url {url}"));
        } else if !url.starts_with("https://pypi.org/") {
            list.arguments.push(shell::quote(&format!("--index={name}={url}")));
            list.needs_uv = true;
        }
    }
}

/// The step that installs the project itself, if it is a package. Most apps run without it, so it may fail unless the
/// app starts with one of the package's scripts, or the package has modules to compile.
pub(super) fn project_step(project: &Project<'_>) -> Option<BuildStep> {
    let (command, programs) = (install_command(project, "--no-deps "), shell::words(&project.commands));
    if let Some(script) = scripts(project).find(|script| programs.contains(script)) {
        return Some(BuildStep::run_in(&project.dir, command, format!("`{script}` is a script of the project")));
    }
    if project.tree.read(&project.path("setup.py")).is_some_and(|text| text.contains("ext_modules")) {
        return Some(BuildStep::run_in(&project.dir, command, "setup.py compiles modules"));
    }
    let command =
        or_warn(&command, "the project itself is not installed as a package; its files are deployed as they are");
    is_package(project).then(|| BuildStep::run_in(&project.dir, command, "the project is a package"))
}

/// An editable installation leaves the modules beside their templates and other files.
pub(super) fn install_command(project: &Project<'_>, options: &str) -> String {
    // Backends would ask Git for the version, but the repository is not uploaded.
    let version = "SETUPTOOLS_SCM_PRETEND_VERSION=${SETUPTOOLS_SCM_PRETEND_VERSION:-0} PDM_BUILD_SCM_VERSION=0 ";
    let prefix = if is_dynamic(project, "version") { version } else { "" };
    prefix.to_owned() + &installer(&format!("pip {options}-e ."))
}

fn scripts<'a>(project: &'a Project<'_>) -> impl Iterator<Item = &'a String> {
    fields(&project.pyproject["project"]["scripts"])
        .chain(fields(&project.tool("poetry")["scripts"]))
        .map(|(name, _)| name)
}

fn is_package(project: &Project<'_>) -> bool {
    let switches =
        [&project.tool("uv")["package"], &project.tool("poetry")["package-mode"], &project.tool("pdm")["distribution"]];
    if let Some(is_package) = switches.into_iter().find_map(|switch| switch.as_bool()) {
        return is_package;
    }
    if project.tree.read(&project.path("setup.py")).is_some_and(|text| text.contains("setuptools")) {
        return true;
    }
    // Generators write a `[build-system]` for projects that have no package to build, too.
    let name = project.pyproject["project"]["name"].as_str().or(project.tool("poetry")["name"].as_str());
    let Some(module) = name.map(|name| normalize(name).replace('-', "_")) else { return false };
    let has_module =
        ["src", &module, &format!("{module}.py")].iter().any(|path| project.tree.exists(&project.path(path)));
    let layouts = [&project.tool("poetry")["packages"], &project.tool("hatch")["build"], project.tool("setuptools")];
    let has_content = has_module || layouts.iter().any(|table| !table.is_null()) || scripts(project).next().is_some();
    has_content && project.pyproject["build-system"].is_object()
}

fn is_dynamic(project: &Project<'_>, field: &str) -> bool {
    strings(&project.pyproject["project"]["dynamic"]).any(|other| other == field)
}

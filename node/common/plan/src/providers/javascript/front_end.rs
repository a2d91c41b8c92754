//! Builds the assets of an app in another language.

use std::path::Path;

use super::{
    LANGUAGE, app, install,
    manager::InstallScope,
    node_version,
    project::{MANIFESTS, Package, Project},
    scripts::{self, ProgramCall},
    steps::{self, TOOLS_DIR},
};
use crate::{
    BuildPlan, BuildStep, FileTree, PlanRefusal, PlanSettings, StepOperation, ToolchainNeed, VersionRange,
    paths::{file_name, join, normalized, parent},
    shell,
};

/// A package in one of these is a front end even if the app does not name it.
const USUAL_DIRECTORIES: [&str; 5] = [".", "frontend", "client", "web", "ui"];
const SEARCH_DEPTH: usize = 3;
const NOT_SEARCHED: [&str; 11] =
    ["doc", "docs", "e2e", "example", "examples", "public", "static", "test", "testdata", "tests", "vendor"];
const APP_EXTENSIONS: [&str; 3] = ["py", "go", "rs"];

/// Builds the front ends that the app uses, and names the other packages that have a build.
pub(super) fn add(tree: &FileTree, settings: &PlanSettings, plan: &mut BuildPlan) -> Result<(), PlanRefusal> {
    if settings.no_build || settings.is_derived {
        return Ok(());
    }
    let mut dirs = package_directories(tree);
    if dirs.is_empty() {
        return Ok(());
    }
    let host = HostApp { settings, sources: tree.sources(&APP_EXTENSIONS) };
    // A package that is only installed yields to one that is built.
    dirs.sort_by_cached_key(|dir| settings.build.is_none() && !has_build(tree, dir));
    let mut built = Vec::new();
    for dir in dirs.iter().filter(|dir| host.uses(dir)) {
        if built.contains(dir) {
            continue;
        }
        let project = Project::read(&tree.subtree(dir))?;
        let Some(mut part) = plan_part(&project, &host)? else { continue };
        if settings.host_skips_build {
            refuse!("the host does not build this app");
        }
        steps::move_into(dir, &mut part);
        part.toolchains.into_iter().try_for_each(|need| add_toolchain(plan, need))?;
        plan.build.extend(part.build);
        plan.path.extend(part.path);
        plan.warnings.extend(part.warnings);
        built.extend(reached_directories(&project, settings).iter().map(|inner| join(dir, inner)));
        // That command builds all parts.
        if settings.build.is_some() {
            break;
        }
    }
    dirs.retain(|dir| settings.build.is_none() && !built.contains(dir) && has_build(tree, dir));
    if let Some(first) = dirs.first() {
        let next_step = match built.is_empty() {
            true => format!("to build and serve it, name its output, as in --static {}", join(first, "dist")),
            false => "if the app needs it, give a command for all parts with --build".to_owned(),
        };
        plan.warnings.push(format!("the `build` script in {} does not run; {next_step}", dirs.join(", ")));
    }
    Ok(())
}

/// A build has one version of each tool.
fn add_toolchain(plan: &mut BuildPlan, need: ToolchainNeed) -> Result<(), PlanRefusal> {
    let Some(earlier) = plan.toolchains.iter_mut().find(|earlier| earlier.tool == need.tool) else {
        plan.toolchains.push(need);
        return Ok(());
    };
    if earlier.range == VersionRange::Any {
        *earlier = need;
    } else if need.range != VersionRange::Any && need.range != earlier.range {
        let both = format!("{}, and {}", earlier.reason, need.reason);
        let Some(range) = node_version::intersection(&earlier.range, &need.range) else {
            refuse!("the front ends need different versions: {both}")
        };
        (earlier.range, earlier.reason) = (range, both);
    }
    Ok(())
}

/// The usual ones come first.
fn package_directories(tree: &FileTree) -> Vec<String> {
    let usual = USUAL_DIRECTORIES.into_iter().filter(|dir| tree.subtree(dir).has_any(&MANIFESTS));
    let manifests = tree.find(SEARCH_DEPTH, &NOT_SEARCHED, |path| MANIFESTS.contains(&file_name(path)));
    let others = manifests.iter().map(|file| parent(file)).filter(|dir| !USUAL_DIRECTORIES.contains(dir));
    usual.map(str::to_owned).chain(others.map(str::to_owned)).collect()
}

fn has_build(tree: &FileTree, dir: &str) -> bool {
    Package::read(tree, dir)
        .is_ok_and(|package| package.script("build").or(package.script("heroku-postbuild")).is_some())
}

/// The directories of the project's packages, and those that its build enters.
fn reached_directories(project: &Project, settings: &PlanSettings) -> Vec<String> {
    let calls = scripts::calls(project, ".", &app::build_script(project, settings).unwrap_or_default());
    project.packages().map(|package| package.dir.clone()).chain(calls.into_iter().map(|call| call.dir)).collect()
}

/// The app that a front end belongs to.
struct HostApp<'a> {
    settings: &'a PlanSettings,
    sources: Vec<(String, String)>,
}

impl HostApp<'_> {
    /// Whether the package in `dir` is a part of the app.
    fn uses(&self, dir: &str) -> bool {
        let output = pattern!(r#"([\w.-]+)["'/, ]+(?:dist|build|out|public)\b"#);
        let names_output = |text: &str| output.captures_iter(text).any(|found| &found[1] == file_name(dir));
        let embeds_output = |file: &str, text: &str| parent(file) == dir && text.contains("//go:embed");
        USUAL_DIRECTORIES.contains(&dir)
            || self.settings.files.as_deref().is_some_and(|files| Path::new(&normalized(files)).starts_with(dir))
            || self.settings.build.as_deref().is_some_and(|command| command.contains(dir))
            || self.sources.iter().any(|(file, text)| names_output(text) || embeds_output(file, text))
    }

    /// Whether the app reads files in `node_modules`, by a path or through django-npm.
    fn reads_packages(&self) -> bool {
        let sign = pattern!(
            r#"["'][\w./]*node_modules/[\w@]|(?:/\s*|(?:DIR|ROOT),\s*|Dir\(|directory=)["'][./]*node_modules|\bNpmFinder\b"#
        );
        self.sources.iter().any(|(_, text)| sign.is_match(text))
    }
}

/// The command that prepares the front end if the user gives none.
fn own_command(project: &Project, host: &HostApp<'_>) -> Option<String> {
    let install = project.manager.install_command(InstallScope::All);
    match app::build_script(project, host.settings) {
        Some(build) => Some(format!("{install} && {build}")),
        None => (host.reads_packages() && project.root.dependencies().next().is_some()).then_some(install),
    }
}

/// With `--build`, the plan has only the tools for that command.
fn plan_part(project: &Project, host: &HostApp<'_>) -> Result<Option<BuildPlan>, PlanRefusal> {
    let settings = host.settings;
    let Some(command) = settings.build_or(own_command(project, host)) else { return Ok(None) };
    let calls = scripts::calls(project, ".", &command);
    if !calls.iter().any(|call: &ProgramCall| call.is_manager() || matches!(call.program.as_str(), "node" | "npx")) {
        return Ok(None);
    }
    let mut part = BuildPlan::site(LANGUAGE, ".", "");
    node_version::add_node(project, &PlanSettings::default(), &mut part)?;
    install::add_managers(project, &calls.iter().map(|call| call.program.as_str()).collect(), &mut part)?;
    part.build = std::mem::take(&mut part.install.steps);
    if settings.build.is_some() {
        return Ok(Some(part));
    }
    part.build.push(BuildStep::run(command, "package.json builds the front end"));
    for step in &mut part.build {
        if let StepOperation::Run { command, env, .. } = &mut step.operation {
            *command = shell::or_fail(command, "the front end was not built; --no-build deploys its files as they are");
            env.extend(part.build_env.clone());
        }
    }
    let keeps_packages = host.reads_packages();
    let installed = project.packages().map(|package| package.path("node_modules"));
    let unused = installed.filter(|_| !keeps_packages).chain([TOOLS_DIR.to_owned()]);
    part.build.push(steps::remove(unused.collect(), "only the build uses them"));
    Ok(Some(part))
}

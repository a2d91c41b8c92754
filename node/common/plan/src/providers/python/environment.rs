//! The steps that fill the virtual environment, and the variables that activate it.

use protocol::toolchain::Tool;

use super::{
    RUNNERS,
    dependencies::Dependencies,
    django, hooks,
    project::Project,
    pyproject,
    steps::{ENVIRONMENT, LEGACY_PACKAGES, installer, quote_all},
    unlisted,
};
use crate::{
    BuildPlan, BuildStep, IfUnmet, PlanSettings, StepOperation, ToolchainNeed, VersionRange,
    paths::{file_name, has_extension},
    version_files,
};

/// Where steps and containers have the project.
const CODE_DIR: &str = "/action/1";
/// Where uv, PDM and most manuals put the environment.
const USUAL_NAME: &str = ".venv";

pub(super) fn fill(project: &Project<'_>, dependencies: &Dependencies, settings: &PlanSettings, plan: &mut BuildPlan) {
    let (mut cached, mut local) = (dependencies.cached.clone(), dependencies.local.clone());
    let is_bundled = project.brings_environment() || project.has_packages_at_top();

    // These come after every listed package, whose versions they must not decide.
    let added = unlisted::packages(project, dependencies, settings, plan);
    if !added.is_empty() {
        let step = BuildStep::run(installer(&format!("missing {}", quote_all(&added))), "the app needs them to start");
        if local.is_empty() { cached.push(step) } else { local.push(step) }
    }
    if !dependencies.installs_project && !is_bundled && !project.is_partial() {
        local.extend(pyproject::project_step(project));
    }
    let installs_packages = !cached.is_empty() || !local.is_empty();

    let scripts = hooks::scripts(project, settings);
    let runners: Vec<&str> = RUNNERS
        .into_iter()
        .filter(|tool| [&project.commands, &scripts].iter().any(|it| it.contains(&format!("{tool} run "))))
        .collect();
    if !runners.is_empty() {
        let reason = format!("`{} run` only needs to start a program of the environment", runners[0]);
        cached.push(BuildStep::run(installer(&format!("runners {}", runners.join(" "))), reason));
    } else if !installs_packages && scripts.is_empty() && django::manage_script(project).is_none() {
        return;
    } else if cached.is_empty() && (local.is_empty() || !scripts.is_empty()) {
        cached.push(BuildStep::run(installer("create"), "the build runs Python"));
    }

    let first = hooks::before_installation(project, settings);
    // Uploaded packages become part of the environment.
    if is_bundled || first.is_some() && hooks::prepares_installation(project) {
        plan.build.push(BuildStep::run(installer("create"), "the installation needs the project's files"));
        plan.build.extend(first.into_iter().chain(cached));
    } else {
        plan.install.inputs.extend(dependencies.inputs.clone());
        plan.install.inputs.extend(installer_files(project).into_iter().filter(|_| !cached.is_empty()));
        plan.install.inputs.sort();
        plan.install.inputs.dedup();
        plan.install.steps.extend(cached);
        plan.build.extend(first);
    }
    plan.build.extend(local);
    plan.toolchains.extend(installs_packages.then(|| uv_need(project)));
    activate(plan);
}

/// Files that variables such as `PIP_CERT` and `PIP_CONSTRAINT` may name. A plan does not know the variables.
fn installer_files(project: &Project<'_>) -> Vec<String> {
    let is_known = |path: &str| matches!(file_name(path), "pip.conf" | "constraints.txt");
    project.tree.find(2, &["test", "tests"], |path| is_known(path) || has_extension(path, &["pem", "crt", "whl"]))
}

fn activate(plan: &mut BuildPlan) {
    let root = format!("{CODE_DIR}/{ENVIRONMENT}");
    plan.path.splice(0..0, [format!("{ENVIRONMENT}/bin"), format!("{LEGACY_PACKAGES}/bin")]);
    // Unpacking changes timestamps, which makes the usual bytecode files useless.
    plan.build_env.insert("PYTHONDONTWRITEBYTECODE".to_owned(), "1".to_owned());
    plan.build_env.insert("PYTHONUNBUFFERED".to_owned(), "1".to_owned());
    plan.build_env.insert("UV_PROJECT_ENVIRONMENT".to_owned(), root.clone());
    plan.build_env.insert("VIRTUAL_ENV".to_owned(), root.clone());
    plan.run_env.insert("VIRTUAL_ENV".to_owned(), root);
}

/// Makes commands such as `.venv/bin/gunicorn` work, unless the project has or builds its own directory of that name.
pub(super) fn link_usual_name(project: &Project<'_>, settings: &PlanSettings, plan: &mut BuildPlan) {
    let is_uploaded = project.tree.exists(USUAL_NAME);
    let is_built = hooks::scripts(project, settings).contains(USUAL_NAME);
    if !plan.run_env.contains_key("VIRTUAL_ENV") || is_built {
        return;
    }
    if project.tree.is_installed(USUAL_NAME) {
        plan.excluded.push(USUAL_NAME.to_owned());
    }
    if !is_uploaded {
        let command = format!("[ -e {USUAL_NAME} ] || ln -sf {ENVIRONMENT} {USUAL_NAME}");
        plan.build.push(BuildStep::run(command, "commands may use the environment's usual name"));
        plan.path.insert(0, format!("/app/{USUAL_NAME}/bin"));
    }
}

/// A static site needs Python only for its build.
pub(super) fn remove(plan: &mut BuildPlan) {
    let paths = vec![LEGACY_PACKAGES.to_owned(), ENVIRONMENT.to_owned()];
    plan.build.push(BuildStep::new(StepOperation::Remove { paths }, "a static site runs no code"));
    plan.run_env.clear();
    plan.toolchains.iter_mut().for_each(|need| need.at_runtime = false);
}

/// Without it, steps use pip, or get uv from the package index.
fn uv_need(project: &Project<'_>) -> ToolchainNeed {
    let required = project.tool("uv")["required-version"].as_str().map(|text| (text.to_owned(), "pyproject.toml"));
    let declared = required.or_else(|| version_files::declared(project.tree, Tool::Uv).map(|it| (it.text, it.file)));
    let declared = declared.and_then(|(text, file)| {
        let range = VersionRange::prefix(&text).or_else(|| VersionRange::pep440(&text))?;
        Some((range, format!("{file} asks for uv {text}")))
    });
    // Earlier versions do not check hashes by default.
    let usual = || (VersionRange::Pep440(">=0.5.5".to_owned()), "it installs faster than pip".to_owned());
    let (range, reason) = declared.unwrap_or_else(usual);
    ToolchainNeed { tool: Tool::Uv, range, at_runtime: false, if_unmet: IfUnmet::Skip, reason }
}

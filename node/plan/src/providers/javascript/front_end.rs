//! Builds the assets of an app in another language.

use super::{
    LANGUAGE, app, install,
    manager::InstallScope,
    node_version,
    project::{MANIFESTS, Project},
    scripts::{self, ProgramCall},
    steps::{self, TOOLS_DIR},
};
use crate::{BuildPlan, BuildStep, FileTree, IfUnmet, PlanRefusal, PlanSettings, StepOperation, VersionRange, shell};

const DIRECTORIES: [&str; 5] = [".", "frontend", "client", "web", "ui"];

pub(super) fn add(tree: &FileTree, settings: &PlanSettings, plan: &mut BuildPlan) -> Result<(), PlanRefusal> {
    if settings.no_build || settings.is_derived {
        return Ok(());
    }
    for dir in DIRECTORIES.into_iter().filter(|dir| tree.subtree(dir).has_any(&MANIFESTS)) {
        let Some(mut part) = plan_part(&Project::read(&tree.subtree(dir))?, settings)? else { continue };
        if settings.for_old_nodes {
            refuse!("that needs feature level 4");
        }
        steps::move_into(dir, &mut part);
        plan.toolchains.extend(part.toolchains);
        plan.build.extend(part.build);
        plan.path.extend(part.path);
        plan.warnings.extend(part.warnings);
        break;
    }
    Ok(())
}

/// With `--build`, the plan has only the tools for that command.
fn plan_part(project: &Project, settings: &PlanSettings) -> Result<Option<BuildPlan>, PlanRefusal> {
    let own = app::build_script(project, settings)
        .map(|build| format!("{} && {build}", project.manager.install_command(InstallScope::All)));
    let Some(command) = settings.build_or(own) else { return Ok(None) };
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
    // Many such projects commit their built assets, and run without this build. So it reports a failure and goes on,
    // which also keeps it out of the cached phase.
    for need in part.toolchains.iter_mut().filter(|need| need.range == VersionRange::Any) {
        need.if_unmet = IfUnmet::Skip;
    }
    part.build.push(BuildStep::run(command, "package.json builds the front end"));
    for step in &mut part.build {
        if let StepOperation::Run { command, env, .. } = &mut step.operation {
            *command = format!("{command} || {}", shell::warn("the front end was not built"));
            env.extend(part.build_env.clone());
        }
    }
    let unused = project.packages().map(|package| package.path("node_modules")).chain([TOOLS_DIR.to_owned()]);
    part.build.push(steps::remove(unused.collect(), "only the build uses them"));
    Ok(Some(part))
}

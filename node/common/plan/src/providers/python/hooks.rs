//! The project's own build: `--build`, or else the hooks of Heroku's Python buildpack.

use super::project::Project;
use crate::{BuildPlan, BuildStep, PlanSettings, shell};

const BEFORE: &str = "bin/pre_compile";
const AFTER: &str = "bin/post_compile";

/// Whether the steps that the project's files imply are run.
pub(super) fn are_enabled(project: &Project<'_>, settings: &PlanSettings) -> bool {
    !project.is_action && !settings.is_derived && !settings.no_build && settings.build.is_none()
}

/// The text of all that will run.
pub(super) fn scripts(project: &Project<'_>, settings: &PlanSettings) -> String {
    let hooks = [BEFORE, AFTER].into_iter().filter(|_| are_enabled(project, settings));
    hooks.filter_map(|name| project.tree.read(&project.path(name))).chain(settings.build.clone()).collect()
}

pub(super) fn before_installation(project: &Project<'_>, settings: &PlanSettings) -> Option<BuildStep> {
    hook(project, settings, BEFORE)
}

/// Whether the first hook may write what the installers read. Otherwise it can run above the cached packages.
pub(super) fn prepares_installation(project: &Project<'_>) -> bool {
    let signs = pattern!(r"(?i)\b(?:pip|uv|git|netrc|ssh|pipfile|pyproject|requirements|constraints)\b");
    project.tree.read(&project.path(BEFORE)).is_none_or(|text| signs.is_match(&text))
}

pub(super) fn finish(project: &Project<'_>, settings: &PlanSettings, plan: &mut BuildPlan) {
    if let Some(step) = hook(project, settings, AFTER) {
        plan.build.push(step);
        plan.build_command = Some(project.path(AFTER));
    }
    let Some(command) = &settings.build else { return };
    let dir = if project.is_action { &project.dir } else { "." };
    plan.build.push(BuildStep::run_in(dir, command, "a build command is given"));
    plan.build_command = Some(command.clone());
    let replaced = [BEFORE, AFTER].into_iter().filter(|name| project.has(name) && !command.contains(name));
    plan.warnings.extend(replaced.map(|name| format!("{name} is not run, because a build command is given")));
}

fn hook(project: &Project<'_>, settings: &PlanSettings, name: &str) -> Option<BuildStep> {
    let advice = format!("{name} failed; correct it, or list it in .whispignore to deploy without it");
    let command = shell::or_fail(&format!("chmod +x {name} && {name}"), &advice);
    let step = BuildStep::run_in(&project.dir, command, format!("the project has {name}"));
    (project.has(name) && are_enabled(project, settings)).then_some(step)
}

//! An app's release command and workers: those of the Procfile, unless a setting replaces or removes them.

use protocol::app::{
    Form,
    processes::{MAX_WORKER_TYPES, RELEASE, check_command, check_worker_name},
};

use crate::{BuildPlan, DeclaredProcess, FileTree, PlanRefusal, PlanSettings, paths::file_name, procfile, shell};

/// Toolchains that only a build has.
const BUILD_TOOLS: [&str; 4] = ["go", "cargo", "mvn", "mvnw"];

/// Adds the processes of the Procfile and of `settings`. Providers then install and compile what these run.
pub(crate) fn declare(tree: &FileTree, settings: &PlanSettings, plan: &mut BuildPlan) -> Result<(), PlanRefusal> {
    // An older client does not send the Procfile's processes, so they will not run.
    let mut listed = if settings.is_derived { Vec::new() } else { procfile::other_processes(tree) };
    for name in &settings.no_workers {
        if listed.iter().all(|process| process.name != *name) {
            plan.warnings.push(format!("the Procfile has no worker `{name}` to leave out"));
        }
    }
    listed.retain(|process| !settings.decides_process(&process.name));
    if plan.form() == Some(Form::Static) {
        for DeclaredProcess { name, .. } in listed.drain(..).take(MAX_WORKER_TYPES) {
            plan.warnings.push(format!("the Procfile's `{name}` process is not run, because the app is a static site"));
        }
    }
    plan.processes = listed;
    add_given(settings, plan)
}

/// Adds the processes of `settings`, and validates all.
pub(crate) fn add_given(settings: &PlanSettings, plan: &mut BuildPlan) -> Result<(), PlanRefusal> {
    settings.workers.keys().chain(&settings.no_workers).try_for_each(|name| check_worker_name(name))?;
    let release = settings.release.clone().map(|command| (RELEASE.to_owned(), command));
    let given = release.into_iter().chain(settings.workers.clone());
    plan.processes.extend(given.map(|(name, command)| DeclaredProcess { name, command }));
    if plan.form() == Some(Form::Static) && !plan.processes.is_empty() {
        refuse!("a static site runs no container, so it takes no --release or --worker");
    }
    for DeclaredProcess { name, command } in &plan.processes {
        check_command(command).map_err(|cause| format!("the `{name}` process is not valid: {cause}"))?;
    }
    if plan.processes.iter().filter(|process| process.name != RELEASE).count() > MAX_WORKER_TYPES {
        refuse!("an app may have {MAX_WORKER_TYPES} types of workers");
    }
    Ok(())
}

/// Only a warning, because a worker may never be scaled up.
pub(crate) fn name_missing_tools(plan: &mut BuildPlan) {
    for DeclaredProcess { name, command } in &plan.processes {
        if let Some(tool) = shell::programs(command).into_iter().find(|it| BUILD_TOOLS.contains(&file_name(it))) {
            plan.warnings.push(format!(
                "the `{name}` process runs `{tool}`, which only the build has; let it run a compiled program instead"
            ));
        }
    }
}

//! The commands and variables of a Compose file, which neither a source build nor an image applies.

use whisp_plan::{
    BuildPlan, FileTree,
    recipe::{commands, find_dockerfile, own_services},
};

use super::{MAX_NOTES, PlannedCommands, is_among, listed, quoted, variables::ROUTINE};

pub(super) fn notes(tree: &FileTree, plan: &BuildPlan, is_set: &dyn Fn(&str) -> bool) -> Vec<String> {
    let mut services = own_services(tree, &find_dockerfile(tree).unwrap_or_default());
    // Further files are variants of the same setup.
    let files = services.iter().map(|service| service.file.clone());
    let Some(file) = files.min_by_key(|file| (!file.contains("prod"), file.len())) else { return Vec::new() };
    services.retain(|service| service.file == file);

    let names = services.iter().flat_map(|service| &service.variables);
    let unset = names.filter(|name| !is_set(name) && !is_among(name, ROUTINE) && !plan.run_env.contains_key(*name));
    let variables = listed(unset.cloned().collect())
        .map(|names| format!("{file} sets {names}, and this app does not; set those that it needs with --env"));

    let planned = PlannedCommands::of(tree, plan);
    services.retain(|service| !commands(&service.command).iter().all(|command| planned.include(command)));
    let commands = services.iter().take(MAX_NOTES).map(|service| {
        let (name, command) = (quoted(&service.name), quoted(&service.command));
        format!("{file} runs {command} as {name}, and this app does not; give it with --command, --worker or --release")
    });
    variables.into_iter().chain(commands).collect()
}

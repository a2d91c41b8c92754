//! The uploaded files that the image leaves out, and whose presence may change what the app does.

use whisp_plan::{
    paths::{file_name, has_extension, join},
    recipe::{DockerIgnore, invocation},
};

use super::{Comparison, is_among};

const CODE: [&str; 5] = ["py", "js", "mjs", "cjs", "ts"];
const CONFIGURATION: [&str; 8] = ["json", "yml", "yaml", "toml", "ini", "cfg", "conf", "properties"];
/// Words in the paths of what no running app loads.
const TOOLING: &str = "test* spec e2e fixtures doc docs example* sample* script scripts docker* compose requirements \
                       webpack vite tsconfig helm charts k8s deploy*";

pub(super) fn notes(comparison: &Comparison<'_>) -> Vec<String> {
    let Comparison { tree, recipe, file, .. } = comparison;
    let names = [
        format!("{file}.dockerignore"),
        join(&recipe.location.context, ".dockerignore"),
        ".containerignore".to_owned(),
    ];
    let (list, text) = names.into_iter().find_map(|name| tree.read(&name).map(|text| (name, text))).unwrap_or_default();
    let rules = DockerIgnore::new(&recipe.location.context, &text);
    let commands = recipe.steps.iter().flat_map(|step| &step.commands).map(|command| invocation(command));
    let removals = commands.filter(|words| words.first().is_some_and(|program| program == "rm"));
    let removed: Vec<String> = removals.flatten().filter_map(|path| recipe.project_file(tree, &path)).collect();

    let note = |path: &String| {
        if !matters(path, rules.names(path)) || comparison.planned.mention(&format!("rm {path}")) {
            return None;
        }
        let origin = if rules.excludes(path) { list.as_str() } else { removed.contains(path).then_some(*file)? };
        Some(format!("{origin} keeps {path} out of the image, but this app gets it; list it in .whispignore"))
    };
    comparison.uploaded.iter().filter_map(note).collect()
}

/// Settings for development, a database, or a module that a rule singles out.
fn matters(path: &str, is_named: bool) -> bool {
    let has_word =
        |text: &str, list: &str| text.to_lowercase().split(['/', '.', '-', '_']).any(|it| is_among(it, list));
    if path.starts_with('.') || has_word(path, TOOLING) {
        return false;
    }
    let (is_code, is_configuration) = (has_extension(path, &CODE), has_extension(path, &CONFIGURATION));
    let is_local = has_word(file_name(path), "dev development local debug override* secret* credentials");
    let is_settings = is_among(file_name(path), "config.* settings.*") || is_code && path.contains('/');
    (is_code || is_configuration) && (is_local || is_named && is_settings)
        || has_extension(path, &["db", "sqlite", "sqlite3"])
}

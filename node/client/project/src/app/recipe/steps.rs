//! The `RUN` and `COPY` instructions that the build lacks.

use whisp_plan::{
    paths::{file_name, has_extension, join},
    recipe::{CopiedPath, RunStep},
    shell,
};

use super::{Comparison, is_among, listed, quoted};

pub(super) fn notes(comparison: &Comparison<'_>) -> Vec<String> {
    let runs = comparison.recipe.steps.iter().filter_map(|step| of_run(comparison, step));
    runs.chain(comparison.recipe.copies.iter().filter_map(|copy| of_copy(comparison, copy))).collect()
}

fn of_run(comparison: &Comparison<'_>, step: &RunStep) -> Option<String> {
    // A build stage makes directories and downloads for its other commands.
    let is_auxiliary = |command: &str| !step.is_in_image && is_among(shell::program(command), "mkdir touch curl wget");
    let missing = step.commands.iter().filter(|command| !is_auxiliary(command) && comparison.lacks(command));
    let commands = listed(missing.cloned().collect())?;
    Some(format!("{} runs {commands}, and this build does not; {}", comparison.file, advice(comparison)))
}

fn of_copy(comparison: &Comparison<'_>, CopiedPath { source, destination }: &CopiedPath) -> Option<String> {
    let Comparison { tree, recipe, file, .. } = comparison;
    let source = recipe.project_file(tree, source)?;
    if is_among(destination, "/etc/nginx* /etc/caddy* *apache2/conf*") {
        let advice = if comparison.is_site() { "; a site's rules go into _redirects and _headers" } else { "" };
        return Some(format!("{file} configures a web server with {source}, which is not applied{advice}"));
    }
    let target = recipe.relative(destination);
    let is_configuration = has_extension(target, &["yml", "yaml", "json", "toml", "ini", "env", "py", "js", "ts"]);
    let is_moved = join(&recipe.location.context, target) != source && !target.starts_with('/');
    let is_missing = file_name(target) != file_name(&source) && !comparison.planned.mention(&format!("cp {target}"));
    (is_configuration && is_moved && is_missing)
        .then(|| format!("{file} copies {source} to {target}, and this build does not; {}", advice(comparison)))
}

/// `--build` replaces the plan's own build, so the user must repeat that.
fn advice(comparison: &Comparison<'_>) -> String {
    match (&comparison.plan.build_command, comparison.plan.language.as_str()) {
        (Some(command), _) => format!("give it with --build, together with {}", quoted(command)),
        (None, "go" | "rust" | "java") => "give it with --build, together with the compilation".to_owned(),
        (None, _) => "give it with --build".to_owned(),
    }
}

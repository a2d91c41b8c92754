//! The Dockerfile's variables that the app lacks.

use std::{collections::BTreeMap, sync::LazyLock};

use regex::Regex;
use whisp_plan::{paths::has_extension, recipe::invocation, shell};

use super::{Comparison, is_among, quoted};

/// Variables of the image, of package managers and compilers, and those that Whisp decides.
pub(super) const ROUTINE: &str = "PATH HOME USER SHELL TERM LANG LANGUAGE LC_* DEBIAN_* DEBCONF_* CI PUID PGID UID GID *_UID *_GID \
    PORT HOST HOSTNAME NODE_ENV NPM_* npm_* YARN_* PNPM_* COREPACK_* HUSKY *TELEMETRY* PYTHONUNBUFFERED \
    PYTHONDONTWRITEBYTECODE PYTHONFAULTHANDLER PYTHONHASHSEED PYTHONIOENCODING PIP_* PIPENV_* POETRY_* UV_* PDM_* \
    VIRTUAL_ENV UWSGI_* GUNICORN_* FLASK_APP FLASK_RUN_* CGO_* GOOS GOARCH GOARM GOPATH GOPROXY GO111MODULE CARGO_* \
    RUSTUP_* JAVA_HOME MAVEN_* LD_PRELOAD LD_LIBRARY_PATH S6_* VERSION *_VERSION TZ=UTC TZ=Etc/UTC *=0.0.0.0";
/// Variables of a build that change its output.
const COMPILED_IN: &str = "GOEXPERIMENT VITE_* REACT_APP_* *PUBLIC_*";
const SOURCE_EXTENSIONS: [&str; 13] =
    ["js", "mjs", "cjs", "jsx", "ts", "tsx", "vue", "svelte", "astro", "py", "go", "rs", "java"];
const MAX_SEARCHED_FILES: usize = 2000;

pub(super) fn notes(comparison: &Comparison<'_>, is_set: &dyn Fn(&str) -> bool) -> Vec<String> {
    let Comparison { tree, recipe, file, plan, .. } = comparison;
    let start = recipe.start(tree);
    let of_steps = recipe.steps.iter().flat_map(|step| &step.commands).flat_map(|command| assignments(command));
    let mut variables = recipe.variables.clone();
    variables.extend(of_steps.chain(recipe.build_variables.clone()).filter(|(name, _)| is_among(name, COMPILED_IN)));
    variables.extend(start.iter().flat_map(|command| assignments(&command.text)));
    let mut missing: BTreeMap<&String, &String> = recipe.build_variables.iter().chain(&variables).collect();
    missing.retain(|name, value| {
        let assignment = format!("{name}={value}");
        let is_planned = plan.run_env.get(*name) == Some(*value) || comparison.planned.mention(&assignment);
        let is_top = *name == "PYTHONPATH" && recipe.relative(&format!("{}/", value.trim_end_matches('/'))).is_empty();
        is_setting(&assignment) && !is_set(name) && !is_planned && !is_top
    });
    // These may only be the Dockerfile's own constants, so they count if the source names them.
    let mut unread: Vec<&String> = missing.keys().copied().collect();
    let is_expanded = |name: &String| {
        let references = [format!("${name}"), format!("${{{name}")];
        recipe.expanded.contains(name) || start.iter().any(|it| references.iter().any(|text| it.text.contains(text)))
    };
    unread.retain(|name| is_expanded(name) || !variables.contains_key(*name));
    let sources = comparison.uploaded.iter().filter(|path| has_extension(path, &SOURCE_EXTENSIONS));
    for path in sources.take(MAX_SEARCHED_FILES) {
        if unread.is_empty() {
            break;
        }
        let text = tree.read(path).unwrap_or_default();
        unread.retain(|name| !["\"", "'", "env."].iter().any(|before| text.contains(&format!("{before}{name}"))));
    }
    missing.retain(|name, _| !unread.contains(name));
    let note = |(name, value): (&String, &String)| {
        let variable = quoted(&format!("{name}={}", shell::quote(value)));
        let is_path = value.starts_with('/')
            && is_among(name, "*PATH *DIR *FILE *FOLDER *HOME *DB*")
            && !is_among(name, "*BASE_PATH *URL*");
        let hint = if is_path { ", as a path in the app's folder or in /tmp" } else { "" };
        format!("{file} sets {variable}, and this app does not; set it with --env{hint}")
    };
    missing.into_iter().map(note).collect()
}

/// The constant values that `command` exports, or gives to its program.
fn assignments(command: &str) -> Vec<(String, String)> {
    let words = if invocation(command).is_empty() { Vec::new() } else { shell::words(command) };
    let words = words.iter().skip_while(|word| is_among(word, "export exec env cross-env"));
    let pairs = words.map_while(|word| word.split_once('=')).filter(|(_, value)| !value.contains(['$', '`']));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Whether `NAME=VALUE` may configure the app itself.
fn is_setting(assignment: &str) -> bool {
    let Some((name, value)) = assignment.split_once('=') else { return false };
    !value.is_empty() && !is_among(name, ROUTINE) && !is_among(assignment, ROUTINE)
}

pub(super) fn without_secrets(text: &str) -> String {
    static SECRET: LazyLock<Regex> = LazyLock::new(|| {
        let pattern = r#"(?i)((?:secret|pass|token|key|salt)\w*=|--(?:password|token) |bearer )(?:"[^"]*"|'[^']*'|\S+)|(://)[^/\s]+(@)"#;
        Regex::new(pattern).expect("the pattern is valid")
    });
    SECRET.replace_all(text, "${1}${2}***${3}").into_owned()
}

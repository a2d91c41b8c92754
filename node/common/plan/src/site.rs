//! Static sites that no known generator builds, and the Staticfile of Cloud Foundry and Railpack.

use std::collections::BTreeMap;

use protocol::app::Form;
use serde_json::Value;

use crate::{
    BuildPlan, FileTree, PlanRefusal, PlanSettings,
    paths::{INDEX, join, normalized},
    provider::Detection,
    settings::NATIVE,
};

const STATICFILE: &str = "Staticfile";
/// Where a site's finished files usually are. A generator's input may have an index too, so the top comes last.
const SITE_DIRECTORIES: [&str; 6] = ["dist", "build", "out", "_site", "public", "."];
const PYTHON_FILES: [&str; 6] =
    ["requirements.txt", "pyproject.toml", "uv.lock", "poetry.lock", "Pipfile.lock", "manage.py"];

pub(crate) fn find(tree: &FileTree, settings: &PlanSettings, language: Option<&str>) -> Detection {
    let is_built = settings.build.is_some();
    let root = staticfile(tree).ok().and_then(|keys| Some(keys.get("root")?.as_str()?.to_owned()));
    let root = root.filter(|root| !root.is_empty() && (is_built || tree.is_dir(root)));
    let given = settings.files.as_deref().map(|dir| (dir, "its directory is given"));
    let named = given.or(root.as_deref().map(|dir| (dir, "the Staticfile names its directory")));
    if is_built {
        let Some((dir, reason)) = named else {
            refuse!(
                "the folder has a build but no server; name the directory that the build writes with --static, or the \
                 server with --command"
            )
        };
        let has_python = tree.has_any(&PYTHON_FILES) && !tree.has("package.json");
        return Ok(Some(BuildPlan::site(
            language.unwrap_or(if has_python { "python" } else { "nodejs" }),
            dir,
            reason,
        )));
    }
    let is_asked_for = settings.form == Some(Form::Static);
    // `server_signs` looks further, once the files to upload are known.
    let is_program = !tree.has(STATICFILE) && (tree.has_any(&["go.mod", "Dockerfile"]) || tree.has_any(&PYTHON_FILES));
    let found: Vec<&str> = SITE_DIRECTORIES.into_iter().filter(|dir| tree.has(&join(dir, INDEX))).collect();
    Ok(match (named, found.as_slice()) {
        (Some((dir, reason)), _) => Some(BuildPlan::site(NATIVE, dir, reason)),
        _ if !is_asked_for && (is_program || language.is_some_and(|language| language != NATIVE)) => None,
        (None, []) if is_asked_for => Some(BuildPlan::site(NATIVE, ".", "that form is given")),
        (None, []) if tree.has(STATICFILE) => {
            staticfile(tree)?;
            refuse!("the Staticfile has no `root` that is a directory of the folder; correct it, or give --static DIR")
        }
        (None, []) => None,
        (None, ["."]) => Some(BuildPlan::site(NATIVE, ".", format!("the folder has an {INDEX}"))),
        (None, [dir]) => Some(BuildPlan::site(NATIVE, dir, format!("{dir} has an {INDEX}"))),
        (None, [one, other, ..]) => refuse!("both `{one}` and `{other}` have an {INDEX}; choose one with --static DIR"),
    })
}

/// Sets a site's fallback, and names the settings that have no effect.
pub(crate) fn apply_staticfile(tree: &FileTree, plan: &mut BuildPlan) {
    let keys = match staticfile(tree) {
        Ok(keys) => keys,
        Err(refusal) => return plan.warnings.push(format!("{refusal}; its settings are not applied")),
    };
    let is_built = plan.language != NATIVE;
    let mut unused = Vec::new();
    for (key, value) in keys {
        match (key.as_str(), plan.app_mut().files.as_mut(), switch(&value)) {
            ("root", Some(files), _) if value.as_str().is_some_and(|root| normalized(root) == files.dir) => {}
            ("index_fallback" | "pushstate", Some(files), Some(is_on))
                if is_built || tree.has(&join(&files.dir, INDEX)) =>
            {
                files.fallback = is_on.then(|| INDEX.to_owned());
            }
            _ => unused.push(format!("`{key}`")),
        }
    }
    if !unused.is_empty() {
        plan.warnings.push(format!("these settings of the Staticfile are not applied: {}", unused.join(", ")));
    }
}

fn switch(value: &Value) -> Option<bool> {
    match value.as_str() {
        Some("enabled" | "true") => Some(true),
        Some("disabled" | "false") => Some(false),
        _ => value.as_bool(),
    }
}

fn staticfile(tree: &FileTree) -> Result<BTreeMap<String, Value>, PlanRefusal> {
    let Some(text) = tree.configuration(STATICFILE)? else { return Ok(BTreeMap::new()) };
    match serde_saphyr::from_str::<Option<_>>(&text) {
        Ok(keys) => Ok(keys.unwrap_or_default()),
        Err(error) => {
            refuse!("the Staticfile is not a YAML mapping: {}", error.to_string().lines().next().unwrap_or_default())
        }
    }
}

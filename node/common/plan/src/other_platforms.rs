//! Names the files that tell other platforms how to build or start a project.

use serde_json::Value;

use crate::{BuildPlan, FileTree};

const USE_FLAGS: &str = "if the app needs its commands or variables, give them with --build, --command and --env";
const USE_IMAGE: &str = "if the app needs system packages that the nodes lack, deploy it with --dockerfile";

/// Each with what replaces it.
const FILES: [(&str, &str); 8] = [
    ("railpack.json", USE_FLAGS),
    ("railway.json", USE_FLAGS),
    ("railway.toml", USE_FLAGS),
    ("nixpacks.toml", USE_FLAGS),
    ("heroku.yml", USE_FLAGS),
    ("render.yaml", USE_FLAGS),
    ("fly.toml", USE_FLAGS),
    (".buildpacks", USE_IMAGE),
];

/// The keys of Heroku's and Dokku's app.json. Other tools have a file of that name too.
const APP_JSON_KEYS: [(&str, &str); 5] = [
    ("cron", "run its commands with `whisp app schedule`"),
    ("env", "set the variables with --env"),
    ("formation", "set the number of workers with `whisp app scale`"),
    ("healthchecks", "name a path with --probe"),
    ("scripts", "run them in the Procfile's `release` line, or with `whisp app run`"),
];

pub(crate) fn name_unread_files(tree: &FileTree, plan: &mut BuildPlan) {
    let present = FILES.into_iter().filter(|(file, _)| tree.has(file));
    plan.warnings.extend(present.map(|(file, advice)| format!("{file} is not read; {advice}")));
    let app_json = tree.read("app.json").and_then(|text| serde_json::from_str::<Value>(&text).ok()).unwrap_or_default();
    let present = APP_JSON_KEYS.into_iter().filter(|(key, _)| app_json.get(key).is_some());
    plan.warnings.extend(present.map(|(key, advice)| format!("`{key}` in app.json is not read; {advice}")));
}

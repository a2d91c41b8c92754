//! Reads the configuration of a Cloudflare Worker.

use protocol::app::{Form, StaticFiles};
use serde_json::Value;

use super::{LANGUAGE, project::jsonc};
use crate::{
    BuildPlan, FileTree, PlanRefusal,
    paths::{INDEX, normalized},
    provider::Detection,
};

const FILES: [&str; 3] = ["wrangler.jsonc", "wrangler.json", "wrangler.toml"];
const ONLY_VARIABLES: &str = "the handler's `env` holds only what --env sets";
/// The keys on which a Worker's code depends, each with what holds instead.
const UNREAD_KEYS: [(&str, &str); 9] = [
    ("vars", ONLY_VARIABLES),
    ("kv_namespaces", "keep the keys in Whisp's state, with the module `@whisp/state`"),
    ("d1_databases", ONLY_VARIABLES),
    ("r2_buckets", ONLY_VARIABLES),
    ("durable_objects", ONLY_VARIABLES),
    ("queues", ONLY_VARIABLES),
    ("services", ONLY_VARIABLES),
    ("ai", ONLY_VARIABLES),
    ("triggers", "`scheduled` never runs, so move its work to a script and use `whisp app schedule set`"),
];

/// The file's name and its content.
pub(crate) fn configuration(tree: &FileTree) -> Result<Option<(&'static str, Value)>, PlanRefusal> {
    let Some(file) = FILES.into_iter().find(|file| tree.has(file)) else { return Ok(None) };
    let content = if file.ends_with(".toml") { tree.toml(file)?.unwrap_or_default() } else { jsonc(tree, file)? };
    Ok(Some((file, content)))
}

/// The module and the assets that the configuration names.
pub(super) fn worker(tree: &FileTree) -> Detection {
    let Some((file, configuration)) = configuration(tree)? else { return Ok(None) };
    let Some(entry) = configuration["main"].as_str().map(normalized) else { return Ok(None) };
    let mut plan = BuildPlan::loading(Form::Fetch, LANGUAGE, &entry, format!("{file} names it"));
    plan.needed.extend(Some(entry).filter(|entry| tree.has(entry)));
    let assets = &configuration["assets"];
    if let Some(dir) = assets["directory"].as_str() {
        let fallback = (assets["not_found_handling"] == "single-page-application").then(|| INDEX.to_owned());
        plan.app_mut().files = Some(StaticFiles { dir: normalized(dir), fallback });
    }
    for (key, instead) in UNREAD_KEYS.into_iter().filter(|(key, _)| !configuration[key].is_null()) {
        plan.warnings.push(format!("`{key}` in {file} is not read; {instead}"));
    }
    Ok(Some(plan))
}

//! Reads the configuration of a Cloudflare Worker.

use protocol::app::{Form, StaticFiles};

use super::{LANGUAGE, project::jsonc};
use crate::{
    BuildPlan, FileTree,
    paths::{INDEX, normalized},
    provider::Detection,
};

const FILES: [&str; 3] = ["wrangler.jsonc", "wrangler.json", "wrangler.toml"];
const BINDINGS: [&str; 8] =
    ["vars", "kv_namespaces", "d1_databases", "r2_buckets", "durable_objects", "queues", "services", "ai"];

/// The module and the assets that the configuration names.
pub(super) fn worker(tree: &FileTree) -> Detection {
    let Some(file) = FILES.into_iter().find(|file| tree.has(file)) else { return Ok(None) };
    let configuration = if file.ends_with(".toml") { tree.toml(file)?.unwrap_or_default() } else { jsonc(tree, file)? };
    let Some(entry) = configuration["main"].as_str().map(normalized) else { return Ok(None) };
    let mut plan = BuildPlan::loading(Form::Fetch, LANGUAGE, &entry, format!("{file} names it"));
    plan.needed.extend(Some(entry).filter(|entry| tree.has(entry)));
    let assets = &configuration["assets"];
    if let Some(dir) = assets["directory"].as_str() {
        let fallback = (assets["not_found_handling"] == "single-page-application").then(|| INDEX.to_owned());
        plan.app_mut().files = Some(StaticFiles { dir: normalized(dir), fallback });
    }
    for binding in BINDINGS.into_iter().filter(|binding| !configuration[binding].is_null()) {
        plan.warnings
            .push(format!("`{binding}` in {file} is not read; the handler's `env` holds only what --env sets"));
    }
    Ok(Some(plan))
}

//! Unauthenticated endpoints that describe the node and the API.

use std::{
    collections::BTreeMap,
    time::{Duration, UNIX_EPOCH},
};

use actix_web::{HttpResponse, http::StatusCode};
use serde::Serialize;
use whisp_containers::{
    kinds::{Kind, Kinds},
    logs::rfc3339_nanos,
};

use crate::api::{ApiState, request::respond};

#[derive(Serialize)]
struct Root<'a> {
    description: &'static str,
    support: Support,
    api_paths: [&'static str; 1],
    #[serde(flatten)]
    capabilities: Capabilities<'a>,
}

/// What actions can be created with.
#[derive(Serialize)]
pub(crate) struct Capabilities<'a> {
    limits: Limits,
    runtimes: &'a BTreeMap<String, Vec<Kind>>,
}

#[derive(Serialize)]
struct Support {
    github: &'static str,
    slack: &'static str,
}

/// Durations in milliseconds, memory and logs in bytes. `default_…`: of namespaces.
#[derive(Serialize)]
struct Limits {
    actions_per_minute: u32,
    triggers_per_minute: u32,
    concurrent_actions: u32,
    sequence_length: u32,
    default_min_action_duration: u32,
    default_max_action_duration: u32,
    default_min_action_memory: u64,
    default_max_action_memory: u64,
    default_min_action_logs: u64,
    default_max_action_logs: u64,
    min_action_duration: u32,
    max_action_duration: u32,
    min_action_memory: u64,
    max_action_memory: u64,
    min_action_logs: u64,
    max_action_logs: u64,
}

/// `GET /`: 200. Clients compare the whole document, so it has no Whisp-specific fields.
pub fn root(state: &ApiState) -> HttpResponse {
    let kinds = state.entities.cluster_kinds();
    respond::ok(&Root {
        description: "OpenWhisk",
        support: Support { github: "https://github.com/apache/openwhisk/issues", slack: "http://slack.openwhisk.org" },
        api_paths: [crate::api::BASE],
        capabilities: Capabilities::of(state, &kinds),
    })
}

impl<'a> Capabilities<'a> {
    pub fn of(state: &ApiState, kinds: &'a Kinds) -> Self {
        let limits = state.entities.system_limits();
        let bytes = |mb: u32| u64::from(mb) << 20;
        let limits = Limits {
            actions_per_minute: limits.invocations_per_minute,
            triggers_per_minute: limits.fires_per_minute,
            concurrent_actions: limits.concurrent_invocations,
            sequence_length: limits.sequence_length,
            default_min_action_duration: limits.timeout_ms.min,
            default_max_action_duration: limits.timeout_ms.max,
            default_min_action_memory: bytes(limits.memory_mb.min),
            default_max_action_memory: bytes(limits.memory_mb.max),
            default_min_action_logs: bytes(limits.logs_mb.min),
            default_max_action_logs: bytes(limits.logs_mb.max),
            min_action_duration: limits.timeout_ms.min,
            max_action_duration: limits.timeout_ms.max,
            min_action_memory: bytes(limits.memory_mb.min),
            max_action_memory: bytes(limits.memory_mb.max),
            min_action_logs: bytes(limits.logs_mb.min),
            max_action_logs: bytes(limits.logs_mb.max),
        };
        Self { limits, runtimes: kinds.families() }
    }
}

/// The OpenAPI document. It is not generated; a test compares it with the routes and responses.
const OPENAPI: &str = include_str!("../../../openapi.json");
/// The document's path, both at the root and under the API prefix.
const API_DOCS: &str = "/api-docs";

/// `GET /api-docs` and `GET /api/v1/api-docs`: 200.
pub fn api_docs() -> HttpResponse {
    respond::json_text(StatusCode::OK, OPENAPI)
}

#[derive(Serialize)]
struct Api {
    description: &'static str,
    api_version: &'static str,
    api_version_path: &'static str,
    build: String,
    buildno: &'static str,
    swagger_paths: SwaggerPaths,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct SwaggerPaths {
    api_docs: &'static str,
}

/// The build time in seconds since the epoch, from `build.rs`.
const BUILD_SECONDS: u32 = match u32::from_str_radix(env!("WHISP_BUILD_SECONDS"), 10) {
    Ok(seconds) => seconds,
    Err(_) => panic!("build.rs writes a number"),
};

/// `GET /api/v1`: 200. Omits upstream's `ui` link, because Swagger UI is not served.
pub fn api() -> HttpResponse {
    respond::ok(&Api {
        description: "OpenWhisk API",
        api_version: "1.0.0",
        api_version_path: "v1",
        build: build_date(env!("WHISP_BUILD_TEXT"), BUILD_SECONDS),
        buildno: env!("CARGO_PKG_VERSION"),
        swagger_paths: SwaggerPaths { api_docs: API_DOCS },
    })
}

/// `text` if there is one, else `seconds` in RFC 3339.
fn build_date(text: &str, seconds: u32) -> String {
    if !text.is_empty() {
        return text.to_owned();
    }
    rfc3339_nanos(UNIX_EPOCH + Duration::from_secs(seconds.into())).replace(".000000000", "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_build_date_is_the_given_text_or_the_build_time() {
        assert_eq!(build_date("", 1_709_210_096), "2024-02-29T12:34:56Z");
        assert_eq!(build_date("nightly 7", 1_709_210_096), "nightly 7");
    }
}

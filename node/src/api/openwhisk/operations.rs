//! The routes that OpenWhisk's deployment scripts poll. Every node is an invoker.
//!
//! They need no credentials, so they show nothing about tenants. For that reason `/activation` is not served.
//!
//! Source: apache/openwhisk `Controller.scala`.

use std::collections::BTreeMap;

use actix_web::HttpResponse;
use protocol::ErrorCode;
use serde::Serialize;
use serde_json::json;

use crate::api::{
    ApiState,
    request::{
        error::{self, ApiError},
        respond,
    },
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Health {
    Up,
    /// Live, but it takes no work: it is drained, shutting down or has a fault.
    Unhealthy,
    /// Gossip does not list the node as live.
    Down,
}

/// `/invokers`: 200.
pub fn list(state: &ApiState) -> Result<HttpResponse, ApiError> {
    Ok(respond::ok(&invokers(state)?))
}

/// `/invokers/healthy/count`: 200.
pub fn count_healthy(state: &ApiState) -> Result<HttpResponse, ApiError> {
    Ok(respond::ok(&healthy(&invokers(state)?)))
}

/// `/invokers/ready`: 200 · 500 some node is not up.
pub fn all_healthy(state: &ApiState) -> Result<HttpResponse, ApiError> {
    Ok(ready(&invokers(state)?))
}

/// The members of the cluster as this node sees them, by `invoker<id>/<name>`.
fn invokers(state: &ApiState) -> Result<BTreeMap<String, Health>, ApiError> {
    let table = state.groups.node_table().map_err(|error| {
        tracing::error!(%error, "failed to list invokers");
        ApiError::default_of(ErrorCode::Internal)
    })?;
    let live = state.invoker.members().live();
    let health = |node| {
        let takes_work = if node == state.groups.node() {
            Some(!state.serving.is_stopping() && state.invoker.takes_work())
        } else {
            live.iter().find(|member| member.node == node).map(|member| member.load.takes_work())
        };
        match takes_work {
            Some(true) => Health::Up,
            Some(false) => Health::Unhealthy,
            None => Health::Down,
        }
    };
    let members = table.value.members();
    Ok(members.map(|entry| (format!("invoker{}/{}", entry.node.0, entry.name), health(entry.node))).collect())
}

fn healthy(invokers: &BTreeMap<String, Health>) -> usize {
    invokers.values().filter(|health| **health == Health::Up).count()
}

fn ready(invokers: &BTreeMap<String, Health>) -> HttpResponse {
    let (healthy, all) = (healthy(invokers), invokers.len());
    if all > 0 && healthy == all {
        return respond::ok(&json!({ "healthy": format!("{healthy}/{all}") }));
    }
    respond::json(error::status(ErrorCode::Internal), &json!({ "unhealthy": format!("{}/{all}", all - healthy) }))
}

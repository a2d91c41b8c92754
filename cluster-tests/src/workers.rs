//! The workers of an app, as its status shows them.

use serde_json::Value;

use crate::{apps::TIMEOUT, client::Api, wait};

/// The status of `app`, if it should have `count` workers and all of them run the version that serves.
///
/// # Errors
/// The node's response.
pub fn settled(api: &Api, app: &str, count: usize) -> Result<Value, Value> {
    let mut app = api.get(&format!("/apps/{app}?status=true")).json();
    let is_current = |worker: &Value| worker["state"] == "running" && worker["version"] == app["serving"];
    match app["status"]["workers"].as_array() {
        Some(workers) if workers.len() == count && workers.iter().all(is_current) => Ok(app["status"].take()),
        _ => Err(app),
    }
}

/// Waits for [`settled`].
///
/// # Panics
/// After [`TIMEOUT`].
#[track_caller]
pub fn wait_until_settled(api: &Api, app: &str, count: usize) -> Value {
    wait::eventually(TIMEOUT, &format!("{count} workers of {app}"), || settled(api, app, count))
}

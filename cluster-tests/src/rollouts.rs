//! Starts and watches the rollouts that the cluster drives.

use serde_json::Value;

use crate::{apps::TIMEOUT, client::Api, wait};

/// Stores `definition` as the app `name` with a rollout, and returns the stored action.
///
/// # Panics
/// If it is refused.
#[track_caller]
pub fn begin(api: &Api, name: &str, definition: &Value) -> Value {
    api.put(&format!("/actions/{name}?overwrite=true&rollout=true"), definition).expect(200)
}

/// The newest rollout of `name`, once it has ended.
///
/// # Panics
/// After [`TIMEOUT`].
#[track_caller]
pub fn outcome(api: &Api, name: &str) -> Value {
    wait_for_any(api, name, &["succeeded", "failed"])
}

/// The newest rollout of `name`, once it is in `state`.
///
/// # Panics
/// If it ends in another state, or after [`TIMEOUT`].
#[track_caller]
pub fn wait_for_state(api: &Api, name: &str, state: &str) -> Value {
    let rollout = wait_for_any(api, name, &[state, "succeeded", "failed"]);
    assert_eq!(rollout["state"], state, "{rollout}");
    rollout
}

#[track_caller]
fn wait_for_any(api: &Api, name: &str, states: &[&str]) -> Value {
    wait::eventually(TIMEOUT, &format!("the rollout to be one of {states:?}"), || {
        let reply = api.get(&format!("/rollouts/{name}"));
        let has_state = reply.status == 200 && states.iter().any(|state| reply.json()["state"] == *state);
        if has_state { Ok(reply.json()) } else { Err(reply.text) }
    })
}

//! Starts maps and reads their results. The actions and inputs here are for simulated containers.

use std::{path::Path, time::Duration};

use serde_json::{Value, json};

use crate::{client::Api, wait};

const TIMEOUT: Duration = Duration::from_secs(90);

/// An action that returns its input with the member `version`. Its code is a blob that no other version has.
pub fn definition(version: u64) -> Value {
    json!({
        "exec": { "kind": "nodejs:20", "code": format!("// {version} {}", "x".repeat(70 << 10)) },
        "parameters": [{ "key": "version", "value": version }],
        "limits": { "memory": 128 },
    })
}

/// Stores that [`definition`].
#[track_caller]
pub fn deploy(api: &Api, name: &str, version: u64) {
    api.put(&format!("/actions/{name}?overwrite=true"), &definition(version)).expect(200);
}

/// `count` inputs, each with its index as `n`. From `gated_from` on, they run until the file `gate` exists.
pub fn inputs(count: u64, gated_from: u64, gate: &Path) -> Vec<Value> {
    let input = |n| if n < gated_from { json!({ "n": n }) } else { json!({ "n": n, "simulate": { "until": gate } }) };
    (0..count).map(input).collect()
}

/// Returns the map's ID.
#[track_caller]
pub fn start(api: &Api, request: &Value) -> String {
    api.post("/maps", request).expect(202)["id"].as_str().expect("an id").to_owned()
}

#[track_caller]
pub fn status(api: &Api, id: &str) -> Value {
    api.get(&format!("/maps/{id}")).expect(200)
}

/// Waits until at least `count` inputs have an outcome, and returns the status.
#[track_caller]
pub fn wait_for_outcomes(api: &Api, id: &str, count: u64) -> Value {
    wait_for_status(api, id, &format!("{count} outcomes"), |status| {
        ["succeeded", "failed"].iter().filter_map(|key| status[key].as_u64()).sum::<u64>() >= count
    })
}

/// Returns the final status.
#[track_caller]
pub fn wait_for_end(api: &Api, id: &str) -> Value {
    wait_for_status(api, id, "the map to end", |status| status["end"].is_u64())
}

#[track_caller]
fn wait_for_status(api: &Api, id: &str, what: &str, is_reached: impl Fn(&Value) -> bool) -> Value {
    wait::eventually(TIMEOUT, what, || {
        let reply = api.get(&format!("/maps/{id}"));
        Some(reply.json()).filter(|status| reply.status == 200 && is_reached(status)).ok_or(reply.text)
    })
}

/// The entries up to the first unfinished input.
#[track_caller]
pub fn results(api: &Api, id: &str) -> Vec<Value> {
    let mut all = Vec::new();
    loop {
        let page = api.get(&format!("/maps/{id}/results?from={}", all.len())).expect(200);
        let entries = page["results"].as_array().expect("a list");
        all.extend_from_slice(entries);
        if entries.is_empty() || page["next"].is_null() {
            return all;
        }
    }
}

/// Checks that `entries` are the successful results of `count` numbered inputs, in order and all from `version`.
pub fn check_results(entries: &[Value], count: u64, version: u64) -> Result<(), String> {
    for (n, entry) in (0u64..).zip(entries) {
        let result = &entry["result"];
        if entry["index"] != n || entry["success"] != true || result["n"] != n || result["version"] != version {
            return Err(format!("input {n} should have succeeded in version {version}: {entry}"));
        }
    }
    if entries.len() as u64 == count { Ok(()) } else { Err(format!("{} results for {count} inputs", entries.len())) }
}

/// Waits for the end of the map, and applies [`check_results`].
#[track_caller]
pub fn assert_completes(api: &Api, id: &str, count: u64, version: u64) {
    let status = wait_for_end(api, id);
    assert_eq!(check_results(&results(api, id), count, version), Ok(()), "{status}");
    assert!(status["state"] == "succeeded" && status["succeeded"] == count, "{status}");
}

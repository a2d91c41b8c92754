//! Records and queued calls, which are stored differently when they are small, and the counts of calls.

use cluster_tests::{
    client::{ActionOptions, Api},
    wait,
};
use serde_json::{Value, json};

use crate::upgrade::TIMEOUT;

/// Queued calls wait for a node with this tag.
pub const TAG: &str = "later";
const ECHO: &str = "function main(args) { console.log(`got ${args.text.length}`); return args }";
/// The lengths of a small and a large argument.
const LENGTHS: [usize; 2] = [1, 64 << 10];

fn arguments(length: usize) -> Value {
    json!({ "text": "x".repeat(length) })
}

/// Returns the paths that read the records.
pub fn write_records(api: &Api) -> Vec<String> {
    api.put_action("recorded", "nodejs:20", ECHO, ActionOptions::default());
    let mut paths = vec!["/activations?name=recorded".to_owned()];
    for length in LENGTHS {
        let record = api.invoke_to_record("recorded", &arguments(length));
        paths.push(format!("/activations/{}", record["activationId"].as_str().expect("an id")));
    }
    paths
}

/// Returns the IDs of the calls.
pub fn write_queued(api: &Api) -> Value {
    let annotations = Some(json!([{ "key": "invoker-resources", "value": [TAG] }]));
    api.put_action("queued", "nodejs:20", ECHO, ActionOptions { annotations, ..ActionOptions::default() });
    json!(LENGTHS.map(|length| api.fire("queued", &arguments(length))))
}

pub fn assert_queued_run(api: &Api, ids: &Value) {
    for (index, length) in LENGTHS.into_iter().enumerate() {
        let record = api.record(ids[index].as_str().expect("an id"), TIMEOUT);
        assert_eq!(record["response"]["result"], arguments(length));
    }
}

/// The number of the recorded calls and their durations, as they were counted.
pub fn counts(api: &Api) -> Value {
    let stats = api.get("/activationstats?name=recorded").expect(200);
    let total = &stats["total"];
    json!({ "source": stats["source"], "calls": total["activations"], "duration": total["duration"] })
}

pub fn wait_for_counts(api: &Api) -> Value {
    wait::eventually(TIMEOUT, "the calls to be counted", || {
        let counts = counts(api);
        if counts["source"] == "counts" && counts["calls"] == LENGTHS.len() { Ok(counts) } else { Err(counts) }
    })
}

//! A single node is killed with a backlog of accepted work: how soon after its restart is all of it recorded?

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use serde_json::json;

use crate::{
    client::ActionOptions,
    gate,
    node::{Options, TestNode},
};

/// Accepted activations that have not started when the node is killed.
pub const QUEUED: usize = 500;
/// Containers that fit into the node's memory.
const CONTAINERS: usize = 4;

/// The time from the restart to the last record.
///
/// # Panics
/// If a queued activation fails or gets no record.
pub fn recovery_time(program: PathBuf) -> Duration {
    let options = Options { memory: "1GB", config: "containers.prewarm = []\n".to_owned(), ..Options::default() };
    let mut node = TestNode::start(program, options);
    let api = node.api();
    let code = format!("{}const main = ({{ hold }}) => hold ? gate() : {{}}", gate::NODEJS);
    api.put_action("work", "nodejs:default", &code, ActionOptions::default());
    for _ in 0..CONTAINERS {
        api.fire("work", &json!({ "hold": true }));
    }
    gate::wait_for(&node, CONTAINERS);
    let queued: Vec<String> = (0..QUEUED).map(|_| api.fire("work", &json!({}))).collect();
    node.kill();

    let restarted = Instant::now();
    node.start_again();
    let api = node.api();
    for id in &queued {
        let record = api.record(id, Duration::from_secs(120));
        assert_eq!(record["response"]["success"], true, "{record}");
    }
    restarted.elapsed()
}

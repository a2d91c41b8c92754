//! Calls with one ordering key, which all nodes accept during a rolling upgrade. No call is retried.

use std::{thread, time::Duration};

use cluster_tests::client::{ActionOptions, Api};
use protocol::ordering;
use serde_json::json;

use crate::upgrade::TIMEOUT;

/// Returns its position among all runs.
const APPEND: &str = "async function main({ delay }) {
    await new Promise((resolve) => setTimeout(resolve, delay));
    const headers = { authorization: `Bearer ${process.env.__OW_STATE_TOKEN}` };
    return (await fetch(`${process.env.__OW_STATE_URL}/data/position?increment=1`, { method: 'POST', headers })).json();
}";
/// By node. Without the key, the later calls of a round would overtake the earlier ones.
const DELAYS_MS: [u64; 3] = [400, 200, 0];
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

pub struct OrderedCalls {
    accepted: Vec<String>,
}

impl OrderedCalls {
    pub fn deploy(api: &Api) -> Self {
        api.put_action("append", "nodejs:20", APPEND, ActionOptions::default());
        Self { accepted: Vec::new() }
    }

    /// Sends one call to each node that is ready.
    pub fn send_round(&mut self, apis: &[Api]) {
        for (api, delay) in apis.iter().zip(DELAYS_MS) {
            if api.request("GET", "//ready", None).is_ok_and(|reply| reply.status == 200) {
                let id = api.with_header(ordering::HEADER, "k").fire("append", &json!({ "delay": delay }));
                self.accepted.push(id);
            }
        }
        thread::sleep(ROUND_INTERVAL);
    }

    pub fn assert_each_ran_once_in_order(&self, api: &Api) {
        assert!(!self.accepted.is_empty());
        for (position, id) in (1_u64..).zip(&self.accepted) {
            let record = api.record(id, TIMEOUT);
            assert_eq!(record["response"]["result"]["value"], position, "{record}");
        }
        println!("{} ordered calls ran in order", self.accepted.len());
    }
}

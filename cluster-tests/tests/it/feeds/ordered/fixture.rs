//! A node with the trigger `t`, whose rule's action is held until the test releases it.

use std::collections::BTreeMap;

use cluster_tests::{
    client::{ActionOptions, Reply},
    feeds::{HANDLER, TIMEOUT, TestFeed, dev_options},
    node::{TestNode, program},
    wait,
};
use serde_json::{Value, json};
use tempfile::TempDir;

const RELEASED: &str = "released";

pub(super) struct Fixture {
    pub node: TestNode,
    directory: TempDir,
}

impl Fixture {
    pub fn start() -> Self {
        let (node, directory) = (TestNode::start(program(), dev_options()), TempDir::new().unwrap());
        let script = json!({ "run": { "after_ms": 5, "until": directory.path().join(RELEASED) } });
        let options = ActionOptions { timeout_ms: Some(300_000), memory_mb: Some(128), ..ActionOptions::default() };
        node.api().put_action(HANDLER, "nodejs:default", &script.to_string(), options);
        Self { node, directory }
    }

    /// Creates the trigger and its feed, and then makes its rule ordered.
    pub fn ordered_feed(&self, action: &str, parameters: &Value) -> TestFeed {
        let feed = TestFeed::create(&self.node, "t", action, parameters);
        self.order_by(json!(true)).expect(200);
        feed
    }

    pub fn order_by(&self, value: Value) -> Reply {
        let body = json!({ "annotations": [{ "key": "ordered", "value": value }] });
        self.node.api().put("/rules/t-rule?overwrite=true", &body)
    }

    pub fn release(&self) {
        std::fs::write(self.directory.path().join(RELEASED), "").unwrap();
    }

    #[track_caller]
    pub fn wait_for_running(&self, count: u64) {
        wait::eventually(TIMEOUT, "running activations", || match self.node.busy(HANDLER) {
            busy if busy == count => Ok(()),
            busy => Err(format!("{busy} instead of {count}")),
        });
    }

    /// Each busy key as `KEY=COUNT`, sorted.
    pub fn keys(&self) -> Vec<String> {
        let page = self.node.api().get("/ordering-keys").expect(200);
        let describe = |item: &Value| format!("{}={}", item["key"].as_str().unwrap(), item["count"]);
        let mut keys: Vec<String> = page.as_array().unwrap().iter().map(describe).collect();
        keys.sort();
        keys
    }

    #[track_caller]
    pub fn wait_for_keys(&self, expected: &[&str]) {
        wait::eventually(TIMEOUT, &format!("the keys {expected:?}"), || match self.keys() {
            keys if keys == expected => Ok(()),
            keys => Err(format!("{keys:?}")),
        });
    }

    #[track_caller]
    pub fn wait_for_pause(feed: &TestFeed, reason: &str) {
        feed.wait_for_status(reason, |status| {
            status["state"] == "paused" && status["pauseReason"].as_str().is_some_and(|text| text.contains(reason))
        });
    }

    /// Waits until the action has exactly `count` records and no key is busy.
    #[track_caller]
    pub fn wait_for_records(&self, count: usize) -> Vec<Value> {
        let api = self.node.api();
        wait::eventually(TIMEOUT, &format!("{count} records"), || {
            let found = api.get(&format!("/activations?name={HANDLER}&count=true")).expect(200);
            if found["activations"] == count { Ok(()) } else { Err(found) }
        });
        self.wait_for_keys(&[]);
        api.all_records().into_iter().filter(|record| record["name"] == HANDLER).collect()
    }

    /// Checks that each of `count` activations began after its predecessor ended. `place` gives an event's key and its
    /// rank within that key.
    #[track_caller]
    pub fn assert_ran_in_order(&self, count: usize, place: impl Fn(&Value) -> (String, u64)) {
        let records = self.wait_for_records(count);
        let by_place: BTreeMap<(String, u64), &Value> =
            records.iter().map(|record| (place(&record["response"]["result"]), record)).collect();
        assert_eq!(by_place.len(), count);
        for (((key, _), earlier), ((next_key, _), later)) in by_place.iter().zip(by_place.iter().skip(1)) {
            let is_after = later["start"].as_u64().unwrap() >= earlier["end"].as_u64().unwrap();
            assert!(key != next_key || is_after, "{later} began before the end of {earlier}");
        }
    }
}

//! Calls with one ordering key. Their simulated containers note each start in a file, which outlives any node.

use std::{fs, path::PathBuf};

use cluster_tests::{
    chaos::Starts,
    cluster::{Cluster, RELAXED, with_config},
    node::{Options, TestNode, program},
    wait,
};
use protocol::ordering::HEADER;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::retries::fixture::{TIMEOUT, attempts, put};

pub const ACTION: &str = "keyed";
/// The containers of [`ACTION`] that fit on a node.
pub const CONTAINERS: usize = 3;

pub fn options() -> Options {
    Options {
        memory: "768MB",
        ..with_config(&format!("containers.prewarm = []\nhttp.shutdown_delay = \"0s\"\n{RELAXED}"))
    }
}

pub fn start_cluster(size: usize) -> Cluster {
    let cluster = Cluster::start_like(program(), size, options());
    deploy(&cluster.nodes[0], 1);
    cluster
}

/// Stores [`ACTION`] with a retry policy. Its results have `version`.
pub fn deploy(node: &TestNode, version: u32) {
    put(&node.api(), ACTION, json!({ "max": 9, "backoff": "100ms" }), json!({ "version": version }));
}

/// The index of a node that runs [`ACTION`].
#[track_caller]
pub fn running_node(cluster: &Cluster) -> usize {
    wait::eventually(TIMEOUT, "a node to run the action", || {
        cluster.nodes.iter().position(|node| node.runs() && node.busy(ACTION) > 0).ok_or("none does")
    })
}

/// Keeps every attempt of a call running until it is opened.
pub struct Gate(TempDir);

impl Gate {
    pub fn closed() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub fn path(&self) -> PathBuf {
        self.0.path().join("open")
    }

    pub fn open(&self) {
        fs::write(self.path(), "").unwrap();
    }
}

pub struct KeyedCalls {
    key: String,
    /// In the order of acceptance.
    ids: Vec<String>,
    starts: Starts,
}

impl KeyedCalls {
    pub fn new(key: &str) -> Self {
        Self { key: key.to_owned(), ids: Vec::new(), starts: Starts::default() }
    }

    /// Makes `count` calls through `node`. Each runs long enough for an overlap to show in the records.
    #[track_caller]
    pub fn add(&mut self, node: &TestNode, count: usize) {
        for _ in 0..count {
            self.invoke(node, json!({ "after_ms": 20 }));
        }
    }

    #[track_caller]
    pub fn add_held(&mut self, node: &TestNode) -> Gate {
        let gate = Gate::closed();
        self.invoke(node, json!({ "until": gate.path() }));
        gate
    }

    #[track_caller]
    fn invoke(&mut self, node: &TestNode, mut step: Value) {
        step["noted_in"] = json!(self.starts.path());
        let api = node.api().with_header(HEADER, &self.key);
        self.ids.push(api.fire(ACTION, &json!({ "simulate": step })));
    }

    /// Waits until at least `count` attempts have started.
    #[track_caller]
    pub fn wait_for_starts(&self, count: usize) {
        wait::until(TIMEOUT, &format!("{count} starts of {}", self.key), || self.started().len() >= count);
    }

    /// Waits for the end of all calls, and returns the records of their attempts. Only a node's loss may fail one.
    #[track_caller]
    pub fn assert_ran_in_order(&self, node: &TestNode) -> Vec<Value> {
        let api = node.api();
        let records: Vec<Value> = self.ids.iter().flat_map(|id| attempts(&api, id)).collect();
        let started = self.started();
        let id_of = |record: &Value| record["activationId"].as_str().unwrap().to_owned();
        let is_lost = |record: &Value| record["response"].to_string().contains("was lost while it ran");
        // A lost attempt may not have reached its container.
        let has_run = |record: &&Value| !is_lost(record) || started.contains(&id_of(record));
        let expected: Vec<String> = records.iter().filter(has_run).map(id_of).collect();
        assert_eq!(started, expected, "the calls of {} started out of order", self.key);

        let completed: Vec<&Value> = records.iter().filter(|record| !is_lost(record)).collect();
        for record in &completed {
            assert_eq!(record["response"]["success"], true, "{record}");
        }
        for pair in completed.windows(2) {
            // A record's start includes the initialization, and each of its times is rounded.
            let overlap_ms = pair[0]["end"].as_i64().unwrap() - pair[1]["start"].as_i64().unwrap();
            assert!(overlap_ms <= 2, "two calls overlap: {pair:?}");
        }
        records
    }

    fn started(&self) -> Vec<String> {
        fs::read_to_string(self.starts.path()).unwrap().lines().map(str::to_owned).collect()
    }
}

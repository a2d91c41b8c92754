//! Calls a function in two rounds: in new containers, and then in the same ones.
//!
//! The calls of a round wait for each other through the API, so each has a container of its own and all overlap.

use std::{thread, time::Duration};

use cluster_tests::{
    client::{ActionOptions, Api, logs},
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Map, Value, json};

use super::{function::Function, optimization::Optimization};

pub const CALLERS: usize = 3;
pub const ROUNDS: usize = 2;

const NAME: &str = "probes";
const TIMEOUT: Duration = Duration::from_secs(60);
const BUILD_TIMEOUT: Duration = Duration::from_secs(400);

pub struct Run {
    pub rounds: [Vec<Call>; ROUNDS],
    pub prewarmed_starts: usize,
    pub paused_between_rounds: usize,
}

pub struct Call {
    /// Only this call was given it.
    token: String,
    pub record: Value,
}

impl Run {
    pub fn of(function: Function, optimization: Option<Optimization>) -> Self {
        let config = Optimization::node_config(optimization, function);
        let node = TestNode::start(program(), Options { memory: "4GB", config, ..Options::default() });
        let api = Api::with_timeout(node.address(), node.key(), BUILD_TIMEOUT);
        // Its memory limit keeps it out of the prewarmed containers.
        let echo = ActionOptions { memory_mb: Some(128), ..ActionOptions::default() };
        api.put_action("echo", "python:default", "def main(args): return args", echo);
        api.put(&format!("/actions/{NAME}"), &function.definition(optimization)).expect(200);

        if optimization == Some(Optimization::Prewarming) {
            let prewarmed = || node.metric(r#"node_containers{state="prewarmed"}"#) as usize;
            wait::until(TIMEOUT, "the prewarmed containers", || prewarmed() == CALLERS);
        }
        let first = call_at_once(&api, "first", 0);
        // A call of the second round may arrive before a container is released, and take a new prewarmed one.
        let prewarmed_starts = node.metric(r#"node_container_starts_total{start="prewarmed"}"#) as usize;
        if optimization == Some(Optimization::Pause) {
            wait::until(TIMEOUT, "the pauses", || paused_containers(&node) == CALLERS);
        }
        let paused_between_rounds = paused_containers(&node);
        // A container that has come near its memory limit may be replaced, so only the last round allocates.
        let second = call_at_once(&api, "second", function.spare_megabytes());
        Self { rounds: [first, second], prewarmed_starts, paused_between_rounds }
    }

    pub fn calls(&self) -> impl Iterator<Item = &Call> {
        self.rounds.iter().flatten()
    }
}

impl Call {
    pub fn result(&self) -> &Value {
        &self.record["response"]["result"]
    }

    pub fn logs(&self) -> Vec<&str> {
        logs(&self.record)
    }

    /// The answers by probe, or `None` if the call has failed. They equal another call's only if every token in them is
    /// the caller's own.
    pub fn probes(&self) -> Option<Map<String, Value>> {
        serde_json::from_str(&self.result()["probes"].to_string().replace(&self.token, "<own token>")).ok()
    }
}

fn call_at_once(api: &Api, round: &str, megabytes: u64) -> Vec<Call> {
    let tokens = Vec::from_iter((0..CALLERS).map(|caller| format!("{round}-token-{caller}")));
    let call = |token: &String| {
        let arguments = json!({ "token": token, "callers": tokens, "megabytes": megabytes });
        Call { token: token.clone(), record: api.invoke_to_record(NAME, &arguments) }
    };
    thread::scope(|scope| {
        let callers = Vec::from_iter(tokens.iter().map(|token| scope.spawn(|| call(token))));
        callers.into_iter().map(|caller| caller.join().unwrap()).collect()
    })
}

fn paused_containers(node: &TestNode) -> usize {
    let pools = node.status()["containers"]["actions"].take();
    let own = pools.as_array().unwrap().iter().filter(|pool| pool["action"] == format!("tester/{NAME}"));
    own.map(|pool| pool["paused"].as_u64().unwrap() as usize).sum()
}

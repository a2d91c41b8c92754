//! Simulated actions that a test can hold and release, and a backlog of fires and sequences built from them.

use std::{collections::HashMap, fs, path::PathBuf, time::Duration};

use cluster_tests::{
    client::{ActionOptions, Api, logs, rule_activations},
    cluster::{RELAXED, with_config},
    node::{Options, TestNode},
    wait,
};
use serde_json::{Value, json};
use tempfile::TempDir;

pub const TIMEOUT: Duration = Duration::from_secs(60);
/// Container sizes in megabytes. A [`small_node`] fits one of each.
pub const SMALL: u64 = 128;
pub const LARGE: u64 = 256;

pub fn node() -> Options {
    with_config(&format!("{RELAXED}[containers]\nprewarm = []\n"))
}

pub fn small_node() -> Options {
    Options { memory: "384MB", ..node() }
}

/// Actions that log their starts outside the cluster, and return their input plus a member named after them.
pub struct Steps(TempDir);

impl Steps {
    pub fn new() -> Self {
        Self(tempfile::tempdir().expect("a folder"))
    }

    pub fn put(&self, api: &Api, name: &str, memory_mb: u64) {
        self.put_held(api, name, memory_mb);
        self.release(name);
    }

    /// Stores an action whose runs do not end before [`Self::release`].
    pub fn put_held(&self, api: &Api, name: &str, memory_mb: u64) {
        let code = json!({ "run": { "noted_in": self.start_log(name), "until": self.0.path().join(name) } });
        let options = ActionOptions {
            parameters: Some(json!([{ "key": name, "value": true }])),
            memory_mb: Some(memory_mb),
            timeout_ms: Some(300_000),
            ..ActionOptions::default()
        };
        api.put_action(name, "nodejs:20", &code.to_string(), options);
    }

    pub fn release(&self, name: &str) {
        fs::write(self.0.path().join(name), "").expect("a file");
    }

    fn start_log(&self, name: &str) -> PathBuf {
        self.0.path().join(format!("{name}.starts"))
    }

    /// The activation ids of the starts of `name` so far.
    pub fn starts(&self, name: &str) -> Vec<String> {
        fs::read_to_string(self.start_log(name)).unwrap_or_default().lines().map(str::to_owned).collect()
    }

    #[track_caller]
    pub fn wait_for_starts(&self, name: &str, count: usize) {
        wait::eventually(TIMEOUT, &format!("{count} starts of {name}"), || match self.starts(name).len() {
            started if started == count => Ok(()),
            started => Err(started),
        });
    }

    /// Waits for the sequence `id`, which must have passed `input` through `names`, starting each once.
    #[track_caller]
    pub fn assert_completes(&self, api: &Api, id: &str, names: &[&str], input: &Value) {
        let sequence = api.record(id, TIMEOUT);
        assert_eq!(sequence["response"]["success"], true, "{sequence}");
        assert_eq!(logs(&sequence).len(), names.len(), "{sequence}");
        let mut expected = input.clone();
        for (step, name) in logs(&sequence).into_iter().zip(names) {
            let record = api.record(step, TIMEOUT);
            expected[name] = json!(true);
            assert_eq!([&record["name"], &record["cause"]], [name, &id], "{record}");
            assert_eq!(result(&record), expected, "{record}");
            assert_eq!(self.starts(name).iter().filter(|started| *started == step).count(), 1, "starts of {record}");
        }
        assert_eq!(result(&sequence), expected, "{sequence}");
    }
}

/// The result of `record`, without the headers that a fire adds.
fn result(record: &Value) -> Value {
    let mut members = record["response"]["result"].as_object().cloned().unwrap_or_default();
    members.remove("__ow_headers");
    members.into()
}

/// Asserts how many records there are of each name, and that there are no others.
#[track_caller]
pub fn assert_records(api: &Api, expected: &[(&str, usize)]) {
    let mut counts: HashMap<String, usize> = HashMap::new();
    for record in api.all_activations() {
        *counts.entry(record["name"].as_str().unwrap_or_default().to_owned()).or_default() += 1;
    }
    assert_eq!(counts, expected.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect());
}

/// Starts a blocking sequence that cannot finish yet, and returns the id from its 202.
#[track_caller]
pub fn time_out(api: &Api, name: &str, input: &Value) -> String {
    let reply = api.post(&format!("/actions/{name}?blocking=true&timeout=500"), input);
    assert_eq!(reply.status, 202, "{}", reply.text);
    reply.activation_id()
}

/// Fires and sequences that wait for memory on one node, because a `blocker` runs on every node.
pub struct Backlog {
    steps: Steps,
    pub blockers: Vec<String>,
    /// A sequence whose first step has finished.
    begun: String,
    /// A sequence whose first step is queued.
    unstarted: String,
    /// The same, but it began as a blocking call.
    timed_out: String,
    /// A fire with one rule for an action and one for a sequence.
    fire: String,
}

impl Backlog {
    /// `nodes` are [`small_node`]s. Also returns the index of the one that owns the backlog.
    pub fn create(nodes: &[TestNode]) -> (Self, usize) {
        let (steps, api) = (Steps::new(), nodes[0].api());
        steps.put_held(&api, "blocker", LARGE);
        steps.put_held(&api, "first", SMALL);
        steps.put(&api, "large", LARGE);
        steps.put(&api, "last", SMALL);
        api.put_sequence("begun", &["first", "large", "last"]);
        api.put_sequence("unstarted", &["large", "last"]);
        api.put("/triggers/event", &json!({ "parameters": [{ "key": "default", "value": 0 }] })).expect(200);
        api.put_rule("to-action", "event", "large");
        api.put_rule("to-sequence", "event", "unstarted");

        let blockers = nodes.iter().map(|node| node.api().fire("blocker", &json!({}))).collect();
        steps.wait_for_starts("blocker", nodes.len());
        let begun = api.fire("begun", &json!({ "n": 1 }));
        steps.wait_for_starts("first", 1);
        // The node that finishes a step owns the next.
        let owner = nodes.iter().position(|node| node.busy("first") == 1).expect("a node runs the first step");
        steps.release("first");
        api.record(&steps.starts("first")[0], TIMEOUT);

        let api = nodes[owner].api();
        let unstarted = api.fire("unstarted", &json!({ "n": 2 }));
        let timed_out = time_out(&api, "unstarted", &json!({ "n": 3 }));
        let fire = api.fire_trigger("event", &json!({ "n": 4 }));
        assert_eq!(steps.starts("large"), [""; 0], "the backlog must wait for memory");
        (Self { steps, blockers, begun, unstarted, timed_out, fire }, owner)
    }

    /// Releases the blockers. Everything must then succeed with its own payload, and run once.
    pub fn assert_completes(&self, api: &Api) {
        let steps = &self.steps;
        steps.release("blocker");
        steps.assert_completes(api, &self.begun, &["first", "large", "last"], &json!({ "n": 1 }));
        steps.assert_completes(api, &self.unstarted, &["large", "last"], &json!({ "n": 2 }));
        steps.assert_completes(api, &self.timed_out, &["large", "last"], &json!({ "n": 3 }));

        let fire = api.record(&self.fire, TIMEOUT);
        assert_eq!(fire["response"]["result"], json!({ "n": 4 }));
        let rules = rule_activations(&fire);
        let action = api.record(&rules["large"], TIMEOUT);
        assert_eq!(result(&action), json!({ "default": 0, "n": 4, "large": true }), "{action}");
        steps.assert_completes(api, &rules["unstarted"], &["large", "last"], &json!({ "default": 0, "n": 4 }));

        self.blockers.iter().for_each(|id| drop(api.record(id, TIMEOUT)));
        let runs = [("blocker", self.blockers.len()), ("first", 1), ("large", 5), ("last", 4)];
        assert_eq!(runs.map(|(name, _)| (name, steps.starts(name).len())), runs);
        assert_records(api, &[&runs[..], &[("begun", 1), ("unstarted", 3), ("event", 1)]].concat());
    }
}

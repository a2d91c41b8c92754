//! Histories of calls whose keys control their flow: delayed calls that replace each other, and ordering keys with a
//! rate. Delays and intervals last either an hour or no time, so the model allows exactly one state after each operation.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    thread::sleep,
    time::Duration,
};

use cluster_tests::{
    client::{ActionOptions, Api},
    cluster::with_config,
    node::{TestNode, program},
    servers::Signal,
    wait,
};
use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{driver::TIMEOUT, operation::Index};

const LENGTH: usize = 80;
const ACTIONS: [&str; 2] = ["alpha", "beta"];
/// A key that has used its rate runs nothing more, so a history changes to new keys after this many operations.
const KEY_LIFE: usize = 20;
/// Longer than a session lasts without a heartbeat.
const PAUSE: Duration = Duration::from_secs(4);

#[test]
fn a_generated_history_matches_the_model() {
    run_history(whisp_testkit::seed());
}

mod slow {
    #[test]
    fn many_generated_histories_match_the_model() {
        (1..=10).for_each(|offset| super::run_history(whisp_testkit::seed() + offset));
    }
}

/// An action, and a key within it. A delayed call's key and an ordering key with the same text are unrelated.
type Key = (&'static str, usize);

#[derive(Debug, Clone, Copy, PartialEq)]
enum Operation {
    /// A call that is due in an hour.
    Delay(Key),
    /// A call with a key that is due at once.
    DelayBriefly(Key),
    CancelDelayed(Key),
    CallInOrder(Key),
    /// Cancels a call that waits for its rate.
    Cancel(Index),
    /// Deploys the action with a rate of one start an hour, or without a rate.
    Deploy(&'static str, bool),
    /// `kill -9`.
    Restart,
    /// `SIGSTOP`.
    Pause,
}

#[derive(Default)]
struct Model {
    delayed: BTreeMap<Key, Index>,
    actions_with_rate: BTreeSet<&'static str>,
    /// The ordering keys whose interval lasts.
    used_keys: BTreeSet<Key>,
    /// The calls that wait for such an interval.
    waiting: BTreeSet<Index>,
    started: Vec<Index>,
}

impl Model {
    fn apply(&mut self, index: Index, operation: Operation) {
        match operation {
            Operation::Delay(key) => _ = self.delayed.insert(key, index),
            Operation::DelayBriefly(key) => {
                self.delayed.remove(&key);
                self.started.push(index);
            }
            Operation::CancelDelayed(key) => _ = self.delayed.remove(&key),
            Operation::CallInOrder(key) if self.used_keys.contains(&key) => _ = self.waiting.insert(index),
            Operation::CallInOrder(key) => {
                self.started.push(index);
                self.used_keys.extend(self.actions_with_rate.contains(key.0).then_some(key));
            }
            Operation::Cancel(call) => _ = self.waiting.remove(&call),
            Operation::Deploy(action, true) => _ = self.actions_with_rate.insert(action),
            Operation::Deploy(action, false) => _ = self.actions_with_rate.remove(action),
            Operation::Restart | Operation::Pause => {}
        }
    }
}

fn next_operation(index: Index, model: &Model, random: &mut StdRng) -> Operation {
    let action = ACTIONS[random.random_range(0..ACTIONS.len())];
    let key = (action, index / KEY_LIFE + random.random_range(0..2));
    let mut choices = vec![
        (Operation::Delay(key), 6),
        (Operation::DelayBriefly(key), 2),
        (Operation::CancelDelayed(key), 2),
        (Operation::CallInOrder(key), 10),
        (Operation::Deploy(action, random.random_bool(0.7)), 3),
    ];
    choices.extend(model.waiting.first().map(|call| (Operation::Cancel(*call), 2)));
    match index {
        _ if index == LENGTH / 2 => Operation::Pause,
        _ if index == LENGTH * 3 / 4 => Operation::Restart,
        _ => choices.choose_weighted(random, |(_, frequency)| *frequency).expect("a choice").0,
    }
}

struct Driver {
    node: TestNode,
    api: Api,
    /// Holds the log of starts.
    folder: TempDir,
    ids: BTreeMap<Index, String>,
}

impl Driver {
    /// `model` has the state before the operation.
    fn perform(&mut self, index: Index, operation: Operation, model: &Model) {
        let payload = json!({ "simulate": { "noted_in": self.folder.path().join("starts") } });
        let delayed = |(action, key): Key| format!("/delayed-calls/{action}?key={key}");
        let mut call = |api: &Api, path: String| {
            let id = api.post(&path, &payload).expect(202)["activationId"].as_str().expect("an ID").to_owned();
            self.ids.insert(index, id);
        };
        match operation {
            Operation::Delay(key) => call(&self.api, format!("{}&delay=1h", delayed(key))),
            Operation::DelayBriefly(key) => call(&self.api, format!("{}&delay=1ms", delayed(key))),
            Operation::CallInOrder((action, key)) => {
                call(&self.api.with_header("x-whisp-ordering-key", &key.to_string()), format!("/actions/{action}"));
            }
            Operation::CancelDelayed(key) => {
                let cancelled = usize::from(model.delayed.contains_key(&key));
                assert_eq!(self.api.delete(&delayed(key)).expect(200), json!({ "cancelled": cancelled }));
            }
            Operation::Cancel(call) => {
                self.api.post(&format!("/activations/{}/cancel", self.ids[&call]), &json!({})).expect(200);
            }
            Operation::Deploy(action, has_rate) => self.deploy(action, has_rate),
            Operation::Restart => {
                self.node.kill();
                self.node.start_again();
            }
            Operation::Pause => {
                self.node.signal(Signal::STOP);
                sleep(PAUSE);
                self.node.signal(Signal::CONT);
                wait::until(TIMEOUT, "the node to serve again", || self.api.get("//ready").status == 200);
            }
        }
    }

    fn deploy(&self, action: &str, has_rate: bool) {
        let change = match has_rate {
            true => json!({ "annotations": [{ "key": "key-rate", "value": "1/h" }] }),
            false => json!({ "annotations": [], "delAnnotations": ["key-rate"] }),
        };
        self.api.put(&format!("/actions/{action}?overwrite=true"), &change).expect(200);
    }

    /// Waits until the delayed calls, the waiting calls and the starts are those of `model`.
    fn settle(&self, model: &Model, log: &str) {
        let id = |index: &Index| self.ids[index].clone();
        let expected: (BTreeSet<String>, BTreeSet<String>, Vec<String>) = (
            model.delayed.values().map(id).collect(),
            model.waiting.iter().map(id).collect(),
            model.started.iter().map(id).collect(),
        );
        wait::eventually(TIMEOUT, "the state of the model", || {
            let starts = fs::read_to_string(self.folder.path().join("starts")).unwrap_or_default();
            let starts: Vec<String> = starts.lines().map(str::to_owned).collect();
            let observed = (self.list("/delayed-calls"), self.list("/active-activations"), starts);
            if observed == expected { Ok(()) } else { Err(format!("{log}observed {observed:?}\nallowed {expected:?}")) }
        });
    }

    fn list(&self, path: &str) -> BTreeSet<String> {
        let id = |entry: &Value| entry["activationId"].as_str().expect("an ID").to_owned();
        self.api.get(&format!("{path}?limit=200")).expect(200).as_array().expect("a list").iter().map(id).collect()
    }
}

fn run_history(seed: u64) {
    let node = TestNode::start(program(), with_config(""));
    let folder = tempfile::tempdir().expect("a folder");
    let (mut driver, mut model) = (Driver { api: node.api(), node, folder, ids: BTreeMap::new() }, Model::default());
    for action in ACTIONS {
        driver.api.put_action(action, "nodejs:20", "x", ActionOptions::default());
    }
    let mut random = StdRng::seed_from_u64(seed);
    let mut log = format!("the keys' history of WHISP_TEST_SEED={seed}:\n");
    for index in 0..LENGTH {
        let operation = next_operation(index, &model, &mut random);
        log.push_str(&format!("{index:4} {operation:?}\n"));
        driver.perform(index, operation, &model);
        model.apply(index, operation);
        driver.settle(&model, &log);
    }
}

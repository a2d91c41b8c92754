//! The checker accepts a correct history, and finds each way of breaking it.

use serde_json::{Value, json};

use super::{
    ACTION, Kind,
    check::{History, Request},
};

struct Run {
    records: Vec<Value>,
    letters: Vec<Value>,
    requests: Vec<Request>,
}

/// The records of attempts `NAME1`, `NAME2` and so on, with these outcomes.
fn attempts(name: &str, outcomes: &[bool]) -> Vec<Value> {
    let record = |(number, success): (usize, &bool)| {
        let mut annotations = vec![json!({ "key": "attempt", "value": number })];
        annotations.extend((number > 1).then(|| json!({ "key": "retryOf", "value": format!("{name}1") })));
        let next = json!({ "key": "nextAttempt", "value": format!("{name}{}", number + 1) });
        annotations.extend((number < outcomes.len()).then_some(next));
        json!({ "activationId": format!("{name}{number}"), "annotations": annotations, "response": { "success": success } })
    };
    (1..).zip(outcomes).map(record).collect()
}

fn letter(first: &str, last: &str) -> Value {
    json!({ "activationId": first, "lastAttempt": last })
}

impl Run {
    /// An invocation that succeeds on its second attempt, a fire that becomes a dead letter, and a sequence.
    fn correct() -> Self {
        let request = |kind, id: &str, starts: &[&str]| Request {
            kind,
            key: format!("{kind:?}"),
            answers: vec![id.to_owned(); 2],
            starts: starts.iter().map(|start| (*start).to_owned()).collect(),
        };
        let rule = json!({ "action": format!("retrier/{ACTION}"), "activationId": "b1" }).to_string();
        let parents = vec![
            json!({ "activationId": "fire", "logs": [rule] }),
            json!({ "activationId": "sequence", "logs": ["c2", "d1"], "response": { "success": true } }),
        ];
        let (retried, exhausted) = ([false, true], [false; 3]);
        let chains =
            [attempts("a", &retried), attempts("b", &exhausted), attempts("c", &retried), attempts("d", &[true])];
        Self {
            records: [chains.concat(), parents].concat(),
            letters: vec![letter("b1", "b3")],
            requests: vec![
                request(Kind::Invocation, "a1", &["a1", "a2"]),
                request(Kind::Fire, "fire", &["b1", "b3"]),
                request(Kind::Sequence, "sequence", &["c2", "d1"]),
            ],
        }
    }

    fn record(&mut self, id: &str) -> &mut Value {
        self.records.iter_mut().find(|record| record["activationId"] == id).unwrap()
    }

    fn replace(&mut self, name: &str, outcomes: &[bool]) {
        self.records.retain(|record| !record["activationId"].as_str().unwrap().starts_with(name));
        self.records.extend(attempts(name, outcomes));
    }

    fn violations(&self) -> Vec<String> {
        History::new(&self.records, &self.letters).check(&self.requests)
    }
}

#[track_caller]
fn assert_found(violation: &str, damage: impl FnOnce(&mut Run)) {
    let mut run = Run::correct();
    damage(&mut run);
    assert_eq!(run.violations(), [violation]);
}

#[test]
fn a_correct_history_passes() {
    assert_eq!(Run::correct().violations(), [""; 0]);
}

#[test]
fn work_that_ends_in_neither_or_both_is_found() {
    assert_found("Fire: b1 ended in neither a success nor a dead letter", |run| run.letters.clear());
    assert_found("Invocation: a1 ended in neither a success nor a dead letter", |run| run.replace("a", &[false]));
    assert_found("Invocation: a2 was accepted and has no record", |run| drop(run.records.remove(1)));
    assert_found("Invocation: a1 is both a success and a dead letter", |run| run.letters.push(letter("a1", "a2")));
    assert_found("Invocation: a2 succeeded and never started", |run| drop(run.requests[0].starts.pop()));
}

#[test]
fn too_few_too_many_and_unlinked_attempts_are_found() {
    assert_found("Fire: b1 became a dead letter before its last attempt", |run| run.replace("b", &[false; 2]));
    assert_found("Fire: b3 was retried after a success or its last attempt", |run| run.replace("b", &[false; 4]));
    assert_found("Invocation: a1 was retried after a success or its last attempt", |run| run.replace("a", &[true; 2]));
    assert_found("Invocation: a2 is not linked as attempt 2 of a1", |run| {
        run.record("a2")["annotations"][1]["value"] = json!("b1");
    });
}

#[test]
fn a_key_that_starts_a_second_activation_is_found() {
    assert_found("Invocation: the key was answered with both a1 and x1", |run| {
        run.requests[0].answers.push("x1".to_owned());
    });
    assert_found("Fire: the key started a second activation, x1", |run| run.requests[1].starts.push("x1".to_owned()));
    assert_found("Fire: b1 started twice", |run| run.requests[1].starts.push("b1".to_owned()));
    assert_found("the record x1 belongs to no accepted request", |run| run.records.extend(attempts("x", &[false])));
    assert_found("the dead letter x1 belongs to no accepted request", |run| run.letters.push(letter("x1", "x3")));
}

#[test]
fn a_sequence_that_does_not_wait_for_its_retries_is_found() {
    assert_found("Sequence: the sequence continued before the last attempt of c1", |run| {
        run.record("sequence")["logs"][0] = json!("c1");
    });
    assert_found("Sequence: the sequence has success false, but its steps have [true, true]", |run| {
        run.record("sequence")["response"]["success"] = json!(false);
    });
}

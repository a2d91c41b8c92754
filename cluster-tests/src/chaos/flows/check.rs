//! The checker of fires and sequences: a pure function of what was sent, what started and what was recorded.
//!
//! It walks from the activation that the client was told of to every activation below it, and requires:
//! - each has exactly one record, with the expected name and `cause`;
//! - no action starts twice, out of order, after a failed step, or without being named by a record;
//! - each step gets the result of the step before, and a sequence ends with the response of its last step;
//! - only a lost node fails a step.

use std::collections::{HashMap, HashSet};

use serde_json::Value;

use super::{FAILS, Findings, Kind, RULES, SEQUENCES, parameters};
use crate::client::{logs, rule_activations};

/// One request, as seen from outside the cluster.
#[derive(Debug, Clone)]
pub(super) struct Request {
    pub kind: Kind,
    pub payload: Value,
    /// The status and the activation id, if the answer had one.
    pub answer: Option<(u16, String)>,
    /// The ids of the actions that started for it, in order.
    pub starts: Vec<String>,
    pub disturbance: Disturbance,
}

/// The worst that happened to any node between a request and its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Disturbance {
    None,
    /// A blocking call may lose contact with the peer that runs its step, and a fire may be unable to resolve a rule's action.
    Fault,
    /// In addition, records of blocking steps may be lost before they are committed.
    Kill,
}

/// All records of a run.
pub(super) struct History<'a> {
    by_id: HashMap<&'a str, Vec<&'a Value>>,
    by_cause: HashMap<&'a str, Vec<&'a str>>,
    /// The error texts of the nodes that were lost at some time.
    lost_nodes: &'a [String],
}

impl<'a> History<'a> {
    pub fn new(records: &'a [Value], lost_nodes: &'a [String]) -> Self {
        let mut history = Self { by_id: HashMap::new(), by_cause: HashMap::new(), lost_nodes };
        for record in records {
            let id = record["activationId"].as_str().unwrap_or_default();
            history.by_id.entry(id).or_default().push(record);
            if let Some(cause) = record["cause"].as_str() {
                history.by_cause.entry(cause).or_default().push(id);
            }
        }
        history
    }

    pub fn check(&self, request: &Request) -> Findings {
        let mut walk =
            Walk { history: self, request, actions: Vec::new(), is_complete: true, found: Findings::default() };
        walk.check_single_starts();
        if let Some((status, id)) = &request.answer {
            let top = Expected { id, name: request.kind.target(), cause: None, input: Some(&request.payload) };
            if *status == 202 && !self.by_id.contains_key(id.as_str()) {
                walk.violation(format!("{id} was accepted and has no record"));
                return walk.found;
            } else if request.kind == Kind::Fire {
                walk.fire(top);
            } else {
                walk.activation(top);
            }
            walk.check_no_other_starts(id);
        }
        walk.found
    }
}

/// An activation that an answer or another record names.
#[derive(Clone, Copy)]
struct Expected<'a> {
    id: &'a str,
    name: &'a str,
    cause: Option<&'a str>,
    /// `None` if the record of the step before is missing.
    input: Option<&'a Value>,
}

/// The check of one request.
struct Walk<'a> {
    history: &'a History<'a>,
    request: &'a Request,
    /// The ids of the plain actions visited so far.
    actions: Vec<String>,
    /// False if a record is missing, so that the steps below it are unknown.
    is_complete: bool,
    found: Findings,
}

impl<'a> Walk<'a> {
    fn violation(&mut self, text: String) {
        self.found.violations.push(text);
    }

    /// Whether steps ran without a commit each, while a node had a fault.
    fn is_disturbed_call(&self) -> bool {
        self.request.kind.is_blocking() && self.request.disturbance != Disturbance::None
    }

    fn is_lost(&self, response: &Value) -> bool {
        is_platform_error(response) && self.history.lost_nodes.iter().any(|text| response["result"]["error"] == *text)
    }

    /// Also holds for a request whose outcome the client never learned.
    fn check_single_starts(&mut self) {
        let (mut ids, mut names) = (HashSet::new(), HashSet::new());
        for id in &self.request.starts {
            let name = self.history.by_id.get(id.as_str()).and_then(|records| records[0]["name"].as_str());
            if !ids.insert(id) {
                self.violation(format!("{id} started twice"));
            } else if let Some(name) = name.filter(|name| !names.insert(*name)) {
                self.violation(format!("{id} repeats the step {name}"));
            }
        }
    }

    fn check_no_other_starts(&mut self, top: &str) {
        for id in &self.request.starts {
            if self.is_complete && !self.actions.contains(id) {
                self.violation(format!("{id} started for {top}, whose records do not name it"));
            }
        }
    }

    fn record(&mut self, Expected { id, name, cause, .. }: Expected<'_>) -> Option<&'a Value> {
        let Some(records) = self.history.by_id.get(id) else {
            self.is_complete = false;
            if !(self.request.kind.is_blocking() && self.request.disturbance == Disturbance::Kill) {
                self.violation(format!("{id} of {name} has no record"));
            }
            return None;
        };
        let record = records[0];
        if records.len() > 1 {
            self.violation(format!("{id} has {} records", records.len()));
        }
        if record["name"] != name {
            self.violation(format!("{id} is a record of {}, not of {name}", record["name"]));
        }
        if record["cause"].as_str() != cause {
            self.violation(format!("{id} has the cause {}, not {}", record["cause"], cause.unwrap_or("none")));
        }
        Some(record)
    }

    fn fire(&mut self, fire: Expected<'_>) {
        let Some(record) = self.record(fire) else { return };
        if Some(&record["response"]["result"]) != fire.input {
            self.violation(format!("{} does not hold the payload of its fire", fire.id));
        }
        if logs(record).len() != RULES.len() {
            self.violation(format!("{} logs {} of {} rules", fire.id, logs(record).len(), RULES.len()));
        }
        let activations = rule_activations(record);
        for name in RULES {
            if let Some(id) = activations.get(name) {
                self.activation(Expected { id, name, ..fire });
            } else if self.request.disturbance == Disturbance::None {
                self.found.misses.push(format!("{} did not activate {name}: {}", fire.id, record["logs"]));
            }
        }
    }

    /// Returns the response, if there is a record.
    fn activation(&mut self, expected: Expected<'_>) -> Option<&'a Value> {
        let components = SEQUENCES.iter().find(|(name, _)| *name == expected.name).map(|(_, components)| *components);
        if components.is_none() {
            self.actions.push(expected.id.to_owned());
        }
        let record = self.record(expected)?;
        match components {
            Some(components) => self.sequence(expected, components, record),
            None => self.action(expected, &record["response"]),
        }
        Some(&record["response"])
    }

    fn action(&mut self, Expected { id, name, input, .. }: Expected<'_>, response: &Value) {
        if response["status"] != if name == FAILS { "application error" } else { "success" } {
            if !(self.is_lost(response) || is_platform_error(response) && self.is_disturbed_call()) {
                self.found.misses.push(format!("{id} of {name} ended with {response}"));
            }
            return;
        }
        if !self.request.starts.iter().any(|started| started == id) {
            self.violation(format!("{id} has a result and never started"));
        }
        // The record of an application error keeps only the `error` member.
        let Some(input) = input.filter(|_| name != FAILS) else { return };
        let mut expected = data(input);
        expected.extend(parameters(name).into_iter().map(|(key, value)| (key.to_owned(), value)));
        if data(&response["result"]) != expected {
            self.violation(format!("{id} of {name} did not get its input {input}: {}", response["result"]));
        }
    }

    fn sequence(&mut self, sequence: Expected<'_>, components: &[&str], record: &Value) {
        let (id, steps, first_action) = (sequence.id, logs(record), self.actions.len());
        let mut last: Option<&Value> = None;
        for (index, (step, name)) in steps.iter().zip(components).enumerate() {
            // A peer may record a step as failed, or as a success, while the blocking caller saw the opposite.
            let previous = last.filter(|last| !(self.is_disturbed_call() && is_platform_error(last)));
            if previous.is_some_and(|previous| previous["success"] != true) {
                self.violation(format!("{step} of {id} follows a failed step"));
            }
            let input = if index == 0 { sequence.input } else { previous.map(|previous| &previous["result"]) };
            last = self.activation(Expected { id: step, name, cause: Some(id), input });
        }
        let position = |action: &String| self.request.starts.iter().position(|started| started == action);
        if !self.actions[first_action..].iter().filter_map(position).is_sorted() {
            self.violation(format!("the steps of {id} started out of order"));
        }
        let response = &record["response"];
        // The caller got 500, not 202: its node lost contact with a peer, which had accepted the step and went on.
        let peer_went_on = self.is_disturbed_call()
            && matches!(self.request.answer, Some((500, _)))
            && is_platform_error(response)
            && last.is_some_and(|last| last["success"] == true);
        self.is_complete &= !peer_went_on;
        for step in self.history.by_cause.get(id).into_iter().flatten() {
            if !steps.contains(step) && !peer_went_on {
                self.violation(format!("{step} is caused by {id}, whose logs do not name it"));
            }
        }

        if steps.len() > components.len() || response["success"] == true && steps.len() < components.len() {
            self.violation(format!("{id} ran {} of {} steps: {response}", steps.len(), components.len()));
        }
        let is_excused =
            self.is_disturbed_call() && (is_platform_error(response) || last.is_some_and(is_platform_error));
        let differs = |last: &Value| last["status"] != response["status"] || last["result"] != response["result"];
        if !is_excused && (steps.is_empty() || last.is_some_and(differs)) {
            self.violation(format!("{id} does not end with the response of its last step: {response}"));
        }
    }
}

fn is_platform_error(response: &Value) -> bool {
    response["status"] == "whisk internal error"
}

/// The members of a payload or result, without the headers that a fire adds.
fn data(value: &Value) -> serde_json::Map<String, Value> {
    let mut members = value.as_object().cloned().unwrap_or_default();
    members.remove("__ow_headers");
    members
}

//! Checks that accepted work ended in a success or a dead letter, and that no key started a second activation.

use std::collections::{HashMap, HashSet};

use serde_json::Value;

use super::{ACTION, Kind, MAX_RETRIES};
use crate::client::{annotation, logs, rule_activations};

/// What a client and the actions saw of one idempotency key.
pub(super) struct Request {
    pub kind: Kind,
    pub key: String,
    /// The activation id of each 202.
    pub answers: Vec<String>,
    /// The activation id of each start of user code.
    pub starts: Vec<String>,
}

/// The records and dead letters of the namespace, by activation id.
pub(super) struct History<'a> {
    records: HashMap<&'a str, &'a Value>,
    letters: HashMap<&'a str, &'a Value>,
}

impl<'a> History<'a> {
    pub fn new(records: &'a [Value], letters: &'a [Value]) -> Self {
        let by_id = |all: &'a [Value]| all.iter().map(|entry| (id_of(entry), entry)).collect();
        Self { records: by_id(records), letters: by_id(letters) }
    }

    pub fn dead_letters(&self) -> usize {
        self.letters.len()
    }

    pub fn retried_after_loss(&self) -> usize {
        let is_lost = |record: &Value| record["response"]["status"] == "whisk internal error";
        self.records.values().filter(|record| is_lost(record) && link(record, "nextAttempt").is_some()).count()
    }

    /// The violations. `requests` are all that were sent to the namespace.
    pub fn check(&self, requests: &[Request]) -> Vec<String> {
        let (mut violations, mut explained) = (Vec::new(), HashSet::new());
        for request in requests {
            let mut own = Vec::new();
            if let Err(violation) = self.check_request(request, &mut own) {
                violations.push(format!("{}: {violation}", request.key));
            }
            explained.extend(own.into_iter().map(id_of));
        }
        // A request with a violation may leave some of its own records unexplained.
        if violations.is_empty() {
            for (kind, all) in [("record", &self.records), ("dead letter", &self.letters)] {
                let others = all.keys().filter(|id| !explained.contains(*id));
                violations.extend(others.map(|id| format!("the {kind} {id} belongs to no accepted request")));
            }
        }
        violations
    }

    /// Adds the records of `request` to `own`.
    fn check_request(&self, request: &Request, own: &mut Vec<&'a Value>) -> Result<(), String> {
        let id = request.answers.first().ok_or("it was never accepted")?;
        if let Some(other) = request.answers.iter().find(|other| *other != id) {
            return Err(format!("the key was answered with both {id} and {other}"));
        }
        let attempts = match request.kind {
            Kind::Invocation => self.attempts(id)?,
            Kind::Fire => {
                let fire = self.record(id)?;
                own.push(fire);
                self.attempts(rule_activations(fire).get(ACTION).ok_or("the fire activated no rule")?)?
            }
            Kind::Sequence => {
                let sequence = self.record(id)?;
                own.push(sequence);
                self.steps(sequence)?
            }
        };
        own.extend(&attempts);
        let mut started = HashSet::new();
        for start in &request.starts {
            if !attempts.iter().any(|attempt| id_of(attempt) == start) {
                return Err(format!("the key started a second activation, {start}"));
            }
            if !started.insert(start.as_str()) {
                return Err(format!("{start} started twice"));
            }
        }
        match attempts.iter().find(|attempt| is_success(attempt) && !started.contains(id_of(attempt))) {
            Some(attempt) => Err(format!("{} succeeded and never started", id_of(attempt))),
            None => Ok(()),
        }
    }

    /// The attempts of all steps of `sequence`, which succeeds with its second step or fails with a dead letter.
    fn steps(&self, sequence: &Value) -> Result<Vec<&'a Value>, String> {
        let (mut all, mut outcomes) = (Vec::new(), Vec::new());
        for step in logs(sequence) {
            let last = self.record(step)?;
            let attempts = self.attempts(link(last, "retryOf").unwrap_or(step))?;
            if attempts.last() != Some(&last) {
                return Err(format!("the sequence continued before the last attempt of {step}"));
            }
            outcomes.push(is_success(last));
            all.extend(attempts);
        }
        match (is_success(sequence), outcomes.as_slice()) {
            (true, [true, true]) | (false, [false] | [true, false]) => Ok(all),
            (success, _) => Err(format!("the sequence has success {success}, but its steps have {outcomes:?}")),
        }
    }

    /// The attempts that begin with `first`, which must end in either a success or a dead letter.
    fn attempts(&self, first: &str) -> Result<Vec<&'a Value>, String> {
        let (mut attempts, mut next) = (Vec::new(), Some(first));
        while let Some(id) = next {
            let (record, number) = (self.record(id)?, attempts.len() as u64 + 1);
            let is_linked = link(record, "retryOf") == (number > 1).then_some(first);
            if annotation(record, "attempt").and_then(Value::as_u64) != Some(number) || !is_linked {
                return Err(format!("{id} is not linked as attempt {number} of {first}"));
            }
            next = link(record, "nextAttempt");
            if next.is_some() && (is_success(record) || number > MAX_RETRIES) {
                return Err(format!("{id} was retried after a success or its last attempt"));
            }
            attempts.push(record);
        }
        let (last, count) = (attempts[attempts.len() - 1], attempts.len() as u64);
        match (is_success(last), self.letters.get(first)) {
            (true, None) => Ok(attempts),
            (false, Some(letter)) if count > MAX_RETRIES && letter["lastAttempt"] == id_of(last) => Ok(attempts),
            (true, Some(_)) => Err(format!("{first} is both a success and a dead letter")),
            (false, Some(_)) => Err(format!("{first} became a dead letter before its last attempt")),
            (false, None) => Err(format!("{first} ended in neither a success nor a dead letter")),
        }
    }

    fn record(&self, id: &str) -> Result<&'a Value, String> {
        self.records.get(id).copied().ok_or_else(|| format!("{id} was accepted and has no record"))
    }
}

fn id_of(entry: &Value) -> &str {
    entry["activationId"].as_str().unwrap_or_default()
}

fn link<'a>(record: &'a Value, key: &str) -> Option<&'a str> {
    annotation(record, key)?.as_str()
}

fn is_success(record: &Value) -> bool {
    record["response"]["success"] == true
}

//! Ordering keys with a rate, and debounced calls, in a namespace of their own.
//!
//! Each request is repeated with its idempotency key until it is accepted, so the client knows the order of acceptance.
//! The calls of a key must start in that order and keep to the rate. Of each debounced series, only the last call may run.

use std::{
    collections::HashMap,
    fs,
    path::PathBuf,
    sync::{Mutex, MutexGuard, PoisonError},
    thread::sleep,
    time::Duration,
};

use rand::{Rng, rngs::StdRng};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Clients, Findings};
use crate::{
    client::{ActionOptions, Api, annotation},
    node::TestNode,
    wait,
};

const ORDERED: &str = "sync";
const DEBOUNCED: &str = "index";
const KEYS: [&str; 2] = ["a", "b"];
const INTERVAL_MS: u64 = 200;
/// Records have whole milliseconds.
const ROUNDING_MS: u64 = 2;
/// Two calls in a row make the second wait for the rate, and the pause lets the key catch up.
const CALLS_IN_A_ROW: usize = 2;
const PAUSE: Duration = Duration::from_millis(500);
const SETTLED: Duration = Duration::from_secs(120);

pub(super) struct Keys {
    /// One client for each node.
    apis: Vec<Api>,
    /// A client without a short timeout, for when the cluster has recovered.
    reader: Api,
    /// Holds a log of starts for each key, and one for the debounced action.
    folder: TempDir,
    accepted: Mutex<Accepted>,
}

#[derive(Default)]
struct Accepted {
    /// The activation IDs of each key, in order.
    ordered: [Vec<String>; KEYS.len()],
    /// The ID of the last call of each series.
    debounced: Vec<String>,
}

/// An attempt whose code has started.
#[derive(Debug, Clone, Copy)]
struct Start {
    /// The position of its call among those of its key.
    call: usize,
    /// `None` if it was lost with its node, so that its record does not tell.
    time_ms: Option<u64>,
}

impl Keys {
    /// Requests during the faults end after `timeout`.
    pub fn create(nodes: &[TestNode], timeout: Duration) -> Self {
        let key = nodes[0].create_user("keyholder");
        let reader = Api::new(nodes[0].address(), &key);
        let retry = json!({ "key": "retry", "value": { "max": 10, "backoff": "10ms" } });
        let rate = json!({ "key": "key-rate", "value": format!("1/{INTERVAL_MS}ms") });
        for (name, annotations) in [(ORDERED, json!([retry, rate])), (DEBOUNCED, json!([retry]))] {
            let options = ActionOptions { annotations: Some(annotations), memory_mb: Some(128), ..Default::default() };
            reader.put_action(name, "nodejs:20", "x", options);
        }
        let apis = nodes.iter().map(|node| Api::with_timeout(node.address(), &key, timeout)).collect();
        Self { apis, reader, folder: tempfile::tempdir().expect("a temporary folder"), accepted: Mutex::default() }
    }

    fn accepted(&self) -> MutexGuard<'_, Accepted> {
        self.accepted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn start_log(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Sends requests until the run is over.
    pub fn send(&self, clients: &Clients, mut rng: StdRng) {
        for round in (0usize..).take_while(|_| clients.go_on()) {
            let key = round % KEYS.len();
            for _ in 0..CALLS_IN_A_ROW {
                let id = self.insist(&mut rng, &format!("/actions/{ORDERED}"), Some(KEYS[key]));
                self.accepted().ordered[key].push(id);
            }
            let series = format!("/delayed-calls/{DEBOUNCED}?key={round}");
            self.insist(&mut rng, &format!("{series}&delay=1d"), None);
            let id = self.insist(&mut rng, &format!("{series}&delay=1ms"), None);
            self.accepted().debounced.push(id);
            sleep(PAUSE.max(5 * clients.think_time));
        }
    }

    /// Repeats one request through random nodes until it is accepted, and returns its activation ID.
    fn insist(&self, rng: &mut StdRng, path: &str, ordering_key: Option<&str>) -> String {
        let request = format!("request-{}", rng.random::<u64>());
        let start_log = self.start_log(ordering_key.unwrap_or(DEBOUNCED));
        let payload = json!({ "simulate": { "after_ms": rng.random_range(0..INTERVAL_MS), "noted_in": start_log } });
        wait::eventually(SETTLED, "a call with a key to be accepted", || {
            let mut api = self.apis[rng.random_range(0..self.apis.len())].with_header("Idempotency-Key", &request);
            if let Some(key) = ordering_key {
                api = api.with_header(protocol::ordering::HEADER, key);
            }
            let reply = api.request("POST", path, Some(&payload)).map_err(|error| error.to_string())?;
            if reply.status == 202 { Ok(reply.activation_id()) } else { Err(reply.text) }
        })
    }

    pub fn lacking(&self) -> Option<String> {
        (self.accepted().debounced.len() < KEYS.len()).then(|| "too few calls with keys were accepted".to_owned())
    }

    /// Waits for the last attempts, and checks their starts.
    pub fn check(self) -> Findings {
        let Accepted { ordered, debounced } = std::mem::take(&mut *self.accepted());
        let mut findings = Findings::default();
        for (key, calls) in KEYS.into_iter().zip(&ordered) {
            let starts = self.starts(key, calls, &mut findings.violations);
            findings.extend(check_key(key, &starts));
        }
        self.starts(DEBOUNCED, &debounced, &mut findings.violations);
        let waiting = self.reader.get("/delayed-calls").expect(200);
        if waiting != json!([]) {
            findings.violations.push(format!("replaced calls still wait: {waiting}"));
        }
        println!("    keys: {} calls with a rate, {} debounced series", ordered.concat().len(), debounced.len());
        findings
    }

    /// The starts in the log `name`, each of which must be an attempt of one of `calls`. Every call must succeed.
    fn starts(&self, name: &str, calls: &[String], violations: &mut Vec<String>) -> Vec<Start> {
        let mut attempts: HashMap<String, Start> = HashMap::new();
        for (call, first) in calls.iter().enumerate() {
            let mut next = Some(first.clone());
            while let Some(id) = next {
                let record = self.reader.record(&id, SETTLED);
                let has_succeeded = record["response"]["success"] == true;
                next = annotation(&record, "nextAttempt").and_then(Value::as_str).map(str::to_owned);
                if !has_succeeded && next.is_none() {
                    violations.push(format!("{name}: {first} has failed: {}", record["response"]));
                }
                attempts.insert(id, Start { call, time_ms: record["start"].as_u64().filter(|_| has_succeeded) });
            }
        }
        let mut starts: Vec<Start> = Vec::new();
        for id in fs::read_to_string(self.start_log(name)).unwrap_or_default().lines() {
            match attempts.remove(id) {
                Some(start) => starts.push(start),
                None => violations.push(format!("{name}: {id} started twice, or was replaced or never accepted")),
            }
        }
        let unstarted = attempts.iter().filter(|(_, start)| start.time_ms.is_some());
        violations.extend(unstarted.map(|(id, _)| format!("{name}: {id} succeeded and never started")));
        starts
    }
}

/// Checks the `starts` of one key, which are in the order in which they happened.
fn check_key(key: &str, starts: &[Start]) -> Findings {
    let mut findings = Findings::default();
    let (mut latest_call, mut latest_ms): (usize, Option<u64>) = (0, None);
    for Start { call, time_ms } in starts.iter().copied() {
        if call < latest_call {
            // A node can be paused in the instant between its confirmation and the start, which no check can close.
            let list = if time_ms.is_some() { &mut findings.violations } else { &mut findings.timing };
            list.push(format!("key {key}: call {call} started after call {latest_call}"));
        }
        if let (Some(earlier_ms), Some(time_ms)) = (latest_ms, time_ms)
            && time_ms + ROUNDING_MS < earlier_ms + INTERVAL_MS
        {
            findings.violations.push(format!("key {key}: call {call} started at {time_ms}, and one at {earlier_ms}"));
        }
        (latest_call, latest_ms) = (latest_call.max(call), time_ms.or(latest_ms));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_early_or_overtaken_start_is_found() {
        let counts = |starts: &[(usize, Option<u64>)]| {
            let starts: Vec<Start> = starts.iter().map(|&(call, time_ms)| Start { call, time_ms }).collect();
            let findings = check_key("a", &starts);
            (findings.violations.len(), findings.timing.len())
        };
        assert_eq!(counts(&[(0, None), (0, Some(0)), (1, Some(200))]), (0, 0));
        assert_eq!(counts(&[(0, Some(0)), (1, None), (1, Some(150))]), (1, 0));
        assert_eq!(counts(&[(1, Some(0)), (0, Some(200))]), (1, 0));
        assert_eq!(counts(&[(0, Some(0)), (1, Some(200)), (0, None)]), (0, 1));
    }
}

//! Retryable work under load, in a namespace of its own. Every request has an idempotency key and is repeated through
//! other nodes, during the faults and once more after them.
//!
//! Each request has a file outside the cluster to which its actions append their activation id when they start. [`check`]
//! compares the answers, those files, the records and the dead letters.

mod check;
#[cfg(test)]
mod tests;

use std::{
    fs,
    path::PathBuf,
    sync::{Mutex, MutexGuard, PoisonError},
    thread::sleep,
    time::{Duration, Instant},
};

use rand::{Rng, rngs::StdRng};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Clients, Findings};
use crate::{
    client::{ActionOptions, Api},
    node::TestNode,
    wait,
};
use check::{History, Request};

const MAX_RETRIES: u64 = 2;
const TRIGGER: &str = "event";
const ACTION: &str = "work";
const SEQUENCE: &str = "twice";

/// How often a request is sent during the faults.
const SENDS: usize = 2;
const PAUSE: Duration = Duration::from_millis(100);
/// The longest run of an action. Runs overlap, so that faults interrupt some.
const MAX_RUN_MS: u64 = 600;
/// Keeps the dead letters of a long run below their default limit.
const MAX_FAILING: usize = 600;
/// A run must have this many requests of each kind accepted during the faults.
const MIN_ACCEPTED: usize = 2;
/// A run of at least this duration must retry work that was lost with its node.
const LOSES_WORK_WITHIN: Duration = Duration::from_secs(110);
/// Timeout for the last attempts, after the load has ended.
const SETTLED: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Invocation,
    Fire,
    Sequence,
}

impl Kind {
    const ALL: [Self; 3] = [Self::Invocation, Self::Fire, Self::Sequence];

    fn path(self) -> String {
        match self {
            Self::Invocation => format!("/actions/{ACTION}"),
            Self::Fire => format!("/triggers/{TRIGGER}"),
            Self::Sequence => format!("/actions/{SEQUENCE}"),
        }
    }
}

pub(super) struct Retries {
    /// One client for each node.
    apis: Vec<Api>,
    /// A client without a short timeout, for when the cluster has recovered.
    reader: Api,
    /// Holds the start log of each request.
    folder: TempDir,
    sent: Mutex<Vec<Sent>>,
}

struct Sent {
    kind: Kind,
    key: String,
    payload: Value,
    start_log: PathBuf,
    /// The activation id of each 202.
    answers: Vec<String>,
}

impl Retries {
    /// Creates the namespace and its entities. Requests during the faults end after `timeout`.
    pub fn create(nodes: &[TestNode], timeout: Duration) -> Self {
        let key = nodes[0].create_user("retrier");
        let reader = Api::new(nodes[0].address(), &key);
        let annotations = json!([{ "key": "retry", "value": { "max": MAX_RETRIES, "backoff": "100ms" } }]);
        let options = ActionOptions { annotations: Some(annotations), memory_mb: Some(128), ..Default::default() };
        reader.put_action(ACTION, "nodejs:20", "x", options);
        reader.put_sequence(SEQUENCE, &[ACTION, ACTION]);
        reader.put(&format!("/triggers/{TRIGGER}"), &json!({})).expect(200);
        reader.put_rule("on-event", TRIGGER, ACTION);
        let apis = nodes.iter().map(|node| Api::with_timeout(node.address(), &key, timeout)).collect();
        Self { apis, reader, folder: tempfile::tempdir().expect("a temporary folder"), sent: Mutex::default() }
    }

    fn sent(&self) -> MutexGuard<'_, Vec<Sent>> {
        self.sent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends requests until the run is over. Every fourth fails in all its attempts.
    pub fn send(&self, clients: &Clients, mut rng: StdRng) {
        for number in (0usize..).take_while(|_| clients.go_on()) {
            let start_log = self.folder.path().join(number.to_string());
            let run_ms = rng.random_range(0..MAX_RUN_MS);
            let mut payload = json!({ "simulate": { "after_ms": run_ms, "noted_in": start_log } });
            if number.is_multiple_of(4) && number / 4 < MAX_FAILING {
                payload["error"] = json!("planned");
            }
            let (kind, key) = (Kind::ALL[number % Kind::ALL.len()], format!("request-{number}"));
            let mut sent = Sent { kind, key, payload, start_log, answers: Vec::new() };
            let first = rng.random_range(0..self.apis.len());
            for node in first..first + SENDS {
                // Faults cause errors. `check` repeats every request until it is accepted.
                let _ = sent.post(&self.apis[node % self.apis.len()]);
            }
            self.sent().push(sent);
            sleep(PAUSE.max(2 * clients.think_time));
        }
    }

    /// The kinds of request that were accepted too rarely for the run to say anything about them.
    pub fn lacking(&self) -> Vec<String> {
        let lacking = |kind: Kind| {
            let count = self.sent().iter().filter(|sent| sent.kind == kind && !sent.answers.is_empty()).count();
            (count < MIN_ACCEPTED).then(|| format!("only {count} retryable {kind:?} requests were accepted"))
        };
        Kind::ALL.into_iter().filter_map(lacking).collect()
    }

    /// Repeats each request on the recovered cluster, waits for the last attempts and checks them. `time` is the
    /// planned duration of the run.
    pub fn check(self, time: Duration) -> Findings {
        let mut all = std::mem::take(&mut *self.sent());
        for sent in &mut all {
            wait::eventually(SETTLED, "a repeated request to be accepted", || sent.post(&self.reader));
        }
        let deadline = Instant::now() + SETTLED;
        loop {
            // Records first: an action is in its start log before it has a record.
            let records = self.reader.all_records();
            let letters = self.reader.get("/dead-letters").expect(200);
            let history = History::new(&records, letters.as_array().expect("a list"));
            let violations = history.check(&all.iter().map(Sent::observe).collect::<Vec<_>>());
            if violations.is_empty() || Instant::now() > deadline {
                let (requests, letters, lost) = (all.len(), history.dead_letters(), history.retried_after_loss());
                println!(
                    "    retryable requests: {requests}; {letters} dead letters; {lost} lost attempts were retried"
                );
                let lacks_losses = lost == 0 && time >= LOSES_WORK_WITHIN;
                let timing = lacks_losses.then(|| "no fault interrupted retryable work".to_owned());
                return Findings { violations, timing: timing.into_iter().collect(), ..Findings::default() };
            }
            sleep(POLL_INTERVAL);
        }
    }
}

impl Sent {
    fn post(&mut self, api: &Api) -> Result<(), String> {
        match api.with_header("Idempotency-Key", &self.key).request("POST", &self.kind.path(), Some(&self.payload)) {
            Ok(reply) if reply.status == 202 => {
                self.answers.push(reply.activation_id());
                Ok(())
            }
            Ok(reply) => Err(format!("{}: {}", reply.status, reply.text)),
            Err(error) => Err(error.to_string()),
        }
    }

    fn observe(&self) -> Request {
        // The file is created by the first start.
        let starts = fs::read_to_string(&self.start_log).unwrap_or_default();
        Request {
            kind: self.kind,
            key: self.key.clone(),
            answers: self.answers.clone(),
            starts: starts.lines().map(str::to_owned).collect(),
        }
    }
}

//! Trigger fires and sequences under load.
//!
//! Every action echoes its arguments, which include one parameter named after the action. A result therefore shows which steps
//! it passed through. Each request has its own file, outside the cluster, to which its actions append their activation id when
//! they start. [`check`] compares the records with both.

mod check;
#[cfg(test)]
mod tests;

use std::{
    fs,
    ops::Range,
    path::PathBuf,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    thread::sleep,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{
    Findings,
    faults::{Fault, Hit},
    invocations::UNSAVED,
    lost_with,
};
use crate::client::{ActionOptions, Api, Reply};
use check::{Disturbance, History, Request};

pub(super) const TRIGGER: &str = "event";
/// The actions of the trigger's rules.
const RULES: [&str; 2] = ["listener", "outer"];
const ACTIONS: [&str; 5] = ["listener", "first", "second", "third", FAILS];
/// The action that always returns an application error.
const FAILS: &str = "fails";
/// Sequences with their components, each after those that it contains.
const SEQUENCES: [(&str, &[&str]); 3] =
    [("inner", &["second", "third"]), ("outer", &["first", "inner"]), ("failing", &["first", FAILS, "third"])];

/// A run must have this many answers of each kind.
const MIN_ANSWERS: usize = 2;
/// Timeout for the last records, after the load has ended.
const RECORDED: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A fault may still break connections for this long after it has healed.
const AFTERMATH: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A fire with one rule for a plain action and one for a sequence.
    Fire,
    /// A non-blocking sequence.
    Accepted,
    /// A non-blocking sequence whose second step fails.
    Failing,
    Blocking,
    /// A blocking sequence whose caller waits for about half of it, so that it usually turns into a 202.
    TimesOut,
}

impl Kind {
    pub const ALL: [Self; 5] = [Self::Fire, Self::Accepted, Self::Failing, Self::Blocking, Self::TimesOut];

    /// Whether a healthy cluster answers with `status`.
    pub fn expects(self, status: u16) -> bool {
        match self {
            Self::Fire | Self::Accepted | Self::Failing => status == 202,
            Self::Blocking => status == 200,
            Self::TimesOut => matches!(status, 200 | 202),
        }
    }

    fn is_blocking(self) -> bool {
        matches!(self, Self::Blocking | Self::TimesOut)
    }

    /// The name of the trigger or sequence.
    fn target(self) -> &'static str {
        match self {
            Self::Fire => TRIGGER,
            Self::Failing => "failing",
            Self::Accepted | Self::Blocking | Self::TimesOut => "outer",
        }
    }
}

/// The default parameters of `action`, which it adds to its input.
fn parameters(action: &str) -> Vec<(&str, Value)> {
    let error = (action == FAILS).then(|| ("error", json!("planned")));
    [(action, json!(true))].into_iter().chain(error).collect()
}

/// Sends fires and sequences, and remembers them for [`Flows::check`].
pub(super) struct Flows {
    /// Holds the start log of each request.
    folder: TempDir,
    next: AtomicUsize,
    sent: Mutex<Vec<Sent>>,
}

struct Sent {
    kind: Kind,
    payload: Value,
    start_log: PathBuf,
    /// From the request to its answer.
    call: Range<Instant>,
    /// The status and the activation id, if the answer had one.
    answer: Option<(u16, String)>,
}

impl Flows {
    /// Stores the actions, the sequences, the trigger and its rules.
    pub fn create(api: &Api) -> Self {
        for action in ACTIONS {
            let parameters = parameters(action).into_iter().map(|(key, value)| json!({ "key": key, "value": value }));
            let options =
                ActionOptions { parameters: Some(parameters.collect()), memory_mb: Some(128), ..Default::default() };
            api.put_action(action, "nodejs:20", "x", options);
        }
        for (name, components) in SEQUENCES {
            api.put_sequence(name, components);
        }
        api.put(&format!("/triggers/{TRIGGER}?overwrite=true"), &json!({})).expect(200);
        for action in RULES {
            api.put_rule(&format!("to-{action}"), TRIGGER, action);
        }
        let folder = tempfile::tempdir().expect("a temporary folder");
        Self { folder, next: AtomicUsize::new(0), sent: Mutex::default() }
    }

    fn sent(&self) -> MutexGuard<'_, Vec<Sent>> {
        self.sent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends one request, each of whose actions runs for `step`.
    pub fn send(&self, api: &Api, kind: Kind, step: Duration) -> Result<Reply, ureq::Error> {
        let start_log = self.folder.path().join(self.next.fetch_add(1, Ordering::SeqCst).to_string());
        let (target, step_ms) = (kind.target(), step.as_millis());
        let payload = json!({ "simulate": { "after_ms": step_ms, "noted_in": start_log } });
        let path = match kind {
            Kind::Fire => format!("/triggers/{target}"),
            Kind::Accepted | Kind::Failing => format!("/actions/{target}"),
            Kind::Blocking => format!("/actions/{target}?blocking=true"),
            Kind::TimesOut => format!("/actions/{target}?blocking=true&timeout={}", 1 + step_ms * 3 / 2),
        };
        let began = Instant::now();
        let outcome = api.request("POST", &path, Some(&payload));
        let answer = outcome.as_ref().ok().and_then(|reply| {
            let body = reply.json();
            // A 503 may name an activation that is still running, but promises no record.
            body["activationId"].as_str().filter(|_| reply.status != 503).map(|id| (reply.status, id.to_owned()))
        });
        self.sent().push(Sent { kind, payload, start_log, call: began..Instant::now(), answer });
        outcome
    }

    fn answered(&self, kind: Kind, status: impl Fn(u16) -> bool) -> usize {
        let is_counted = |sent: &&Sent| sent.kind == kind && sent.answer.as_ref().is_some_and(|(got, _)| status(*got));
        self.sent().iter().filter(is_counted).count()
    }

    /// The `kinds` that were answered too rarely for the run to say anything about them.
    pub fn lacking(&self, kinds: &[Kind]) -> Vec<String> {
        let lacking = |kind: &Kind| {
            let status = if *kind == Kind::Blocking { 200 } else { 202 };
            let count = self.answered(*kind, |got| got == status);
            (count < MIN_ANSWERS).then(|| format!("only {count} {kind:?} flows were answered with {status}"))
        };
        kinds.iter().filter_map(lacking).collect()
    }

    /// Waits for the records, through `api` of a cluster that has recovered from `hits`, and checks them.
    pub fn check(&self, api: &Api, hits: &[Hit]) -> Findings {
        let losses = hits.iter().filter(|hit| hit.fault != Fault::Stop);
        let lost_nodes: Vec<String> = losses.map(|hit| lost_with(hit.victim)).collect();
        let deadline = Instant::now() + RECORDED;
        loop {
            // Records first: an action is in its start log before it has a record.
            let records = api.all_records();
            let history = History::new(&records, &lost_nodes);
            let mut findings = Findings::default();
            for sent in self.sent().iter() {
                findings.extend(history.check(&sent.observe(hits)));
            }
            if findings.is_empty() || Instant::now() > deadline {
                let answered = Kind::ALL.map(|kind| format!("{kind:?} {}", self.answered(kind, |_| true)));
                let is_lost = |record: &&Value| record["name"] == "outer" && record["response"]["success"] != true;
                let lost = records.iter().filter(is_lost).count();
                println!("    flows answered: {}; {lost} sequences lost a step", answered.join(", "));
                return findings;
            }
            sleep(POLL_INTERVAL);
        }
    }
}

impl Sent {
    fn observe(&self, hits: &[Hit]) -> Request {
        // The file is created by the first start.
        let starts = fs::read_to_string(&self.start_log).unwrap_or_default();
        let Range { start, end } = self.call;
        let is_kill = |hit: &Hit| hit.fault == Fault::Kill && (start..end + UNSAVED).contains(&hit.time.start);
        let overlaps = |hit: &Hit| hit.fault != Fault::Stop && hit.time.start < end && start < hit.time.end + AFTERMATH;
        let disturbance = if hits.iter().any(is_kill) {
            Disturbance::Kill
        } else if hits.iter().any(overlaps) {
            Disturbance::Fault
        } else {
            Disturbance::None
        };
        Request {
            kind: self.kind,
            payload: self.payload.clone(),
            answer: self.answer.clone(),
            starts: starts.lines().map(str::to_owned).collect(),
            disturbance,
        }
    }
}

//! A client that runs one short job after another. A job is never given up, so its duration measures a stall.

use std::{
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use serde_json::Value;

use super::testbed::name;
use crate::{chaos::Findings, client::Api};

const POLL_INTERVAL: Duration = Duration::from_millis(800);
const WAKE_INTERVAL: Duration = Duration::from_millis(100);

/// The time between two jobs.
pub(super) enum Pause {
    Exactly(Duration),
    AtMost(Duration),
}

/// The clients of one node.
pub(super) struct Entry {
    pub hurried: Api,
    /// It waits for requests that take several slow fsyncs.
    pub patient: Api,
}

/// What a round shares with all probes.
#[derive(Default)]
pub(super) struct Control {
    pub is_over: AtomicBool,
    /// An increment ends every [`Pause::AtMost`].
    pub wakeups: AtomicUsize,
    /// The nodes that get the probes' requests.
    pub entries: Mutex<Vec<usize>>,
    /// The nodes that may lose the work that they run.
    pub touched: Mutex<Vec<usize>>,
    /// The nodes that need not serve their clients, even if they are ready.
    pub excused: Mutex<Vec<usize>>,
    /// Whether the probes use their clients with the long timeout.
    pub is_patient: AtomicBool,
    pub wrong: Mutex<Findings>,
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Control {
    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::SeqCst)
    }

    fn pause(&self, pause: Pause, wakeups_seen: usize) {
        let end = match pause {
            Pause::Exactly(time) => return sleep(time),
            Pause::AtMost(time) => Instant::now() + time,
        };
        while Instant::now() < end && !self.is_over() && self.wakeups.load(Ordering::SeqCst) == wakeups_seen {
            sleep(WAKE_INTERVAL);
        }
    }
}

/// The duration of a job, and what it last waited for.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stall {
    pub time: Duration,
    pub cause: String,
}

#[derive(Default)]
pub(super) struct Probe(Mutex<Progress>);

#[derive(Default)]
struct Progress {
    /// The start of the job that is running.
    running: Option<Instant>,
    cause: String,
    /// The start of the last job that has ended.
    ended: Option<Instant>,
    longest: Stall,
}

impl Progress {
    fn update_longest(&mut self) {
        if let Some(time) = self.running.map(|start| start.elapsed()).filter(|time| *time > self.longest.time) {
            self.longest = Stall { time, cause: self.cause.clone() };
        }
    }
}

impl Probe {
    /// Runs jobs, numbered from `first`, until the run is over. An error of `work` is a safety violation.
    pub fn run(
        &self,
        control: &Control,
        entries: &[Entry],
        first: usize,
        pause: impl Fn() -> Pause,
        work: impl Fn(&Job<'_>) -> Result<()>,
    ) {
        for number in first.. {
            let wakeups = control.wakeups.load(Ordering::SeqCst);
            self.begin_job();
            let outcome = work(&Job { number, control, entries, probe: self });
            if control.is_over() {
                return;
            }
            lock(&control.wrong).violations.extend(outcome.err().map(|error| format!("{error:#}")));
            self.end_job();
            control.pause(pause(), wakeups);
        }
    }

    fn begin_job(&self) {
        let mut progress = lock(&self.0);
        progress.running = Some(Instant::now());
        progress.cause = "slow responses".to_owned();
    }

    fn end_job(&self) {
        let mut progress = lock(&self.0);
        progress.update_longest();
        progress.ended = progress.running.take();
    }

    /// What the probe waits for, unless it has both begun and ended a job `since` then.
    pub fn blocker(&self, since: Instant) -> Option<String> {
        let progress = lock(&self.0);
        (progress.ended < Some(since)).then(|| progress.cause.clone())
    }

    /// The longest job since the last call, which may be the one that is running.
    pub fn take_longest(&self) -> Stall {
        let mut progress = lock(&self.0);
        progress.update_longest();
        std::mem::take(&mut progress.longest)
    }
}

pub(super) struct Job<'j> {
    pub number: usize,
    pub control: &'j Control,
    /// By node.
    entries: &'j [Entry],
    probe: &'j Probe,
}

impl Job<'_> {
    /// Repeats `attempt` until it succeeds, and fails only when the run is over. It does not fail over to another
    /// entry node, because each of them must serve.
    pub fn until<T>(&self, attempt: impl Fn(&Api) -> Result<T>) -> Result<T> {
        let entry = || {
            let entries = lock(&self.control.entries);
            entries[self.number % entries.len()]
        };
        self.repeat(entry, attempt)
    }

    /// Repeats `attempt` through `node`, as a load balancer would. Returns `None` once the node is not ready or is excused.
    pub fn while_ready<T>(&self, node: usize, attempt: impl Fn(&Api) -> Result<T>) -> Result<Option<T>> {
        let must_serve = |api: &Api| {
            let is_excused = lock(&self.control.excused).contains(&node);
            !is_excused && send(api, "GET", "//ready", None, 200).is_ok()
        };
        self.repeat(|| node, |api| must_serve(api).then(|| attempt(api)).transpose())
    }

    fn repeat<T>(&self, entry: impl Fn() -> usize, attempt: impl Fn(&Api) -> Result<T>) -> Result<T> {
        while !self.control.is_over() {
            let node = entry();
            let Entry { hurried, patient } = &self.entries[node];
            match attempt(if self.control.is_patient.load(Ordering::SeqCst) { patient } else { hurried }) {
                Ok(value) => return Ok(value),
                Err(error) => lock(&self.probe.0).cause = format!("through {}: {error:#}", name(node)),
            }
            sleep(POLL_INTERVAL);
        }
        bail!("the run is over")
    }

    /// Repeats a request under one idempotency key. `label` distinguishes the requests of jobs with the same number.
    pub fn submit(&self, label: &str, request: impl Fn(&Api) -> Result<Value>) -> Result<Value> {
        let key = format!("{label}-{}", self.number);
        self.until(|api| request(&api.with_header("Idempotency-Key", &key)))
    }
}

/// The body of the response, which must have `status`.
pub(super) fn send(api: &Api, method: &str, path: &str, body: Option<&Value>, status: u16) -> Result<Value> {
    match api.request(method, path, body) {
        Ok(reply) => {
            ensure!(reply.status == status, "{method} {path}: {} {:.300}", reply.status, reply.text);
            Ok(reply.json())
        }
        Err(error) => bail!("{method} {path}: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unfinished_job_is_a_stall_and_an_earlier_one_is_no_progress() {
        let (probe, now, age) = (Probe::default(), Instant::now(), Duration::from_secs(20));
        lock(&probe.0).running = Some(now - age);
        assert!(probe.take_longest().time >= age);
        probe.end_job();
        assert!(probe.blocker(now).is_some());
        probe.begin_job();
        probe.end_job();
        assert_eq!(probe.blocker(now), None);
        assert!(probe.take_longest().time >= age);
        assert_eq!(probe.take_longest(), Stall::default());
    }
}

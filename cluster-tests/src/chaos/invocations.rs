//! Invocations through all nodes while everything fails, blocking ones and accepted ones. Their containers note what has
//! started in a file outside the cluster.

use std::{
    collections::HashMap,
    fmt,
    ops::Range,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    thread::sleep,
    time::{Duration, Instant},
};

use rand::{Rng, rngs::StdRng};
use serde_json::{Value, json};
use whisp_base::clock;

use super::{
    Clients, During, Starts,
    accepted::{Accepted, Work},
    faults::{Fault, Hit},
    flows::{self, Flows},
    lost_with, records, was_never_sent,
};
use crate::client::{Api, Reply, rule_activations};

const ACTION: &str = "work";
/// One in this many non-blocking requests starts a burst, so that work is often queued when a node is lost.
const BURST_ODDS: u32 = 20;
/// One in so many single calls is delayed, by so long.
const DELAY_ODDS: u32 = 4;
const DELAY_MS: std::ops::Range<u64> = 0..3000;
const BURST_SIZE: usize = 40;
/// Time from one burst to the next, for all clients together. Two nodes need half of it to run a burst. Overlapping
/// bursts would exceed their capacity, and the run would measure queueing instead of recovery.
const BURST_INTERVAL: Duration = Duration::from_millis(2500);
/// Between two calls of a client.
const PAUSE: Duration = Duration::from_millis(10);
/// Between two fires or sequences. Each runs several actions, so their client causes as much load as any other.
const FLOW_PAUSE: Duration = Duration::from_millis(150);
/// The run time of each of their steps, in milliseconds: long enough that some are always in flight when a fault begins.
const STEP_MS: Range<u64> = 0..150;
/// Only the loss of a node so soon after its answer may take the record of a blocking call along.
pub(super) const UNSAVED: Duration = Duration::from_secs(1);
/// Timeout for records of answered calls.
const RECORDED: Duration = Duration::from_secs(60);

/// All that was seen.
pub(super) struct Invocations {
    starts: Starts,
    /// The newest version of the action whose write was answered.
    acknowledged: AtomicU64,
    pub accepted: Accepted,
    /// The earliest start of the next burst.
    next_burst: Mutex<Instant>,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    /// Blocking calls whose answer was the end of an activation, of whatever kind.
    ended: HashMap<String, Ended>,
    counts: Counts,
    wrong: Vec<String>,
}

/// An activation that a caller saw end, so that it has a record.
struct Ended {
    /// From the request to the answer.
    call: Range<Instant>,
    /// The place of the node that was asked, if it lost the one that ran it: then it writes the record itself.
    recorded_by: Option<usize>,
}

impl Ended {
    /// May `kill` have taken the record along?
    fn is_excused_by(&self, kill: &Hit) -> bool {
        let (start, end) = (self.call.start, self.call.end + UNSAVED);
        self.recorded_by.is_none_or(|node| node == kill.victim) && (start..end).contains(&kill.time.start)
    }
}

/// What became of calls.
#[derive(Debug, Clone, Default)]
pub struct Counts {
    pub answered: usize,
    pub accepted: usize,
    /// Of both: from a node that knew that it might be out of date.
    pub stale: usize,
    /// Outside partitions: these, and all of both.
    pub stale_connected: usize,
    pub answered_connected: usize,
    /// Of both: while nothing was the matter with any node.
    pub answered_in_peace: usize,
    /// Neither answered nor accepted: by status; 0: no answer came.
    pub failed: HashMap<u16, usize>,
    /// The same while nothing was the matter with any node.
    pub failed_in_peace: usize,
    pub updates: usize,
}

impl fmt::Display for Counts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut failed: Vec<_> = self.failed.iter().collect();
        failed.sort();
        let failed: Vec<String> = failed.iter().map(|(status, count)| format!("{count} with {status}")).collect();
        write!(
            formatter,
            "{} calls answered, {} accepted, {} of both marked stale ({} of {} outside partitions), failed: {}; {} updates of the action",
            self.answered,
            self.accepted,
            self.stale,
            self.stale_connected,
            self.answered_connected,
            if failed.is_empty() { "none".to_owned() } else { failed.join(", ") },
            self.updates
        )
    }
}

impl Counts {
    fn heard(&mut self, reply: &Reply, During { peace, connected }: During) {
        let is_stale = reply.headers.contains_key("x-whisp-stale");
        self.stale += usize::from(is_stale);
        self.answered_in_peace += usize::from(peace);
        self.answered_connected += usize::from(connected);
        self.stale_connected += usize::from(connected && is_stale);
    }
}

impl Invocations {
    pub fn new(api: &Api) -> Self {
        let invocations = Self {
            starts: Starts::default(),
            acknowledged: AtomicU64::new(0),
            accepted: Accepted::default(),
            next_burst: Mutex::new(Instant::now()),
            seen: Mutex::default(),
        };
        assert!(invocations.put(api), "the action can be stored before anything fails");
        invocations
    }

    fn seen(&self) -> std::sync::MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn counts(&self) -> Counts {
        self.seen().counts.clone()
    }

    fn put(&self, api: &Api) -> bool {
        let body = json!({ "exec": { "kind": "nodejs:20", "code": "x" } });
        match api.request("PUT", &format!("/actions/{ACTION}?overwrite=true"), Some(&body)) {
            Ok(reply) if reply.status == 200 => {
                let version = super::version(&reply.json()).expect("an action has a version");
                self.acknowledged.fetch_max(version, Ordering::SeqCst);
                true
            }
            _ => false,
        }
    }

    /// Changes the action again and again.
    pub fn update(&self, clients: &Clients, mut rng: StdRng) {
        while clients.go_on() {
            if self.put(clients.any(&mut rng)) {
                self.seen().counts.updates += 1;
            }
            sleep(10 * PAUSE);
        }
    }

    fn arguments(&self, rng: &mut impl Rng) -> Value {
        json!({ "simulate": { "after_ms": rng.random_range(0..40), "noted_in": self.starts.path() } })
    }

    /// One client that waits for results.
    pub fn call(&self, clients: &Clients, mut rng: StdRng) {
        while clients.go_on() {
            let acknowledged = self.acknowledged.load(Ordering::SeqCst);
            let path = format!("/actions/{ACTION}?blocking=true");
            let (called, asked_ms, by) = (Instant::now(), clock::unix_ms(), clients.any_place(&mut rng));
            let (outcome, during) =
                clients.during(|| clients.apis[by].request("POST", &path, Some(&self.arguments(&mut rng))));
            let mut seen = self.seen();
            if let Ok(reply) = &outcome {
                seen.note_end(clients, reply, called, by);
            }
            match outcome {
                Ok(reply) if reply.status == 200 => {
                    seen.counts.heard(&reply, during);
                    let is_stale = reply.headers.contains_key("x-whisp-stale");
                    let id = reply.activation_id();
                    let used = super::version(&reply.json()).expect("a record has a version");
                    if used < acknowledged && !is_stale {
                        seen.wrong.push(format!("{id} ran version {used} after {acknowledged} was acknowledged"));
                    }
                    seen.counts.answered += 1;
                }
                // It took longer than a caller waits: it goes on as accepted work.
                Ok(reply) if reply.status == 202 => {
                    seen.counts.heard(&reply, during);
                    seen.counts.accepted += 1;
                    self.accept(&reply, by, asked_ms, acknowledged, None);
                }
                other => seen.failed(clients, other, during.peace),
            }
            drop(seen);
            sleep(PAUSE);
        }
    }

    fn accept(&self, reply: &Reply, by: usize, asked_ms: u64, acknowledged: u64, delay: Option<Duration>) {
        let is_stale = reply.headers.contains_key("x-whisp-stale");
        let acknowledged = (!is_stale).then_some(acknowledged);
        let accepted = Instant::now() + delay.unwrap_or_default();
        let due_ms = delay.map(|delay| asked_ms + delay.as_millis() as u64);
        let work = Work { by, asked_ms, due_ms, accepted, acknowledged, status: 0, record: None };
        self.accepted.add(reply.activation_id(), work);
    }

    /// One client that does not wait.
    pub fn fire(&self, clients: &Clients, mut rng: StdRng) {
        while clients.go_on() {
            let by = clients.any_place(&mut rng);
            if rng.random_ratio(1, BURST_ODDS) {
                if !self.await_burst(clients) {
                    return;
                }
                let slow = json!({ "simulate": { "after_ms": 500, "noted_in": self.starts.path() } });
                // A fault can stall the client. The rest of its burst would then overlap with later ones.
                let deadline = Instant::now() + BURST_INTERVAL / 2;
                let burst = (0..BURST_SIZE).take_while(|_| clients.go_on() && Instant::now() < deadline);
                burst.for_each(|_| self.fire_one(clients, by, &slow, None));
            } else {
                let delay = rng.random_ratio(1, DELAY_ODDS).then(|| Duration::from_millis(rng.random_range(DELAY_MS)));
                self.fire_one(clients, by, &self.arguments(&mut rng), delay);
            }
            sleep(PAUSE);
        }
    }

    /// Reserves the next free time for a burst and waits for it. False if the run ends first.
    fn await_burst(&self, clients: &Clients) -> bool {
        let start = {
            let mut next = self.next_burst.lock().unwrap_or_else(PoisonError::into_inner);
            let start = Instant::now().max(*next);
            *next = start + BURST_INTERVAL;
            start
        };
        while clients.go_on() && Instant::now() < start {
            sleep(PAUSE);
        }
        clients.go_on()
    }

    fn fire_one(&self, clients: &Clients, by: usize, arguments: &Value, delay: Option<Duration>) {
        let path = match delay {
            Some(delay) => format!("/delayed-calls/{ACTION}?delay={}ms", delay.as_millis()),
            None => format!("/actions/{ACTION}"),
        };
        let acknowledged = self.acknowledged.load(Ordering::SeqCst);
        let asked_ms = clock::unix_ms();
        let (outcome, during) = clients.during(|| clients.apis[by].request("POST", &path, Some(arguments)));
        let mut seen = self.seen();
        match outcome {
            Ok(reply) if reply.status == 202 => {
                seen.counts.heard(&reply, during);
                seen.counts.accepted += 1;
                self.accept(&reply, by, asked_ms, acknowledged, delay);
            }
            // A cluster that is being upgraded has no delayed calls.
            Ok(reply) if delay.is_some() && lacks_delayed_calls(&reply) => {}
            other => seen.failed(clients, other, during.peace),
        }
    }

    /// One client that fires a trigger and invokes sequences.
    pub fn run_flows(&self, flows: &Flows, clients: &Clients, mut rng: StdRng) {
        for kind in flows::Kind::ALL.into_iter().cycle().take_while(|_| clients.go_on()) {
            let (by, asked_ms) = (clients.any_place(&mut rng), clock::unix_ms());
            let step = Duration::from_millis(rng.random_range(STEP_MS));
            match clients.during(|| flows.send(&clients.apis[by], kind, step)) {
                (Ok(reply), during) if kind.expects(reply.status) => {
                    let accepted = Instant::now();
                    for id in accepted_by(&reply, kind, &clients.hurried[by]) {
                        let status = u64::from(kind == flows::Kind::Failing);
                        self.accepted.add(
                            id,
                            Work { by, asked_ms, due_ms: None, accepted, acknowledged: None, status, record: None },
                        );
                    }
                    let counts = &mut self.seen().counts;
                    counts.heard(&reply, during);
                    *if reply.status == 202 { &mut counts.accepted } else { &mut counts.answered } += 1;
                }
                (other, during) => self.seen().failed(clients, other, during.peace),
            }
            sleep(FLOW_PAUSE);
        }
    }

    /// Waits for the records of calls that ended, through `api` of a cluster that is whole again, and compares all with what was
    /// seen. `hits`: what nodes were lost with, and all they had not written.
    pub fn check(&mut self, api: &Api, began: Instant, hits: &[Hit]) -> (Counts, Vec<String>) {
        let seen = std::mem::take(self.seen.get_mut().unwrap_or_else(PoisonError::into_inner));
        let Seen { ended, counts, mut wrong } = seen;
        let kills: Vec<&Hit> = hits.iter().filter(|hit| hit.fault == Fault::Kill).collect();
        let safe = ended.into_iter().filter(|(_, ended)| !kills.iter().any(|kill| ended.is_excused_by(kill)));
        let told = |ended: Ended| format!("was answered at {:.3}", (ended.call.end - began).as_secs_f64());
        let expected: HashMap<_, _> = safe.map(|(id, ended)| (id, told(ended))).collect();
        let (mut records, found) = records::check(api, &expected, RECORDED);
        wrong.extend(found);
        wrong.extend(super::usage::check(api, RECORDED));
        // Fires and sequences have their own log of starts.
        records.retain(|record| record["name"] == ACTION);
        let lost = records.iter().filter(|record| record["statusCode"] == 3).count();

        wrong.extend(self.starts.violations(&records));
        let (records, starts) = (records.len(), self.starts.times().len());
        println!("    {records} records, {lost} of them for work that was lost with its node; {starts} starts");
        (counts, wrong)
    }
}

/// The accepted work behind `reply`, whose time to its record is measured. The rules of a fire whose record cannot be read right
/// now are not timed; [`Flows::check`] still requires their records.
fn accepted_by(reply: &Reply, kind: flows::Kind, api: &Api) -> Vec<String> {
    match (reply.status, kind) {
        (202, flows::Kind::Fire) => api
            .request("GET", &format!("/activations/{}", reply.activation_id()), None)
            .map(|record| rule_activations(&record.json()).into_values().collect())
            .unwrap_or_default(),
        (202, _) => vec![reply.activation_id()],
        _ => Vec::new(),
    }
}

impl Seen {
    /// 200, 500 and 502 hold the record of an activation, if there is one. 202 names one that goes on.
    fn note_end(&mut self, clients: &Clients, reply: &Reply, called: Instant, by: usize) {
        let record = reply.json();
        let Some(id) = record["activationId"].as_str().filter(|_| reply.status != 202) else { return };
        let error = &record["response"]["result"]["error"];
        let is_lost = (0..clients.apis.len()).any(|node| *error == lost_with(node));
        let ended = Ended { call: called..Instant::now(), recorded_by: is_lost.then_some(by) };
        self.ended.insert(id.to_owned(), ended);
    }

    fn failed(&mut self, clients: &Clients, outcome: Result<Reply, ureq::Error>, peace: bool) {
        let status = match outcome {
            // A client with two addresses would have asked another node.
            Err(error) if was_never_sent(&error) => return,
            Err(_) => 0,
            Ok(reply) => {
                if peace {
                    clients.say(&format!("failed in peace: {} {}", reply.status, reply.text));
                }
                reply.status
            }
        };
        *self.counts.failed.entry(status).or_default() += 1;
        self.counts.failed_in_peace += usize::from(peace);
    }
}

/// Whether the node is of an earlier release, or its cluster is not finalized.
fn lacks_delayed_calls(reply: &Reply) -> bool {
    matches!(reply.status, 404 | 405) || reply.status == 400 && reply.text.contains("Delayed calls need")
}

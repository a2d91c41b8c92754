//! All nodes are restarted or replaced, one after the other, while requests come at a steady rate.

use std::{
    collections::{BTreeSet, HashMap},
    fmt,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread::{self, sleep},
    time::{Duration, Instant},
};

use serde_json::json;

use super::{
    Findings, Mix, SetOnDrop, apps,
    flows::{self, Flows},
    records,
};
use crate::{
    client::{Api, Reply},
    cluster::Cluster,
};

const ACTION: &str = "during-upgrade";
/// Clients, each with at most one request under way.
const CLIENTS: usize = 48;
/// How often it is asked who is ready, as load balancers do.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Between two restarts.
const PAUSE: Duration = Duration::from_secs(2);
/// So many times as many requests come as have to: the last may be late.
const MORE: f64 = 1.02;
/// Timeout for records after the last request.
const RECORDED: Duration = Duration::from_secs(30);
/// After so many requests their kinds come again.
const TURN: usize = 20;
/// The last call of each turn runs long enough to be sent to other nodes …
const RUN: Duration = Duration::from_millis(20);
/// … and about one in a second for longer than a node serves on that has nothing to run when it is told to stop.
const LONG_RUN: Duration = Duration::from_secs(3);
/// Fires and sequences, one in each turn. Their number is coprime to 3 and 5, so that every node gets each kind.
const FLOWS: [flows::Kind; 4] =
    [flows::Kind::Fire, flows::Kind::Accepted, flows::Kind::Blocking, flows::Kind::TimesOut];
/// The run time of each of their steps.
const STEP: Duration = Duration::from_millis(5);

/// What a request is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Kind {
    Write,
    Read,
    /// Does not wait for a result.
    Accepted,
    Blocking,
    /// One of [`FLOWS`].
    Flow,
    App,
}

impl Kind {
    /// Of twenty requests one writes, five read, four do not wait for a result, and ten do. A flow runs about three
    /// actions, so it replaces three invocations, and two requests to an app fill the turn.
    fn of(number: usize, mix: Mix) -> Self {
        match (number % TURN, mix) {
            (0, _) => Self::Write,
            (1..6, _) => Self::Read,
            (10 | 11, Mix::WithFlows) => Self::App,
            (9, Mix::WithFlows) => Self::Flow,
            (6..10, _) => Self::Accepted,
            _ => Self::Blocking,
        }
    }
}

/// What was seen.
#[derive(Debug, Default)]
pub struct Rolling {
    /// By the time from when each request was due to its answer, without its run.
    pub answered: Vec<Duration>,
    /// From the first request to when the last was sent.
    pub took: Duration,
    /// How many each node answered of each kind.
    parts: HashMap<(usize, Kind), usize>,
    /// What clients were told of activations, by id.
    activations: HashMap<String, String>,
    /// How many of these came from a node that knew that it might be out of date.
    stale: usize,
    /// Requests that failed, activations without their record, and what had to happen and did not.
    pub wrong: Findings,
}

impl Rolling {
    /// Requests a second.
    fn rate(&self) -> f64 {
        self.answered.len() as f64 / self.took.as_secs_f64()
    }

    /// What did not happen, so that the run says little: `rate` requests a second, and each kind at each node.
    fn missing(&self, rate: usize, nodes: usize, mix: Mix) -> Vec<String> {
        let achieved = self.rate();
        let slow = (achieved < rate as f64).then(|| format!("only {achieved:.1} requests a second came, not {rate}"));
        // Half of what a node that is always ready gets of the rarest kind.
        let few = self.answered.len() / (2 * TURN * nodes);
        let kinds: BTreeSet<Kind> = (0..TURN).map(|number| Kind::of(number, mix)).collect();
        let parts = (0..nodes).flat_map(|node| kinds.iter().map(move |kind| (node, *kind)));
        let rare = parts.filter(|part| self.parts.get(part).is_none_or(|count| *count <= few));
        let rare = rare.map(|(node, kind)| format!("n{} answered {few} {kind:?} requests at most", node + 1));
        slow.into_iter().chain(rare).collect()
    }
}

impl fmt::Display for Rolling {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut sorted = self.answered.clone();
        sorted.sort_unstable();
        let at = |share: f64| sorted.get((sorted.len() as f64 * share) as usize).map_or(0, Duration::as_millis);
        write!(
            formatter,
            "  {} requests, {} of them activations ({} perhaps out of date), in {:.0} s, {:.1} a second, p50 {} ms, p99 {} ms, max {} ms; ",
            sorted.len(),
            self.activations.len(),
            self.stale,
            self.took.as_secs_f64(),
            self.rate(),
            at(0.5),
            at(0.99),
            sorted.last().map_or(0, Duration::as_millis)
        )?;
        self.wrong.fmt(formatter)
    }
}

/// [`restart_all_with`] plain actions only.
///
/// # Panics
/// As [`restart_all_with`].
pub fn restart_all(cluster: &mut Cluster, rate: usize, least: usize, stale: f64) -> Rolling {
    restart_all_with(cluster, rate, least, stale, Mix::Actions)
}

/// Restarts every node once while at least `rate` requests a second come, and goes on until there were `least` of them. Each
/// goes to the next node that is ready, and never twice. Then every activation has one record, of a success. `stale`: the share of
/// activations that may be out of date, as no node is ever cut off.
///
/// # Panics
/// If a node does not stop in order or does not come back.
pub fn restart_all_with(cluster: &mut Cluster, rate: usize, least: usize, stale: f64, mix: Mix) -> Rolling {
    let mut seen = under_load(cluster, rate, least, mix, |cluster, began| {
        for (number, node) in (1..).zip(&mut cluster.nodes) {
            sleep(PAUSE);
            println!("    {:7.3} n{number} is restarted", began.elapsed().as_secs_f64());
            node.stop();
            node.start_again();
        }
    });
    seen.wrong.timing.extend(seen.missing(rate, cluster.nodes.len(), mix));
    seen.wrong.misses.extend(kept_leadership(cluster));
    if seen.stale as f64 > stale * seen.activations.len() as f64 {
        seen.wrong.timing.push(format!(
            "{} of {} activations were perhaps out of date",
            seen.stale,
            seen.activations.len()
        ));
    }
    seen
}

/// Replaces every node under the load and the checks of [`restart_all_with`]. As soon as a new node is ready, an old one gets
/// SIGTERM. The nodes need `cluster.leave_on_stop`.
///
/// # Panics
/// If a node does not start, or does not exit with 0.
pub fn replace_all(cluster: &mut Cluster, rate: usize) -> Rolling {
    let size = cluster.nodes.len();
    for _ in 0..size {
        cluster.add_stopped();
    }
    let mut seen = under_load(cluster, rate, 0, Mix::WithFlows, |cluster, began| {
        sleep(PAUSE);
        for old in 0..size {
            println!("    {:7.3} n{} is replaced", began.elapsed().as_secs_f64(), old + 1);
            cluster.nodes[size + old].start_again();
            cluster.nodes[old].stop();
        }
        sleep(PAUSE);
    });
    let idle = (0..2 * size).filter(|node| !seen.parts.contains_key(&(*node, Kind::Blocking)));
    seen.wrong.misses.extend(idle.map(|node| format!("n{} answered no call", node + 1)));
    seen
}

/// Sends requests to the ready nodes during `maintain`, which is given their start time, and checks the records afterwards.
/// The first node must run before, and the last one afterwards.
fn under_load(
    cluster: &mut Cluster,
    rate: usize,
    least: usize,
    mix: Mix,
    maintain: impl FnOnce(&mut Cluster, Instant),
) -> Rolling {
    let body = json!({ "exec": { "kind": "nodejs:20", "code": "x" } });
    cluster.nodes[0].api().put(&format!("/actions/{ACTION}?overwrite=true"), &body).expect(200);
    let apis: Vec<Api> = cluster.nodes.iter().map(|node| node.api()).collect();
    let flows = (mix == Mix::WithFlows).then(|| Flows::create(&apis[0]));
    if mix == Mix::WithFlows {
        apps::App::create(&apis[0]);
    }
    let ready: Vec<AtomicBool> = cluster.nodes.iter().map(|node| AtomicBool::new(node.runs())).collect();
    let (next, over) = (AtomicUsize::new(0), AtomicBool::new(false));
    let seen = Mutex::new(Rolling::default());
    let began = Instant::now();
    thread::scope(|scope| {
        scope.spawn(|| {
            while !over.load(Ordering::SeqCst) {
                for (api, ready) in apis.iter().zip(&ready) {
                    let answer = api.request("GET", "//ready", None);
                    ready.store(answer.is_ok_and(|reply| reply.status == 200), Ordering::SeqCst);
                }
                sleep(LOOK_EVERY);
            }
        });
        for _ in 0..CLIENTS {
            scope.spawn(|| {
                while !over.load(Ordering::SeqCst) {
                    let number = next.fetch_add(1, Ordering::SeqCst);
                    let due = began + Duration::from_secs_f64(number as f64 / (MORE * rate as f64));
                    sleep(due.saturating_duration_since(Instant::now()));
                    let sent = began.elapsed();
                    let able: Vec<usize> = (0..apis.len()).filter(|node| ready[*node].load(Ordering::SeqCst)).collect();
                    // Each turn begins one node further on, or one of five would get all writes.
                    let Some(&node) = able.get((number / TURN + number % TURN) % able.len().max(1)) else {
                        seen.lock()
                            .unwrap_or_else(PoisonError::into_inner)
                            .wrong
                            .misses
                            .push("nobody is ready".to_owned());
                        continue;
                    };
                    let (kind, run) = (Kind::of(number, mix), run_of(number, rate));
                    let outcome = request(&apis[node], flows.as_ref(), kind, number, run);
                    let at = format!("{:.3} n{}", began.elapsed().as_secs_f64(), node + 1);
                    let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
                    seen.took = seen.took.max(sent);
                    match outcome {
                        Ok(reply) => {
                            seen.answered.push(due.elapsed().saturating_sub(run));
                            *seen.parts.entry((node, kind)).or_default() += 1;
                            if matches!(kind, Kind::Accepted | Kind::Blocking | Kind::Flow) {
                                seen.stale += usize::from(reply.headers.contains_key("x-whisp-stale"));
                                let told = format!("was answered with {} at {at}", reply.status);
                                seen.activations.insert(reply.activation_id(), told);
                            }
                        }
                        Err(cause) => seen.wrong.misses.push(format!("{at}: {cause}")),
                    }
                }
            });
        }
        let _over = SetOnDrop(&over);
        maintain(cluster, began);
        while next.load(Ordering::SeqCst) < least {
            sleep(LOOK_EVERY);
        }
    });
    cluster.settle();
    let mut seen = seen.into_inner().unwrap_or_else(PoisonError::into_inner);
    let last = &apis[apis.len() - 1];
    let (records, found) = records::check(last, &seen.activations, RECORDED);
    seen.wrong.violations.extend(found);
    if let Some(flows) = flows {
        seen.wrong.misses.extend(flows.lacking(&FLOWS));
        seen.wrong.extend(flows.check(last, &[]));
    }
    // The summary of a trigger's record has no status.
    let failed = records.iter().filter(|record| record["name"] != flows::TRIGGER && record["statusCode"] != 0);
    seen.wrong.misses.extend(failed.map(|record| format!("an activation failed: {record}")));
    seen
}

/// What the logs tell of nodes that did not hand over what they led before they stopped, so that writes waited for an election.
fn kept_leadership(cluster: &Cluster) -> Vec<String> {
    let logs: Vec<String> = cluster.nodes.iter().map(|node| node.log()).collect();
    let mut wrong = Vec::new();
    if !logs.iter().any(|log| log.contains("transferring leadership group=meta")) {
        wrong.push("nobody handed over the leadership of meta".to_owned());
    }
    for (number, log) in (1..).zip(&logs) {
        let kept = log.lines().filter(|line| line.contains("failed to transfer leadership"));
        wrong.extend(kept.map(|line| format!("n{number}: {line}")));
    }
    wrong
}

/// How long the action runs for the request `number`, of which `rate` come in a second.
fn run_of(number: usize, rate: usize) -> Duration {
    match (number % TURN == TURN - 1, number % rate < TURN) {
        (false, _) => Duration::ZERO,
        (true, false) => RUN,
        (true, true) => LONG_RUN,
    }
}

/// The answer, if it is the one that `kind` has when all is well.
fn request(api: &Api, flows: Option<&Flows>, kind: Kind, number: usize, run: Duration) -> Result<Reply, String> {
    let path = format!("/actions/{ACTION}");
    let (reply, wanted) = match kind {
        Kind::Write => {
            let body = json!({ "exec": { "kind": "nodejs:20", "code": "x" } });
            (api.request("PUT", &format!("/actions/{ACTION}-{}?overwrite=true", number % 1000), Some(&body)), 200)
        }
        Kind::Read => (api.request("GET", &path, None), 200),
        Kind::App => (apps::visit(api), 200),
        Kind::Accepted => (api.request("POST", &path, Some(&json!({}))), 202),
        Kind::Blocking => {
            let arguments = json!({ "simulate": { "after_ms": run.as_millis() } });
            (api.request("POST", &format!("{path}?blocking=true"), Some(&arguments)), 200)
        }
        Kind::Flow => {
            let kind = FLOWS[number / TURN % FLOWS.len()];
            let flows = flows.expect("a mix with flows has created them");
            let reply = flows.send(api, kind, STEP).map_err(|error| error.to_string())?;
            return if kind.expects(reply.status) {
                Ok(reply)
            } else {
                Err(format!("{} to {kind:?}: {}", reply.status, reply.text))
            };
        }
    };
    match reply {
        Ok(reply) if reply.status == wanted => Ok(reply),
        Ok(reply) => Err(format!("{} instead of {wanted}: {}", reply.status, reply.text)),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_that_was_too_slow_or_left_a_node_out_is_found() {
        let mut seen = Rolling { took: Duration::from_secs(2), ..Rolling::default() };
        for number in 0..1_000 {
            seen.answered.push(Duration::ZERO);
            *seen.parts.entry((0, Kind::of(number, Mix::Actions))).or_default() += 1;
        }
        assert_eq!(seen.missing(500, 1, Mix::Actions), [""; 0]);
        let rare = ["Flow", "App"].map(|kind| format!("n1 answered 25 {kind} requests at most"));
        assert_eq!(seen.missing(500, 1, Mix::WithFlows), rare);
        assert_eq!(seen.missing(501, 1, Mix::Actions), ["only 500.0 requests a second came, not 501"]);
        assert_eq!(seen.missing(500, 2, Mix::Actions).len(), 4);
    }
}

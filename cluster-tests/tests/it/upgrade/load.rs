//! A mixed load behind a load balancer. No request is retried.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use cluster_tests::{
    apps,
    archive::Zip,
    client::{ActionOptions, Api, Reply},
    node::TestNode,
    wait,
};
use serde_json::{Value, json};

use super::{TIMEOUT, put_annotated};

/// Top-level settings for the nodes: every retried call becomes a dead letter.
pub const CONFIG: &str = "dead_letters.max_count = 100000\n";
/// Each has one request in flight.
const CLIENTS: usize = 4;
/// Interval of the load balancer's readiness checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The mix of requests repeats with this period.
const CYCLE: usize = 20;
/// Timeout for one phase's share of the requests.
const PHASE_TIMEOUT: Duration = Duration::from_secs(180);

pub struct Load {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    /// Each node, and whether its last readiness check passed.
    nodes: Vec<(Api, AtomicBool)>,
    sent: AtomicUsize,
    stopped: AtomicBool,
    outcomes: Mutex<Outcomes>,
}

#[derive(Default)]
struct Outcomes {
    /// Successful requests by node.
    served: HashMap<usize, usize>,
    failures: Vec<String>,
    /// Numbers of the requests that created an action.
    writes: Vec<usize>,
    /// Calls of actions and sequences that must succeed.
    activations: Vec<String>,
    fires: usize,
    /// Calls that fail both of their attempts.
    retried: usize,
    /// Requests that the app has answered.
    visits: usize,
}

impl Load {
    pub fn start(nodes: &[TestNode]) -> Self {
        let api = nodes[0].api();
        for name in ["work", "fired"] {
            api.put_action(name, "nodejs:20", "echo", ActionOptions::default());
        }
        put_annotated(&api, "failing", "retry", json!({ "max": 1, "backoff": "100ms" }));
        api.put_sequence("flow", &["work", "work"]);
        api.put("/triggers/tick", &json!({})).expect(200);
        api.put_rule("on-tick", "tick", "fired");
        deploy_app(&api);
        let nodes = nodes.iter().map(|node| (node.api(), AtomicBool::new(true))).collect();
        let shared = Arc::new(Shared { nodes, ..Shared::default() });
        let repeat = |step: fn(&Shared)| {
            let shared = Arc::clone(&shared);
            thread::spawn(move || {
                while !shared.stopped.load(SeqCst) {
                    step(&shared);
                }
            })
        };
        let mut threads: Vec<_> = (0..CLIENTS).map(|_| repeat(Shared::send_next)).collect();
        threads.push(repeat(Shared::check_readiness));
        Self { shared, threads }
    }

    /// Waits until every node has served `count` more requests, so that each mix of versions is exercised on all nodes.
    #[track_caller]
    pub fn wait_for_each_node(&self, count: usize) {
        let served = || {
            let outcomes = self.shared.outcomes();
            assert!(outcomes.failures.is_empty(), "{:#?}", &outcomes.failures[..outcomes.failures.len().min(20)]);
            (0..self.shared.nodes.len()).map(|node| outcomes.served.get(&node).copied().unwrap_or(0)).collect()
        };
        let before: Vec<usize> = served();
        wait::until(PHASE_TIMEOUT, "every node to serve requests", || {
            served().iter().zip(&before).all(|(now, before)| *now >= before + count)
        });
    }

    /// Stops the load and checks that no request failed and nothing acknowledged is missing. Returns the request count.
    pub fn finish(mut self) -> usize {
        self.shared.stopped.store(true, SeqCst);
        self.threads.drain(..).for_each(|thread| thread.join().expect("no panic"));
        let (outcomes, api) = (self.shared.outcomes(), &self.shared.nodes[0].0);
        assert_eq!(outcomes.failures, [""; 0]);
        assert!(outcomes.visits > 0);
        for number in &outcomes.writes {
            let action = api.get(&format!("/actions/written-{number}?code=true")).expect(200);
            assert_eq!(action["exec"]["code"], code(*number));
        }
        wait::eventually(TIMEOUT, "one successful record per activation", || {
            let records = api.all_activations();
            let mut statuses: HashMap<&str, Vec<&Value>> = HashMap::new();
            for record in &records {
                statuses
                    .entry(record["activationId"].as_str().expect("an id"))
                    .or_default()
                    .push(&record["statusCode"]);
            }
            let is_recorded = |id: &&String| statuses.get(id.as_str()).is_some_and(|codes| *codes == [&json!(0)]);
            // A trigger's record has no status code, and 1 is an application error.
            for (name, code, expected) in [
                ("tick", Value::Null, outcomes.fires),
                ("fired", json!(0), outcomes.fires),
                ("failing", json!(1), 2 * outcomes.retried),
            ] {
                let named = || records.iter().filter(|record| record["name"] == name);
                let counts = [named().count(), named().filter(|record| record["statusCode"] == code).count()];
                if counts != [expected; 2] {
                    return Err(format!(
                        "{name} has {} records, {} with code {code}, not {expected}",
                        counts[0], counts[1]
                    ));
                }
            }
            let wrong = outcomes.activations.iter().find(|id| !is_recorded(id));
            wrong.map_or(Ok(()), |id| Err(format!("{id} has the status codes {:?}", statuses.get(id.as_str()))))
        });
        assert_eq!(api.get("/dead-letters?count=true").expect(200)["count"], outcomes.retried);
        outcomes.served.values().sum()
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.stopped.store(true, SeqCst);
    }
}

impl Shared {
    fn outcomes(&self) -> std::sync::MutexGuard<'_, Outcomes> {
        self.outcomes.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    fn check_readiness(&self) {
        for (api, ready) in &self.nodes {
            ready.store(api.request("GET", "//ready", None).is_ok_and(|reply| reply.status == 200), SeqCst);
        }
        thread::sleep(CHECK_INTERVAL);
    }

    fn send_next(&self) {
        let number = self.sent.fetch_add(1, SeqCst);
        let ready: Vec<usize> = (0..self.nodes.len()).filter(|node| self.nodes[*node].1.load(SeqCst)).collect();
        // Each cycle starts one node further on, so that all nodes get every kind of request.
        let Some(&node) = ready.get((number / CYCLE + number % CYCLE) % ready.len().max(1)) else {
            self.outcomes().failures.push(format!("request {number}: no node is ready"));
            return thread::sleep(CHECK_INTERVAL);
        };
        match self.send(&self.nodes[node].0, number) {
            Ok(()) => *self.outcomes().served.entry(node).or_default() += 1,
            Err(cause) => self.outcomes().failures.push(format!("request {number} to n{}: {cause}", node + 1)),
        }
    }

    /// Of 20 requests, 1 creates an action, 3 go to the app, 3 read entities, 1 lists records, 1 fires a trigger, 4 are
    /// accepted and 7 are blocking. One accepted and one blocking call are of a sequence, and one accepted call is retried.
    fn send(&self, api: &Api, number: usize) -> Result<(), String> {
        let call = |method, path: &str, body: Option<&Value>, status| -> Result<Reply, String> {
            let reply = api.request(method, path, body).map_err(|error| format!("{method} {path}: {error}"))?;
            if reply.status == status { Ok(reply) } else { Err(format!("{method} {path}: {reply:?}")) }
        };
        let arguments = json!({ "n": number });
        let action = if matches!(number % CYCLE, 10 | 13) { "/actions/flow" } else { "/actions/work" };
        match number % CYCLE {
            0 => {
                let action = json!({ "exec": { "kind": "nodejs:20", "code": code(number) } });
                call("PUT", &format!("/actions/written-{number}"), Some(&action), 200)?;
                self.outcomes().writes.push(number);
            }
            1..4 => {
                let reply = api.with_header("host", "shop.localhost").request("GET", "//", None);
                if !reply.as_ref().is_ok_and(|reply| reply.status == 200 && reply.text == "open") {
                    return Err(format!("the app answered {reply:?}"));
                }
                self.outcomes().visits += 1;
            }
            4..7 => {
                // The latest acknowledged write must be visible on whichever node is asked.
                let latest = self.outcomes().writes.last().map(|write| format!("written-{write}"));
                call("GET", &format!("/actions/{}", latest.as_deref().unwrap_or("work")), None, 200)?;
            }
            7 => drop(call("GET", "/activations?limit=1", None, 200)?),
            8 => {
                call("POST", "/triggers/tick", Some(&arguments), 202)?;
                self.outcomes().fires += 1;
            }
            9 => {
                call("POST", "/actions/failing", Some(&json!({ "error": number })), 202)?;
                self.outcomes().retried += 1;
            }
            10..13 => {
                let id = call("POST", action, Some(&arguments), 202)?.activation_id();
                self.outcomes().activations.push(id);
            }
            _ => {
                let reply = call("POST", &format!("{action}?blocking=true"), Some(&arguments), 200)?;
                if reply.json()["response"]["result"] != arguments {
                    return Err(format!("wrong result: {}", reply.text));
                }
                self.outcomes().activations.push(reply.activation_id());
            }
        }
        Ok(())
    }
}

/// The app is sticky, so two nodes forward its requests.
fn deploy_app(api: &Api) {
    let app = json!({ "form": "server", "command": "simulated", "sticky": true });
    let mut definition = apps::definition("nodejs:20", Zip::default().file("a", 0o644, ""), app);
    definition["parameters"] = json!([{ "key": "ANSWER", "value": "open" }]);
    apps::deploy(api, "shop", &definition);
}

/// Every 25th write is large enough to be stored as a blob.
fn code(number: usize) -> String {
    format!("echo {number}; ").repeat(if number.is_multiple_of(25 * CYCLE) { 10_000 } else { 1 })
}

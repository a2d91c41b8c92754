//! Maps under faults, in a namespace of their own. The action is replaced as soon as each map has started.
//!
//! Every map must exist once, have each input's result in order and from one version, and invoke its `then` action once.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    thread::sleep,
    time::{Duration, Instant},
};

use rand::{Rng, rngs::StdRng};
use serde_json::{Value, json};

use super::{Clients, Findings};
use crate::{client::Api, maps, node::TestNode, wait};

const ACTION: &str = "item";
const REDUCER: &str = "reduce";
const INPUTS: u64 = 40;
/// Long enough for faults to interrupt items.
const RUN_MS: u64 = 300;
/// One page lists them all, and would show a duplicate too.
const MAX_MAPS: u64 = 199;
const PAUSE: Duration = Duration::from_millis(250);
const SETTLED: Duration = Duration::from_secs(60);

pub(super) struct Maps {
    /// One client for each node.
    apis: Vec<Api>,
    /// A client without a short timeout, for when the cluster has recovered.
    reader: Api,
    /// The ID of each map that was requested, once a response has given it.
    requested: Mutex<Vec<Option<String>>>,
}

impl Maps {
    /// Requests during the faults end after `timeout`.
    pub fn create(nodes: &[TestNode], timeout: Duration) -> Self {
        let key = nodes[0].create_user("mapper");
        let reader = Api::new(nodes[0].address(), &key);
        maps::deploy(&reader, ACTION, 0);
        maps::deploy(&reader, REDUCER, 0);
        let apis = nodes.iter().map(|node| Api::with_timeout(node.address(), &key, timeout)).collect();
        Self { apis, reader, requested: Mutex::default() }
    }

    fn requested(&self) -> MutexGuard<'_, Vec<Option<String>>> {
        self.requested.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs one map after another until the run is over.
    pub fn send(&self, clients: &Clients, mut rng: StdRng) {
        for number in (0..MAX_MAPS).take_while(|_| clients.go_on()) {
            let id = self.repeat(clients, &mut rng, |api| start(api, number).ok());
            self.requested().push(id.clone());
            let Some(id) = id else { return };
            let (path, next) = (format!("/actions/{ACTION}?overwrite=true"), maps::definition(number + 1));
            self.repeat(clients, &mut rng, |api| {
                api.request("PUT", &path, Some(&next)).ok().filter(|reply| reply.status == 200)
            });
            self.repeat(clients, &mut rng, |api| {
                api.request("GET", &format!("/maps/{id}"), None).ok()?.json()["end"].as_u64()
            });
            let next_map = Instant::now() + 20 * clients.think_time;
            while clients.go_on() && Instant::now() < next_map {
                sleep(clients.think_time);
            }
        }
    }

    /// Sends `request` to random nodes until it gives a value, or the run is over.
    fn repeat<T>(&self, clients: &Clients, rng: &mut StdRng, request: impl Fn(&Api) -> Option<T>) -> Option<T> {
        while clients.go_on() {
            if let Some(value) = request(&self.apis[rng.random_range(0..self.apis.len())]) {
                return Some(value);
            }
            sleep(PAUSE);
        }
        None
    }

    pub fn lacking(&self) -> Option<String> {
        (self.requested().len() < 2).then(|| "no map has ended".to_owned())
    }

    /// Repeats each request on the recovered cluster, and waits for the maps to end.
    pub fn check(self) -> Findings {
        let requested = self.requested().clone();
        let mut violations = Vec::new();
        for (number, answered) in (0..).zip(&requested) {
            let id = wait::eventually(SETTLED, "a repeated map to be accepted", || start(&self.reader, number));
            if answered.as_ref().is_some_and(|first| *first != id) {
                violations.push(format!("one idempotency key gave the maps {answered:?} and {id}"));
            }
            violations.extend(self.check_map(&id, number).err().map(|error| format!("map {id}: {error}")));
        }
        for path in ["/maps?limit=200".to_owned(), format!("/activations?limit=200&name={REDUCER}")] {
            let count = self.reader.get(&path).expect(200).as_array().map_or(0, Vec::len);
            if count != requested.len() {
                violations.push(format!("{path} has {count} entries for {} maps", requested.len()));
            }
        }
        println!("    maps: {} of {INPUTS} inputs each", requested.len());
        Findings { violations, ..Findings::default() }
    }

    fn check_map(&self, id: &str, version: u64) -> Result<(), String> {
        let status = maps::wait_for_end(&self.reader, id);
        maps::check_results(&maps::results(&self.reader, id), INPUTS, version)?;
        let reducer = status["thenActivationId"].as_str().filter(|_| status["succeeded"] == INPUTS);
        self.reader.record(reducer.ok_or_else(|| format!("the status contradicts the results: {status}"))?, SETTLED);
        Ok(())
    }
}

fn start(api: &Api, number: u64) -> Result<String, String> {
    let inputs: Vec<Value> = (0..INPUTS).map(|n| json!({ "n": n, "simulate": { "after_ms": RUN_MS } })).collect();
    let request = json!({ "action": ACTION, "inputs": inputs, "parallel": 3, "then": REDUCER });
    let api = api.with_header("Idempotency-Key", &format!("map-{number}"));
    let reply = api.request("POST", "/maps", Some(&request)).map_err(|error| error.to_string())?;
    reply.json()["id"].as_str().map(str::to_owned).ok_or(reply.text)
}

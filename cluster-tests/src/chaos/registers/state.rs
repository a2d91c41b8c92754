//! State keys as registers, with increments and compare-and-set.

use std::{collections::HashMap, thread::sleep};

use rand::{Rng, rngs::StdRng};
use serde_json::json;

use super::{Clients, LIVE, OPERATIONS, Operation, Outcome, Registers, Stored};
use crate::client::Api;

/// Written values are this far apart, so that increments repeat none, and a value has one ETag.
const SPACING: u64 = 10 * OPERATIONS as u64;

impl Registers {
    /// One client of state keys, until the run is over.
    pub fn use_as_state(&self, clients: &Clients, mut rng: StdRng) {
        let mut last_read: HashMap<usize, (u64, String)> = HashMap::new();
        let mut writer: u64 = rng.random();
        let mut writes: u64 = 0;
        while clients.go_on() {
            let [api, other] = [(); 2].map(|()| &clients.hurried[clients.any_place(&mut rng)]);
            let call = self.call(rng.random_range(0..LIVE));
            let path = format!("//api/v1/state/containers/_/data/register-{}", call.register);
            match rng.random_range(0..100) {
                0..50 => {
                    let outcome = match api.request("GET", &path, None) {
                        Ok(reply) if reply.status == 200 => {
                            let value = reply.text.parse().expect("a number");
                            last_read.insert(call.register, (value, reply.headers["etag"].clone()));
                            Outcome::Done(Operation::Read(Stored::unversioned(value)))
                        }
                        Ok(reply) if reply.status == 404 => Outcome::Done(Operation::Read(None)),
                        _ => Outcome::Nothing,
                    };
                    self.end(&call, outcome, None);
                }
                50..65 => self.end(&call, increment(api, &path), Some(Operation::MaybeIncrement)),
                65..80 => {
                    // The client acts as if it had lost the first response.
                    writes += 1;
                    let is_sequential: bool = rng.random();
                    let keyed = |api: &Api| {
                        let api: Api = api.with_header("Idempotency-Key", &format!("{writer}.{writes}"));
                        if is_sequential { api.with_header("x-whisp-idempotency", "sequential") } else { api }
                    };
                    let first: Outcome = increment(&keyed(api), &path);
                    let second: Outcome = increment(&keyed(other), &path);
                    if matches!(first, Outcome::Unknown) || matches!(second, Outcome::Unknown) {
                        writer = rng.random();
                    }
                    self.end(&call, second, Some(Operation::MaybeIncrement));
                }
                _ => {
                    let (new, seen) = (call.value * SPACING, last_read.get(&call.register));
                    let (header, etag) = seen.map_or(("If-None-Match", "*"), |(_, etag)| ("If-Match", etag));
                    let old = seen.map(|(value, _)| *value);
                    let outcome = match api.with_header(header, etag).request("PUT", &path, Some(&json!(new))) {
                        Ok(reply) if matches!(reply.status, 200 | 412) => {
                            Outcome::Done(Operation::Swap { old, new, succeeded: Some(reply.status == 200) })
                        }
                        _ => Outcome::Unknown,
                    };
                    self.end(&call, outcome, Some(Operation::Swap { old, new, succeeded: None }));
                }
            }
            sleep(2 * clients.think_time);
        }
    }
}

fn increment(api: &Api, path: &str) -> Outcome {
    match api.request("POST", &format!("{path}?increment=1"), None) {
        Ok(reply) if reply.status == 200 => {
            Outcome::Done(Operation::Increment(reply.json()["value"].as_u64().expect("a number")))
        }
        _ => Outcome::Unknown,
    }
}

//! Requests to an app while it is deployed again and again, and their checker.
//!
//! The app is sticky, so two of three nodes forward. Each version answers with its number.

use std::{
    collections::BTreeSet,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    thread::sleep,
    time::Duration,
};

use rand::Rng;
use serde_json::{Value, json};

use super::{Clients, Findings};
use crate::{
    apps,
    archive::Zip,
    client::{Api, Reply},
};

pub(super) const NAME: &str = "chaos-app";
const VISIT_INTERVAL: Duration = Duration::from_millis(40);
const DEPLOY_INTERVAL: Duration = Duration::from_millis(500);
/// A run says little with fewer answers or deployments.
const MIN_ANSWERS: usize = 30;
const MIN_DEPLOYMENTS: usize = 2;

#[derive(Default)]
pub(super) struct App {
    /// The highest version whose rollout was acknowledged.
    promoted: AtomicU64,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    /// The versions for which a rollout was sent.
    rolled_out: BTreeSet<u64>,
    deployments: usize,
    answers: usize,
    answers_in_peace: usize,
    failures_in_peace: usize,
    violations: Vec<String>,
}

fn definition(number: u64) -> Value {
    let app = json!({ "form": "server", "command": "simulated", "sticky": true });
    let mut definition = apps::definition("nodejs:20", Zip::default().file("a", 0o644, ""), app);
    definition["parameters"] = json!([{ "key": "ANSWER", "value": number }]);
    definition
}

/// Sends one request to the app through the node of `api`.
pub(super) fn visit(api: &Api) -> Result<Reply, ureq::Error> {
    api.with_header("host", &format!("{NAME}.localhost")).request("GET", "//", None)
}

impl App {
    pub fn create(api: &Api) -> Self {
        apps::deploy(api, NAME, &definition(0));
        Self { seen: Mutex::new(Seen { rolled_out: [0].into(), ..Seen::default() }), ..Self::default() }
    }

    fn seen(&self) -> std::sync::MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Every third version is stored but never rolled out, as if its client had died.
    pub fn deploy(&self, clients: &Clients, mut rng: impl Rng) {
        for number in (1..).take_while(|_| clients.go_on()) {
            sleep(DEPLOY_INTERVAL);
            let path = format!("/actions/{NAME}?overwrite=true&canary=0");
            let stored = clients.hurried[clients.any_place(&mut rng)].request("PUT", &path, Some(&definition(number)));
            let Some(stored) = stored.ok().filter(|stored| stored.status == 200 && number % 3 != 0) else { continue };
            self.seen().rolled_out.insert(number);
            let path = format!("/rollouts/{NAME}?version={}", stored.json()["version"].as_str().unwrap_or_default());
            let rolled_out = clients.hurried[clients.any_place(&mut rng)].request("POST", &path, Some(&json!({})));
            if rolled_out.is_ok_and(|reply| reply.status == 200) {
                self.promoted.store(number, Ordering::SeqCst);
                self.seen().deployments += 1;
            }
        }
    }

    pub fn visit(&self, clients: &Clients, mut rng: impl Rng) {
        while clients.go_on() {
            sleep(VISIT_INTERVAL);
            let promoted = self.promoted.load(Ordering::SeqCst);
            let (reply, during) = clients.during(|| visit(&clients.hurried[clients.any_place(&mut rng)]));
            let mut seen = self.seen();
            match reply {
                Ok(reply) if reply.status == 200 => {
                    seen.answers += 1;
                    seen.answers_in_peace += usize::from(during.peace);
                    let is_stale = reply.headers.contains_key("x-whisp-stale");
                    let violation = judge(&reply.text, if is_stale { 0 } else { promoted }, &seen.rolled_out);
                    seen.violations.extend(violation);
                }
                Ok(reply) if !matches!(reply.status, 502 | 503) => {
                    seen.violations.push(format!("the app answered {}: {}", reply.status, reply.text));
                }
                _ => seen.failures_in_peace += usize::from(during.peace),
            }
        }
    }

    /// What has yet to happen.
    pub fn lacking(&self) -> Option<String> {
        let Seen { answers, deployments, .. } = *self.seen();
        (answers < MIN_ANSWERS || deployments < MIN_DEPLOYMENTS)
            .then(|| format!("the app had only {answers} answers and {deployments} deployments"))
    }

    /// `share` of the requests may fail while no node has a fault.
    pub fn check(self, share: f64) -> Findings {
        let seen = self.seen.into_inner().unwrap_or_else(PoisonError::into_inner);
        let (answers, failures) = (seen.answers_in_peace, seen.failures_in_peace);
        println!(
            "    the app: {} answers, {} deployments, {failures} failures in peace",
            seen.answers, seen.deployments
        );
        let is_unreliable = failures as f64 > share * answers as f64;
        let timing = is_unreliable.then(|| format!("{failures} requests to the app failed in peace beside {answers}"));
        Findings { violations: seen.violations, timing: timing.into_iter().collect(), ..Findings::default() }
    }
}

/// What is wrong with `answer` to a request that began after the version `promoted` was acknowledged.
fn judge(answer: &str, promoted: u64, rolled_out: &BTreeSet<u64>) -> Option<String> {
    match answer.parse::<u64>() {
        Ok(number) if !rolled_out.contains(&number) => Some(format!("version {number} of the app served unprobed")),
        Ok(number) if number < promoted => Some(format!("version {number} of the app served after {promoted}")),
        Ok(_) => None,
        Err(_) => Some(format!("the app answered {answer:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_or_unprobed_version_is_found() {
        let is_wrong = |answer| judge(answer, 2, &[1, 2, 4].into()).is_some();
        assert_eq!(["1", "2", "3", "4", ""].map(is_wrong), [true, false, true, false, true]);
    }
}

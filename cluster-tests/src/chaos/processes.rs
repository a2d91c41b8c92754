//! Rollouts, tasks and workers of one app, and their checker.
//!
//! Each process notes its start in a journal outside the cluster, as `PROCESS NUMBER` or `task ID`. The release command of
//! every third version fails, and the others note `released NUMBER` at their end.

use std::{
    collections::{BTreeSet, HashSet},
    sync::{Mutex, MutexGuard, PoisonError},
    thread::sleep,
    time::{Duration, Instant},
};

use rand::Rng;
use serde_json::{Value, json};

use super::{Clients, Findings, Starts, records};
use crate::{apps, client::Api, node::TestNode, rollouts, workers};

const APP: &str = "jobs";
const WORKERS: usize = 2;
const INTERVAL: Duration = Duration::from_millis(700);
/// For the last tasks and the workers, once the cluster is whole.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// A run says little with fewer.
const MIN_TASKS: usize = 5;
const MIN_PROMOTIONS: usize = 2;

pub(super) struct Processes {
    apis: Vec<Api>,
    reader: Api,
    journal: Starts,
    told: Mutex<Told>,
}

/// What the cluster has told the client.
#[derive(Default)]
struct Told {
    tasks: Vec<String>,
    promoted: BTreeSet<u64>,
    failed: BTreeSet<u64>,
}

impl Told {
    fn note_outcome(&mut self, rollout: &Value) {
        let number = rollout["commit"].as_str().and_then(|commit| commit.parse::<u64>().ok());
        match rollout["state"].as_str() {
            Some("succeeded") => self.promoted.extend(number),
            Some("failed") => self.failed.extend(number),
            _ => {}
        }
    }
}

impl Processes {
    /// The app has its own namespace, because workers have usage without records.
    pub fn create(nodes: &[TestNode], timeout: Duration) -> Self {
        let key = nodes[0].create_user("deployer");
        let apis = nodes.iter().map(|node| Api::with_timeout(node.address(), &key, timeout)).collect();
        let reader = Api::new(nodes[0].address(), &key);
        let processes = Self { apis, reader, journal: Starts::default(), told: Mutex::default() };
        let api = &processes.reader;
        rollouts::begin(api, APP, &processes.definition(1));
        rollouts::wait_for_state(api, APP, "succeeded");
        api.put(&format!("/hosts/{APP}"), &json!({ "action": APP })).expect(200);
        api.put(&format!("/scales/{APP}"), &json!({ "workers": { "worker": WORKERS } })).expect(200);
        processes
    }

    fn told(&self) -> MutexGuard<'_, Told> {
        self.told.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn definition(&self, number: u64) -> Value {
        let note = |event: &str| format!("note {} {event} {number}", self.journal.path().display());
        let end = if number.is_multiple_of(3) { "exit 1".to_owned() } else { note("released") };
        let release = format!("{}; sleep 0.3; {end}", note("release"));
        let worker = format!("{}; sleep infinity", note("$WHISP_PROCESS"));
        let mut definition = apps::server(&[("ANSWER", &number.to_string())]);
        definition["limits"] = json!({ "memory": 128 });
        definition["annotations"] = json!([
            { "key": "whisp-app", "value": { "form": "server", "command": note("web") } },
            { "key": "whisp-processes", "value": { "release": release, "workers": { "worker": worker } } },
        ]);
        definition
    }

    /// Starts rollouts and tasks through any node, and waits for neither.
    pub fn send(&self, clients: &Clients, mut rng: impl Rng) {
        let command = format!("note {} task $__OW_ACTIVATION_ID; sleep 0.3", self.journal.path().display());
        let task = json!({ "app": APP, "command": command });
        for number in (2..).take_while(|_| clients.go_on()) {
            let mut request = |method, path: &str, body: Option<&Value>| {
                let reply = self.apis[clients.any_place(&mut rng)].request(method, path, body);
                reply.ok().filter(|reply| reply.status < 300).map(|reply| reply.json())
            };
            // The commit tells which version an outcome belongs to, even if this response is lost.
            let path = format!("/actions/{APP}?overwrite=true&rollout=true&commit={number:07}");
            request("PUT", &path, Some(&self.definition(number)));
            if let Some(accepted) = request("POST", "/tasks", Some(&task)) {
                self.told().tasks.push(accepted["id"].as_str().expect("a task has an id").to_owned());
            }
            sleep(INTERVAL);
            if let Some(rollout) = request("GET", &format!("/rollouts/{APP}"), None) {
                self.told().note_outcome(&rollout);
            }
        }
    }

    /// What has yet to happen.
    pub fn lacking(&self) -> Option<String> {
        let told = self.told();
        let (tasks, promoted, failed) = (told.tasks.len(), told.promoted.len(), told.failed.len());
        (tasks < MIN_TASKS || promoted < MIN_PROMOTIONS || failed == 0)
            .then(|| format!("there were only {tasks} tasks, {promoted} promotions and {failed} failed rollouts"))
    }

    pub fn check(self, nodes: &[TestNode]) -> Findings {
        let mut told = self.told();
        told.note_outcome(&rollouts::outcome(&self.reader, APP));
        let (tasks, promoted, failed) = (told.tasks.len(), told.promoted.len(), told.failed.len());
        println!("    processes: {tasks} tasks, {promoted} promotions, {failed} failed rollouts");

        let expected = told.tasks.iter().map(|id| (id.clone(), "was accepted as a task".to_owned())).collect();
        let (_, mut violations) = records::check(&self.reader, &expected, SETTLE_TIMEOUT);
        violations.extend(self.unsettled_workers(nodes));
        let journal = std::fs::read_to_string(self.journal.path()).expect("the journal can be read");
        violations.extend(check_journal(&journal, &told.failed));
        let answer = self.reader.with_header("host", &format!("{APP}.localhost")).get("//").text;
        let serving = answer.parse::<u64>().ok().filter(|number| !told.failed.contains(number));
        if serving.as_ref() < told.promoted.last() {
            violations.push(format!("the app answers {answer:?} after the promotion of {:?}", told.promoted.last()));
        }
        Findings { violations, ..Findings::default() }
    }

    /// Waits until exactly the wanted workers run, all in the version that serves.
    fn unsettled_workers(&self, nodes: &[TestNode]) -> Option<String> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        loop {
            // The status omits surplus workers.
            let running: f64 = nodes.iter().map(|node| node.metric("whisp_app_workers")).sum();
            match workers::settled(&self.reader, APP, WORKERS) {
                Ok(_) if running as usize == WORKERS => return None,
                Ok(shown) | Err(shown) if Instant::now() > deadline => {
                    return Some(format!("{running} workers run, and did not settle: {shown}"));
                }
                _ => sleep(INTERVAL),
            }
        }
    }
}

fn check_journal(journal: &str, failed: &BTreeSet<u64>) -> Vec<String> {
    let mut seen = HashSet::new();
    let mut violations = Vec::new();
    for (process, subject) in journal.lines().filter_map(|line| line.split_once(' ')) {
        let is_repeated = !seen.insert((process, subject));
        let fault = match process {
            "release" | "task" if is_repeated => "started again",
            "release" | "released" | "task" => continue,
            _ if !seen.contains(&("released", subject)) => "started before its release succeeded",
            // The server and the worker's trial decide whether a version fails.
            "web" | "worker.0" => continue,
            _ if subject.parse().is_ok_and(|number| failed.contains(&number)) => "ran in a failed version",
            _ => continue,
        };
        violations.push(format!("{process} {subject} {fault}"));
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_task_and_a_process_that_is_too_early_are_found() {
        let check = |journal| check_journal(journal, &[2].into());
        assert_eq!(check("release 1\nreleased 1\nweb 1\nworker 1\nworker 1\ntask a\ntask b"), [""; 0]);
        assert_eq!(check("release 1\nrelease 1\ntask a\ntask a"), ["release 1 started again", "task a started again"]);
        assert_eq!(check("release 1\nweb 1\nreleased 1"), ["web 1 started before its release succeeded"]);
        assert_eq!(check("released 2\nweb 2\nworker.0 2\nworker.1 2"), ["worker.1 2 ran in a failed version"]);
    }
}

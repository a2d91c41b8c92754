//! Jobs fail during the faults, in a namespace of their own. Each must reach a webhook, with all its failures counted.

use std::{
    collections::{BTreeMap, BTreeSet},
    thread::sleep,
    time::{Duration, Instant},
};

use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::{Clients, Findings};
use crate::{
    client::{ActionOptions, Api},
    network,
    node::TestNode,
    notifications::NotificationReceiver,
};

/// Only a job's first failures cause a notice, so the jobs take turns.
const JOBS: u32 = 30;
const PAUSE: Duration = Duration::from_millis(250);
const SETTLED: Duration = Duration::from_secs(120);

pub(super) struct FailingJobs {
    /// One client for each node.
    apis: Vec<Api>,
    reader: Api,
    receiver: NotificationReceiver,
}

impl FailingJobs {
    /// Requests during the faults end after `timeout`.
    pub fn create(nodes: &[TestNode], timeout: Duration) -> Self {
        let key = nodes[0].create_user("notified");
        let (reader, receiver) = (Api::new(nodes[0].address(), &key), NotificationReceiver::start(network::address(0)));
        reader.put("/notifications", &json!({ "url": receiver.url })).expect(200);
        for job in 0..JOBS {
            let options = ActionOptions { memory_mb: Some(128), ..Default::default() };
            reader.put_action(&format!("job-{job}"), "nodejs:20", "x", options);
        }
        let apis = nodes.iter().map(|node| Api::with_timeout(node.address(), &key, timeout)).collect();
        Self { apis, reader, receiver }
    }

    pub fn send(&self, clients: &Clients, mut rng: StdRng) {
        while clients.go_on() {
            let job = clients.began.elapsed().div_duration_f64(clients.time / JOBS) as u32 % JOBS;
            let api = &self.apis[clients.any_place(&mut rng)];
            // Faults cause errors. The records tell which calls were accepted.
            let _ = api.request("POST", &format!("/actions/job-{job}"), Some(&json!({ "error": "planned" })));
            sleep(PAUSE);
        }
    }

    pub fn check(self) -> Findings {
        let deadline = Instant::now() + SETTLED;
        loop {
            let (records, events) = (self.reader.all_records(), self.receiver.events());
            let incidents = self.reader.get("/incidents").expect(200);
            let violations = violations(&records, incidents.as_array().expect("a list"), &events);
            if violations.is_empty() || Instant::now() > deadline {
                println!("    failed jobs: {}; {} notices arrived", records.len(), events.len());
                let misses = Vec::from_iter(records.is_empty().then(|| "no failing job was accepted".to_owned()));
                return Findings { violations, misses, ..Findings::default() };
            }
            sleep(PAUSE);
        }
    }
}

fn violations(records: &[Value], incidents: &[Value], events: &[Value]) -> Vec<String> {
    let (mut violations, mut notices) = (Vec::new(), BTreeMap::new());
    for event in events {
        if notices.insert(event["id"].as_u64().unwrap_or(0), event).is_some_and(|earlier| earlier != event) {
            violations.push(format!("two different notices have the id {}", event["id"]));
        }
    }
    if !notices.keys().copied().eq(1..=notices.len() as u64) {
        violations.push(format!("notices are missing among {:?}", notices.keys()));
    }
    for job in records.iter().filter_map(|record| record["name"].as_str()).collect::<BTreeSet<_>>() {
        let failures = records.iter().filter(|record| record["name"] == job).count();
        let counted = incidents.iter().find(|incident| incident["name"] == job).map_or(&Value::Null, |it| &it["count"]);
        if *counted != failures {
            violations.push(format!("{job} failed {failures} times, but its incident counts {counted}"));
        }
        if !events.iter().any(|event| event["name"] == job) {
            violations.push(format!("no notice reported that {job} failed"));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_notices_and_wrong_counts_are_found() {
        let job = |id: u64, count: u64| vec![json!({ "name": "job", "id": id, "count": count })];
        let found = |counted: u64, events: Vec<Value>| violations(&job(0, 0), &job(0, counted), &events).len();
        assert_eq!(found(1, [job(1, 1), job(1, 1)].concat()), 0);
        for (counted, events) in [(2, job(1, 1)), (1, job(2, 1)), (1, Vec::new()), (1, [job(1, 1), job(1, 2)].concat())]
        {
            assert_eq!(found(counted, events), 1);
        }
    }
}

//! A namespace in one shard, and the job of each workload in it.

use std::{collections::HashMap, fmt, fs, path::Path, sync::Mutex, time::Duration};

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::{Value, json};
use whisp_base::clock;

use super::{
    DEADLINE, poll,
    probe::{Entry, Job, Pause, lock, send},
    testbed::name,
};
use crate::{
    apps,
    chaos::{Starts, items, lost_with, records},
    client::{ActionOptions, Api, annotation},
    cluster::Cluster,
    feeds::{HANDLER, TestFeed},
    maps,
    node::TestNode,
};

/// Its starts are checked.
const ACTION: &str = "work";
/// For the items of maps, which may start twice, and for bulk data.
pub(super) const ITEM: &str = "item";
/// Only four of its containers fit on a node, so that its calls queue while the other workloads have room.
const BULKY: &str = "bulky";
const BULKY_MB: u64 = 3584;
const APP: &str = "shop";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
const PATIENT_TIMEOUT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_secs(6);
const WRITE_PAUSE: Duration = Duration::from_secs(1);
const WRITTEN_KEY: &str = "//api/v1/state/containers/_/data/written";
/// Makes each call need a packet that is too large for [`super::Kind::LargePackets`].
const PADDING_BYTES: usize = 2000;
/// Accepted work runs long enough for a fault to interrupt it.
const RUN_MS: u64 = 700;
const ORDERED_CALLS: usize = 3;
/// Of each of the two sources. Several feeds are likely to have different owners.
const FEEDS: usize = 2;
const TICK_SECONDS: u64 = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Workload {
    Writes,
    Calls,
    Accepted,
    Retries,
    Ordered,
    Maps,
    Feeds,
    Schedules,
    Workers,
    /// The client of one node, which may be a victim.
    Through(usize),
}

impl Workload {
    /// Workers depend only on `meta`.
    pub const OF_SHARDS: [Self; 8] = [
        Self::Writes,
        Self::Calls,
        Self::Accepted,
        Self::Retries,
        Self::Ordered,
        Self::Maps,
        Self::Feeds,
        Self::Schedules,
    ];

    /// Whether a job has only one request that starts work or writes.
    pub fn is_short(self) -> bool {
        matches!(self, Self::Writes | Self::Calls | Self::Accepted)
    }

    /// A job of the schedules begins just before a tick, so that it measures the delay.
    pub fn pause(self) -> Pause {
        const LEAD_MS: u64 = 300;
        let tick_ms = TICK_SECONDS * 1000;
        match self {
            Self::Schedules => Pause::Exactly(Duration::from_millis(tick_ms - (clock::unix_ms() + LEAD_MS) % tick_ms)),
            Self::Writes => Pause::AtMost(WRITE_PAUSE),
            _ => Pause::AtMost(PAUSE),
        }
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Through(node) => write!(formatter, "Client of {}", name(*node)),
            _ => write!(formatter, "{self:?}"),
        }
    }
}

pub(super) struct Tenant {
    /// By node.
    pub entries: Vec<Entry>,
    /// A client without a short timeout, for a healthy cluster.
    reader: Api,
    starts: Starts,
    /// The activations that must have a record, as [`records::check`] takes them.
    accepted: Mutex<HashMap<String, String>>,
    watches: Vec<Feed>,
    alarms: Vec<Feed>,
    /// Each worker notes the number of its version here.
    worker_starts: Starts,
}

/// A feed with the starts of its rule's action.
struct Feed {
    trigger: String,
    feed: TestFeed,
    starts: Starts,
}

impl Feed {
    fn create(node: &TestNode, key: &str, trigger: String, source: &str, parameters: &Value) -> Self {
        let feed = TestFeed::as_user(node, key, &trigger, source);
        let starts = Starts::default();
        let update = json!({ "parameters": [{ "key": "simulate", "value": { "noted_in": starts.path() } }] });
        Api::new(node.address(), key).put(&format!("/triggers/{trigger}?overwrite=true"), &update).expect(200);
        feed.succeeds("CREATE", parameters);
        Self { trigger, feed, starts }
    }

    /// Grows with each fire that has been handled.
    fn position(&self) -> u64 {
        fs::metadata(self.starts.path()).expect("the starts can be read").len()
    }
}

impl Tenant {
    pub fn create(cluster: &Cluster, shard: usize) -> Self {
        let node = &cluster.nodes[0];
        let mut names = (0..1000).map(|number| format!("tenant{number}"));
        let namespace = names.find(|name| cluster.shard_of(name) == format!("shard {shard}")).expect("a name fits");
        let key = node.create_user(&namespace);
        let reader = Api::new(node.address(), &key);
        let small = ActionOptions { memory_mb: Some(128), ..ActionOptions::default() };
        let retry = json!([{ "key": "retry", "value": { "max": 2, "backoff": "100ms" } }]);
        reader.put_action(ACTION, "nodejs:20", "x", small.clone());
        reader.put_action(HANDLER, "nodejs:20", "x", ActionOptions { annotations: Some(retry), ..small });
        reader.put_action(
            BULKY,
            "nodejs:20",
            "x",
            ActionOptions { memory_mb: Some(BULKY_MB), ..ActionOptions::default() },
        );
        maps::deploy(&reader, ITEM, 0);
        let entry = |node: &TestNode| Entry {
            hurried: Api::with_timeout(node.address(), &key, REQUEST_TIMEOUT),
            patient: Api::with_timeout(node.address(), &key, PATIENT_TIMEOUT),
        };
        let feeds = |prefix: &str, source, parameters: Value| {
            (0..FEEDS)
                .map(|number| Feed::create(node, &key, format!("{prefix}{number}"), source, &parameters))
                .collect()
        };
        Self {
            entries: cluster.nodes.iter().map(entry).collect(),
            reader,
            starts: Starts::default(),
            accepted: Mutex::default(),
            watches: feeds("watch", "state/changes", json!({ "prefix": "watched" })),
            alarms: feeds("alarm", "alarms/alarm", json!({ "cron": format!("*/{TICK_SECONDS} * * * * *") })),
            worker_starts: Starts::default(),
        }
    }

    /// [`Workload::Workers`] needs this.
    pub fn deploy_worker(&self) {
        self.reader.put(&format!("/actions/{APP}"), &self.app("first")).expect(200);
        self.reader.put(&format!("/scales/{APP}"), &json!({ "workers": { "worker": 1 } })).expect(200);
    }

    fn app(&self, version: &str) -> Value {
        let worker = format!("note {} {version}; sleep infinity", self.worker_starts.path().display());
        let mut definition = apps::server(&[]);
        definition["annotations"] = json!([
            { "key": "whisp-app", "value": { "form": "server", "command": "echo web" } },
            { "key": "whisp-processes", "value": { "workers": { "worker": worker } } },
        ]);
        definition
    }

    /// Returns when the job has ended, with an error if its outcome is wrong.
    pub fn run(&self, workload: Workload, job: &Job<'_>) -> Result<()> {
        match workload {
            Workload::Writes => job.until(write_state),
            Workload::Calls => job.until(|api| self.call(api)),
            Workload::Accepted => self.run_accepted(job),
            Workload::Retries => self.exhaust_retries(job),
            Workload::Ordered => self.run_in_order(job),
            Workload::Maps => self.run_map(job),
            Workload::Feeds => await_fires(job, &self.watches, || write_watched_key(job)),
            Workload::Schedules => await_fires(job, &self.alarms, || Ok(())),
            Workload::Workers => self.replace_worker(job),
            Workload::Through(node) => self.run_through(job, node),
        }
    }

    fn arguments(&self, run_ms: u64) -> Value {
        json!({ "padding": "x".repeat(PADDING_BYTES), "simulate": { "after_ms": run_ms, "noted_in": self.starts.path() } })
    }

    fn call(&self, api: &Api) -> Result<()> {
        let path = format!("/actions/{ACTION}?blocking=true");
        send(api, "POST", &path, Some(&self.arguments(0)), 200).map(drop)
    }

    /// Writes state, makes a blocking call, and has a call accepted and reads its record, all through `node`.
    fn run_through(&self, job: &Job<'_>, node: usize) -> Result<()> {
        job.while_ready(node, write_state)?;
        job.while_ready(node, |api| self.call(api))?;
        let Some(id) = job.while_ready(node, |api| self.accept(api, ACTION, &self.arguments(0)))? else {
            return Ok(());
        };
        let path = format!("/activations/{}", text(&id)?);
        job.while_ready(node, |api| send(api, "GET", &path, None, 200)).map(drop)
    }

    /// Has `node` accept a call that cannot end until the file `gate` exists. Returns the activation's ID.
    pub fn accept_gated(&self, node: usize, gate: &Path) -> Result<String> {
        let arguments = json!({ "simulate": { "until": gate, "noted_in": self.starts.path() } });
        let id = self.accept(&self.entries[node].patient, BULKY, &arguments)?;
        text(&id).map(str::to_owned)
    }

    /// How many of the activations `ids` have not started.
    pub fn count_unstarted(&self, ids: &[String]) -> usize {
        let starts = self.starts.times();
        ids.iter().filter(|id| !starts.contains_key(*id)).count()
    }

    /// Stores a new version of the function `name` and calls it through `node`, which takes a new container.
    pub fn start_function(&self, node: usize, name: &str) -> Result<()> {
        let api = &self.entries[node].patient;
        let function = json!({ "exec": { "kind": "nodejs:20", "code": "x" }, "limits": { "memory": 128 } });
        poll(DEADLINE, || send(api, "PUT", &format!("/actions/{name}?overwrite=true"), Some(&function), 200))?;
        poll(DEADLINE, || send(api, "POST", &format!("/actions/{name}?blocking=true"), Some(&json!({})), 200)).map(drop)
    }

    /// Returns the activation's ID.
    fn accept(&self, api: &Api, action: &str, arguments: &Value) -> Result<Value> {
        let id = send(api, "POST", &format!("/actions/{action}"), Some(arguments), 202)?["activationId"].take();
        lock(&self.accepted).insert(text(&id)?.to_owned(), "was accepted".to_owned());
        Ok(id)
    }

    fn run_accepted(&self, job: &Job<'_>) -> Result<()> {
        let id = job.until(|api| self.accept(api, ACTION, &self.arguments(RUN_MS)))?;
        self.await_success(job, &id).map(drop)
    }

    /// The record, or `None` if the activation was lost with its node.
    fn await_success(&self, job: &Job<'_>, id: &Value) -> Result<Option<Value>> {
        let record = await_record(job, id)?;
        let response = &record["response"];
        if response["success"] == true {
            return Ok(Some(record));
        }
        let lost = (0..self.entries.len()).find(|node| response["result"]["error"] == lost_with(*node));
        let lost = lost.with_context(|| format!("{id} was accepted and failed: {response}"))?;
        if !lock(&job.control.touched).contains(&lost) {
            // A node that waits too long for a processor loses its session too.
            lock(&job.control.wrong).timing.push(format!("{id} was lost with {}, which had no fault", name(lost)));
        }
        Ok(None)
    }

    fn exhaust_retries(&self, job: &Job<'_>) -> Result<()> {
        let first = job.submit("retried", |api| self.accept(api, HANDLER, &json!({ "error": "planned" })))?;
        let mut record = await_record(job, &first)?;
        while let Some(next) = annotation(&record, "nextAttempt") {
            record = await_record(job, next)?;
        }
        ensure!(annotation(&record, "attempt") == Some(&json!(3)), "the retries of {first} ended with {record}");
        // A full list would refuse further work.
        job.until(|api| send(api, "DELETE", "/dead-letters", None, 200).map(drop))
    }

    /// Lost activations are exempt from the order, because a node that is cut off may still start them (P12).
    fn run_in_order(&self, job: &Job<'_>) -> Result<()> {
        let accept = |api: &Api| {
            self.accept(&api.with_header(protocol::ordering::HEADER, "key"), ACTION, &self.arguments(RUN_MS / 3))
        };
        let calls = (0..ORDERED_CALLS).map(|call| job.submit(&format!("ordered{call}"), accept));
        let mut records = Vec::new();
        for id in calls.collect::<Result<Vec<_>>>()? {
            records.extend(self.await_success(job, &id)?);
        }
        check_order(&records, &fs::read_to_string(self.starts.path())?)
    }

    fn run_map(&self, job: &Job<'_>) -> Result<()> {
        // Enough for every node to get an item.
        let count = self.entries.len() as u64;
        let inputs = Vec::from_iter((0..count).map(|n| json!({ "n": n, "simulate": { "after_ms": RUN_MS } })));
        let request = json!({ "action": ITEM, "inputs": inputs });
        let map = job.submit("map", |api| send(api, "POST", "/maps", Some(&request), 202))?;
        let path = format!("/maps/{}", text(&map["id"])?);
        let page = job.until(|api| {
            let status = send(api, "GET", &path, None, 200)?;
            ensure!(status["end"].is_u64(), "{path} has {} of {count} results", status["succeeded"]);
            send(api, "GET", &format!("{path}/results"), None, 200)
        })?;
        maps::check_results(items(&page["results"]), count, 0).map_err(|error| anyhow!("{path}: {error}"))
    }

    /// A worker progresses if it follows the changes to its app.
    fn replace_worker(&self, job: &Job<'_>) -> Result<()> {
        let version = job.number.to_string();
        let app = self.app(&version);
        job.until(|api| send(api, "PUT", &format!("/actions/{APP}?overwrite=true"), Some(&app), 200))?;
        job.until(|_| {
            ensure!(self.worker_starts.times().contains_key(&version), "no worker runs the newest version");
            Ok(())
        })
    }

    /// Stops the alarms, and returns the violations of P2 and P3.
    pub fn check(&self) -> Vec<String> {
        self.alarms.iter().for_each(|alarm| alarm.feed.delete());
        let (mut records, mut violations) = records::check(&self.reader, &lock(&self.accepted), DEADLINE);
        records.retain(|record| record["name"] == ACTION || record["name"] == BULKY);
        violations.extend(self.starts.violations(&records));
        violations.extend(self.watches.iter().chain(&self.alarms).flat_map(|feed| feed.starts.violations(&[])));
        violations
    }
}

fn text(id: &Value) -> Result<&str> {
    id.as_str().with_context(|| format!("{id} is not an ID"))
}

fn await_record(job: &Job<'_>, id: &Value) -> Result<Value> {
    let path = format!("/activations/{}", text(id)?);
    job.until(|api| send(api, "GET", &path, None, 200))
}

fn write_state(api: &Api) -> Result<()> {
    send(api, "PUT", WRITTEN_KEY, Some(&json!(1)), 200).map(drop)
}

fn write_watched_key(job: &Job<'_>) -> Result<()> {
    let path = "//api/v1/state/containers/_/data/watched?increment=1";
    job.submit("watched", |api| send(api, "POST", path, None, 200)).map(drop)
}

/// Runs `cause`, and waits until a further fire of each feed has been handled.
fn await_fires(job: &Job<'_>, feeds: &[Feed], cause: impl FnOnce() -> Result<()>) -> Result<()> {
    let positions = Vec::from_iter(feeds.iter().map(Feed::position));
    cause()?;
    job.until(|_| {
        for (feed, before) in feeds.iter().zip(&positions) {
            ensure!(feed.position() > *before, "no fire of {} has been handled", feed.trigger);
        }
        Ok(())
    })
}

/// `records` are in the order of acceptance, and `starts` has one activation ID per line.
fn check_order(records: &[Value], starts: &str) -> Result<()> {
    /// Each time in a record is rounded.
    const ROUNDING_MS: u64 = 2;
    for pair in records.windows(2) {
        let (earlier, later) = (text(&pair[0]["activationId"])?, text(&pair[1]["activationId"])?);
        ensure!(starts.rfind(earlier) < starts.rfind(later), "{later} started before {earlier}");
        let later_start = pair[1]["start"].as_u64().map(|start| start + ROUNDING_MS);
        ensure!(pair[0]["end"].as_u64() <= later_start, "{later} overlapped with {earlier}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_that_are_reordered_or_overlap_are_found() {
        let check = |start: u64, starts| {
            let records = [json!({ "activationId": "a", "end": 50 }), json!({ "activationId": "b", "start": start })];
            check_order(&records, starts).map_err(|error| error.to_string())
        };
        assert_eq!(check(50, "a\nb\n"), Ok(()));
        assert_eq!(check(50, "b\na\n"), Err("b started before a".to_owned()));
        assert_eq!(check(40, "a\nb\n"), Err("b overlapped with a".to_owned()));
    }
}

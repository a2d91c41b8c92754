//! Ten times the load that a node can take, offered whether or not it answers: it goes on at its own pace, says why it
//! refuses, keeps its memory, and is itself again as soon as the load is over.
//!
//! What is invoked takes a fixed time and no processor, so that the node's capacity is known: it is that of its containers.

use std::{
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use serde_json::json;

use super::Findings;
use crate::{
    client::{ActionOptions, Api, Reply},
    node::{Options, TestNode},
    proc, wait,
};

/// Containers that have memory, and how long each activation takes one.
const CONTAINERS: u64 = 4;
const TAKES_MS: u64 = 200;
/// Activations a second.
const CAPACITY: u64 = CONTAINERS * 1000 / TAKES_MS;
const OFFERED: u64 = 10 * CAPACITY;
const LOAD: Duration = Duration::from_secs(4);
/// Callers that may wait: five seconds of work.
const RUN_BUFFER: usize = 100;
/// Accepted work that may wait.
const BACKLOG: u64 = 40;
/// Most resident memory that the node may gain, bytes.
const GROWTH: u64 = 100 << 20;
/// The node is itself again this long after the load.
const RECOVERY: Duration = Duration::from_secs(2);

const BUSY: &str = "System is overloaded, try again later.";

/// A request of the load, and its answer.
struct Answered {
    blocking: bool,
    reply: Reply,
}

/// Overloads a node whose `backend` is `process` or `simulated`.
///
/// # Panics
/// If a refusal is unexplained or outlasts the queue, memory grows beyond its bound, or accepted work is lost.
pub fn run(program: PathBuf, backend: &'static str) -> Findings {
    let code = match backend {
        "simulated" => json!({ "run": { "after_ms": TAKES_MS } }).to_string(),
        _ => format!("const main = () => new Promise(done => setTimeout(() => done({{}}), {TAKES_MS}))"),
    };
    let options = Options {
        memory: "512MB",
        backend,
        config: format!(
            "containers = {{ prewarm = [], run_buffer = {RUN_BUFFER} }}\nactivations = {{ backlog = {BACKLOG} }}\n"
        ),
        ..Options::default()
    };
    let mut node = TestNode::start(program, options);
    let api = node.api();
    let limits = ActionOptions { memory_mb: Some(512 / CONTAINERS), ..ActionOptions::default() };
    api.put_action("steady", "nodejs:default", &code, limits);
    warm_up(&api);
    let usual = calls(&api).expect("an idle node refuses no call");
    let most = most(&node, &api);
    let memory = proc::resident(node.pid());

    let answers = Arc::new(Mutex::new(Vec::new()));
    let (began, served_before) = (Instant::now(), served(&node));
    let mut callers = Vec::new();
    let mut peak = 0;
    for index in 0..OFFERED * LOAD.as_secs() {
        thread::sleep(
            (began + Duration::from_secs(1) * index as u32 / OFFERED as u32).saturating_duration_since(Instant::now()),
        );
        let (api, answers) = (api.clone(), Arc::clone(&answers));
        // Of four, one does not wait for its result.
        let blocking = index % 4 != 0;
        callers.push(thread::spawn(move || {
            let url = if blocking { "/actions/steady?blocking=true" } else { "/actions/steady" };
            let reply = api.post(url, &json!({ "n": index }));
            answers.lock().expect("nobody panics").push(Answered { blocking, reply });
        }));
        if index % OFFERED == 0 {
            peak = peak.max(proc::resident(node.pid()));
        }
    }
    // On a busy machine the last requests are late. All but those who may wait have their answers at once.
    wait::until(Duration::from_secs(30), "all requests to be there", || {
        callers.iter().filter(|caller| !caller.is_finished()).count() <= RUN_BUFFER + CONTAINERS as usize
    });
    let (over, served_under_load) = (Instant::now(), served(&node) - served_before);
    peak = peak.max(proc::resident(node.pid()));

    // As many callers as before the load.
    thread::sleep((over + RECOVERY).saturating_duration_since(Instant::now()));
    let waiting = callers.iter().filter(|caller| !caller.is_finished()).count();
    let after = calls(&api);

    let refused = |answers: &[Answered], status| answers.iter().filter(|answer| answer.reply.status == status).count();
    callers.into_iter().for_each(|caller| caller.join().expect("every request is answered"));
    let answers = Arc::into_inner(answers).expect("all callers ended").into_inner().expect("nobody panicked");
    println!(
        "  {backend}: {served_under_load} served in {:?}, {} refused with 503 and {} with 429; {usual:?} before, {} \
         after, with {waiting} waiting; {} MiB at most, {} before",
        over - began,
        refused(&answers, 503),
        refused(&answers, 429),
        after.map_or("refused".to_owned(), |after| format!("{after:?}")),
        peak >> 20,
        memory >> 20
    );
    answers.iter().for_each(Answered::check);
    assert!(peak < memory + GROWTH, "{} MiB, {} before", peak >> 20, memory >> 20);
    let mut wrong = Findings::default();
    if refused(&answers, 503) == 0 || refused(&answers, 429) == 0 {
        wrong.misses.push("the load did not fill both the run buffer and the backlog".to_owned());
    }
    let possible = most * (over - began).as_secs_f64();
    if served_under_load <= possible * 0.75 {
        wrong.timing.push(format!("{served_under_load} activations ran under overload, of {possible:.0} possible"));
    }
    // New callers must overtake the queue, which only shows while the queue is long.
    if waiting <= RUN_BUFFER / 4 {
        wrong.timing.push(format!("only {waiting} callers were queued when latency was measured"));
    }
    match after {
        None => wrong.timing.push(format!("the queue was still full {RECOVERY:?} after the overload")),
        Some(after) if after >= usual * 3 + Duration::from_millis(250) => {
            wrong.timing.push(format!("latency was {usual:?} before the overload and {after:?} after it"));
        }
        Some(_) => {}
    }

    // All that was accepted has one record, and nothing else waits.
    let accepted: Vec<_> = answers.iter().filter(|answer| answer.reply.status == 202).collect();
    for answer in accepted {
        let record = api.record(&answer.reply.activation_id(), Duration::from_secs(30));
        assert_eq!(record["response"]["success"], true, "{record}");
    }
    wait::until(Duration::from_secs(30), "nobody to wait", || node.status()["containers"]["run_buffer"] == 0);
    assert!(calls(&api).is_some(), "the node refuses calls although its queue is empty");
    node.stop();
    wrong
}

/// As many containers as there are, by as many calls at once.
fn warm_up(api: &Api) {
    thread::scope(|scope| {
        for _ in 0..2 * CONTAINERS {
            scope.spawn(|| api.invoke("steady", &json!({})).expect(200));
        }
    });
}

/// Activations a second when there are just enough callers for all containers.
fn most(node: &TestNode, api: &Api) -> f64 {
    let over = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..2 * CONTAINERS {
            scope.spawn(|| {
                while !over.load(Ordering::Relaxed) {
                    api.invoke("steady", &json!({})).expect(200);
                }
            });
        }
        thread::sleep(Duration::from_millis(TAKES_MS));
        let (began, before) = (Instant::now(), served(node));
        thread::sleep(LOAD / 2);
        let most = (served(node) - before) / began.elapsed().as_secs_f64();
        over.store(true, Ordering::Relaxed);
        most
    })
}

/// The median time of five calls at once. `None` if the node refuses one as overloaded.
fn calls(api: &Api) -> Option<Duration> {
    let call = || {
        let began = Instant::now();
        let answer = Answered { blocking: true, reply: api.invoke("steady", &json!({})) };
        answer.check();
        (answer.reply.status == 200).then(|| began.elapsed())
    };
    thread::scope(|scope| {
        let calls: Vec<_> = (0..5).map(|_| scope.spawn(call)).collect();
        let times = calls.into_iter().map(|call| call.join().expect("it is answered"));
        let mut times: Vec<_> = times.collect::<Option<_>>()?;
        times.sort_unstable();
        Some(times[times.len() / 2])
    })
}

/// Activations that had a container.
fn served(node: &TestNode) -> f64 {
    node.metric("node_container_starts_total")
}

impl Answered {
    /// # Panics
    /// If it is not explained.
    fn check(&self) {
        let text = self.reply.json()["error"].as_str().unwrap_or_default().to_owned();
        let explained = match (self.blocking, self.reply.status) {
            (true, 200) | (false, 202) => true,
            (true, 503) => text.starts_with(BUSY),
            (false, 429) => {
                text == format!(
                    "Too many accepted activations wait in the namespace (count: {BACKLOG}, allowed: {BACKLOG})."
                )
            }
            _ => false,
        };
        assert!(explained, "blocking: {}, {}: {}", self.blocking, self.reply.status, self.reply.text);
    }
}

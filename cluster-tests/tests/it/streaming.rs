//! Streamed responses of real Node.js and Python actions, whose code is `inputs/stream.js` and `inputs/stream.py`.

mod collected;
mod responses;
mod routes;
mod wire;

use std::{
    fs,
    io::{Read, read_to_string},
    time::Duration,
};

use cluster_tests::{
    client::{ActionOptions, Api, annotation, logs},
    gate, https,
    node::{Options, TestNode, program},
    wait,
};
use reqwest::blocking::{Client, Response};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(120);
const NODEJS: &str = "nodejs:default";
const PYTHON: &str = "python:default";
const BLOCK: usize = 64 << 10;
/// Far more than the queues between an action and its client hold, in blocks. It excludes TCP buffers.
const MAX_QUEUED: usize = 128;
const CONFIG: &str = "[containers]\nprewarm = []\n";

/// [`MAX_QUEUED`] plus the size to which the kernel may grow the buffers of a TCP connection, in blocks.
fn max_buffered() -> usize {
    let maximum = |name: &str| -> usize {
        let sizes = fs::read_to_string(format!("/proc/sys/net/ipv4/{name}")).unwrap();
        sizes.split_whitespace().last().unwrap().parse().unwrap()
    };
    MAX_QUEUED + (maximum("tcp_rmem") + maximum("tcp_wmem")) / BLOCK
}

fn start() -> TestNode {
    let options = Options { config: format!("{CONFIG}{}", https::LISTENER), ..Options::default() };
    TestNode::start(program(), options)
}

fn put(api: &Api, name: &str, kind: &str, timeout_ms: u64) {
    let code = match kind {
        NODEJS => [gate::NODEJS, include_str!("../../inputs/stream.js")].concat(),
        _ => [gate::PYTHON, include_str!("../../inputs/stream.py")].concat(),
    };
    let annotations = Some(json!([{ "key": "web-export", "value": true }]));
    api.put_action(
        name,
        kind,
        &code,
        ActionOptions { timeout_ms: Some(timeout_ms), annotations, ..Default::default() },
    );
}

/// A client of one streaming action.
struct Viewer<'a> {
    http: Client,
    url: String,
    owner: Api,
    /// The node that runs the action.
    runner: &'a TestNode,
}

impl<'a> Viewer<'a> {
    /// Stores the action `name` on `node`, and calls it there.
    fn new(node: &'a TestNode, name: &str, kind: &str, timeout_ms: u64) -> Self {
        put(&node.api(), name, kind, timeout_ms);
        Self::at(node, node, format!("http://{}/api/v1/web/tester/default/{name}", node.address()))
    }

    fn at(entry: &TestNode, runner: &'a TestNode, url: String) -> Self {
        Self { http: https::client(&https::cluster_ca(entry)), url, owner: entry.api(), runner }
    }

    /// The response up to its body, and its activation ID.
    fn get(&self, query: &str) -> (Response, String) {
        let response = self.http.get(format!("{}?{query}", self.url)).send().expect("a response");
        assert_eq!(response.status(), 200, "{query}");
        let id = response.headers()["x-openwhisk-activation-id"].to_str().unwrap().to_owned();
        (response, id)
    }

    /// The record of `id`, which must have ended as given.
    #[track_caller]
    fn record(&self, id: &str, status: &str, ended: &str) -> Value {
        let record = self.owner.record(id, TIMEOUT);
        assert_eq!([&record["response"]["status"], &stream(&record)["ended"]], [status, ended], "{record}");
        record
    }

    /// The first event arrives while the action is held before the second.
    fn assert_incremental(&self) {
        let (mut response, id) = self.get("mode=events&type=text/event-stream");
        assert_eq!([&response.headers()["content-type"], &response.headers()["x-test"]], ["text/event-stream", "set"]);
        assert_reads(&mut response, "data: é\n\n");
        gate::wait_for(self.runner, 1);
        assert_eq!(self.runner.metric("whisp_streams_open"), 1.0);
        gate::open(self.runner);
        assert_eq!(read_to_string(response).unwrap(), "data: 2\n\n");
        let record = self.record(&id, "success", "completed");
        assert_eq!(*stream(&record), json!({ "bytes": 19, "chunks": 2, "ended": "completed" }));
        let head = json!({ "statusCode": "200", "headers": { "Content-Type": "text/event-stream", "X-Test": "set" } });
        assert_eq!(record["response"]["result"], head);
    }

    /// An endless action stays a bounded number of blocks ahead of its reader, and is closed when that leaves.
    fn assert_backpressure(&self) {
        const READ: usize = 100;
        let (mut response, id) = self.get("mode=blocks&count=1000000&type=application/octet-stream");
        let mut block = vec![0; BLOCK];
        for number in 0..READ {
            response.read_exact(&mut block).unwrap();
            assert!(block == vec![number as u8; BLOCK], "block {number}");
        }
        // Without backpressure the count would not stop growing.
        let (mut last, mut unchanged) = (0.0, 0);
        wait::until(TIMEOUT, "the action to stall", || {
            let now = self.runner.metric("whisp_stream_bytes_total");
            unchanged = if std::mem::replace(&mut last, now) == now { unchanged + 1 } else { 0 };
            unchanged == 5
        });
        drop(response);
        let record = self.record(&id, "success", "disconnected");
        assert!((READ..READ + max_buffered()).contains(&produced(&record)), "{record}");
        assert_eq!(stream(&record).get("killed"), None);
    }

    /// The client gets all that was sent, then an error. Returns the record.
    #[track_caller]
    fn assert_breaks(&self, mode: &str, status: &str, ended: &str, error: &str) -> Value {
        let (mut response, id) = self.get(&format!("mode={mode}"));
        assert_reads(&mut response, "partial");
        read_to_string(response).expect_err("the response is broken");
        let record = self.record(&id, status, ended);
        assert!(record["response"]["result"]["error"].to_string().contains(error), "{record}");
        assert_eq!(stream(&record)["bytes"], "partial".len());
        assert_eq!(annotation(&record, "httpStatus"), Some(&json!(200)), "the status was sent before the failure");
        record
    }

    /// Disconnects from a stream that has gone silent, and returns its record.
    fn leave(&self, mode: &str) -> Value {
        let (mut response, id) = self.get(&format!("mode={mode}"));
        assert_reads(&mut response, "partial");
        drop(response);
        self.record(&id, "success", "disconnected")
    }
}

#[track_caller]
fn assert_reads(response: &mut impl Read, expected: &str) {
    let mut bytes = vec![0; expected.len()];
    response.read_exact(&mut bytes).unwrap();
    assert_eq!(String::from_utf8_lossy(&bytes), expected);
}

#[track_caller]
fn stream(record: &Value) -> &Value {
    annotation(record, "stream").unwrap_or_else(|| panic!("no stream in {record}"))
}

/// How many chunks the action had produced when its cleanup ran.
#[track_caller]
fn produced(record: &Value) -> usize {
    // A response that cannot be sent adds its reason, wherever that falls.
    let mut lines = logs(record);
    lines.retain(|line| annotation(record, "webError").is_none() || line.contains("closed after "));
    let [line] = lines[..] else { panic!("not exactly one log line: {record}") };
    line.split_once("closed after ").and_then(|(_, count)| count.parse().ok()).unwrap_or_else(|| panic!("{record}"))
}

/// What both languages do. `exited` is the error of an action that exits.
fn check_language(node: &TestNode, viewer: &Viewer<'_>, exited: &str) {
    viewer.assert_incremental();
    viewer.assert_backpressure();
    viewer.assert_breaks("fail", "application error", "failed", "it failed");
    viewer.assert_breaks("number", "application error", "failed", "must be a string or bytes");
    viewer.assert_breaks("exit", "action developer error", "failed", exited);
    let (response, id) = viewer.get("mode=words");
    assert_eq!(read_to_string(response).unwrap(), "one two");
    viewer.record(&id, "success", "completed");
    // The container is returned before the record is written, so only the exit cost one.
    assert_eq!(node.metric("openwhisk_action_coldStarts_total"), 2.0);
    assert_eq!((node.metric("whisp_streams_total"), node.metric("whisp_streams_open")), (6.0, 0.0));
    assert_eq!(node.api().all_activations().len(), 6);
}

#[test]
fn nodejs_streams_at_its_readers_pace_and_fails_visibly() {
    let node = start();
    let viewer = Viewer::new(&node, "action", NODEJS, 300_000);
    check_language(&node, &viewer, "exited unexpectedly");
    for mode in ["readableWords", "webWords"] {
        assert_eq!(viewer.get(&format!("mode={mode}")).0.text().unwrap(), "one two", "{mode}");
    }
    // These sources are interrupted while they wait.
    for mode in ["readable", "web"] {
        assert_eq!(produced(&viewer.leave(mode)), 1, "{mode}");
    }
}

#[test]
fn python_streams_at_its_readers_pace_and_fails_visibly() {
    let node = start();
    check_language(&node, &Viewer::new(&node, "action", PYTHON, 300_000), "command exited");
}

#[test]
fn an_action_that_hangs_is_stopped_by_its_timeout_or_after_a_disconnect() {
    let (node, languages) = (&start(), [("nodejs", NODEJS), ("python", PYTHON)]);
    std::thread::scope(|scope| {
        for (name, kind) in languages {
            scope.spawn(move || {
                let viewer = Viewer::new(node, &format!("{name}-limited"), kind, 8000);
                let record = viewer.assert_breaks("hang", "action developer error", "timed_out", "time limits");
                assert_eq!(annotation(&record, "timeout"), Some(&json!(true)));
            });
        }

        let viewers = languages.map(|(name, kind)| (name, Viewer::new(node, name, kind, 300_000)));
        let (responses, ids): (Vec<_>, Vec<_>) = viewers.iter().map(|(_, viewer)| viewer.get("mode=events")).unzip();
        // A generator that is still at its first `yield` would be closed there, instead of being killed.
        gate::wait_for(node, viewers.len());
        for mut response in responses {
            assert_reads(&mut response, "data: é\n\n");
        }
        for ((name, viewer), id) in viewers.iter().zip(ids) {
            let record = viewer.record(&id, "success", "disconnected");
            assert_eq!((&stream(&record)["killed"], logs(&record).len()), (&json!(true), 0), "{record}");
            wait::until(TIMEOUT, "the container to be freed", || node.busy(name) == 0);
        }
    });
}

#[test]
fn cancelling_the_activation_breaks_its_stream() {
    let node = start();
    let viewer = Viewer::new(&node, "action", PYTHON, 300_000);
    let (mut response, id) = viewer.get("mode=hang");
    assert_reads(&mut response, "partial");
    let cancelled = node.api().post(&format!("/activations/{id}/cancel"), &json!({}));
    assert!(cancelled.status < 300, "{}", cancelled.text);
    read_to_string(response).expect_err("the response is broken");
    assert_eq!(*stream(&node.api().record(&id, TIMEOUT)), json!({ "bytes": 7, "chunks": 1, "ended": "failed" }));
}

#[test]
fn a_stream_that_outlasts_the_drain_has_a_record() {
    let config = format!("drain_timeout = \"1s\"\n{CONFIG}{}", https::LISTENER);
    let mut node = TestNode::start(program(), Options { config, ..Options::default() });
    let (mut response, id) = Viewer::new(&node, "action", NODEJS, 300_000).get("mode=hang");
    assert_reads(&mut response, "partial");
    node.stop();
    read_to_string(response).expect_err("the response is broken");
    node.start_again();
    let record = node.api().record(&id, TIMEOUT);
    assert_eq!([&record["response"]["status"], &stream(&record)["ended"]], ["whisk internal error", "failed"]);
    let error = "The activation was interrupted: the node 'node-under-test' shut down after its drain_timeout.";
    assert_eq!(record["response"]["result"]["error"], error);
}

#[test]
fn streams_that_share_a_container_end_independently() {
    let node = start();
    let viewer = Viewer::new(&node, "action", NODEJS, 300_000);
    node.api().put("/actions/action?overwrite=true", &json!({ "limits": { "concurrency": 4 } })).expect(200);
    let (mut held, id) = viewer.get("mode=events");
    assert_reads(&mut held, "data: é\n\n");
    viewer.assert_backpressure();
    viewer.assert_breaks("fail", "application error", "failed", "it failed");
    gate::wait_for(&node, 1);
    gate::open(&node);
    assert_eq!(read_to_string(held).unwrap(), "data: 2\n\n");
    assert!(logs(&viewer.record(&id, "success", "completed")).is_empty());
    assert_eq!(node.metric("openwhisk_action_coldStarts_total"), 1.0);
}

mod slow {
    use cluster_tests::proc;

    use super::*;

    #[test]
    fn a_stream_outlasts_the_blocking_wait() {
        let node = start();
        let viewer = Viewer::new(&node, "action", NODEJS, 300_000);
        let (mut response, id) = viewer.get("mode=events");
        assert_reads(&mut response, "data: é\n\n");
        std::thread::sleep(Duration::from_secs(62));
        gate::open(&node);
        assert_eq!(read_to_string(response).unwrap(), "data: 2\n\n");
        viewer.record(&id, "success", "completed");
        assert_eq!(node.api().all_activations().len(), 1);
    }

    #[test]
    fn a_gigabyte_passes_without_being_held() {
        const BLOCKS: usize = 16 << 10;
        let node = start();
        let viewer = Viewer::new(&node, "action", NODEJS, 300_000);
        viewer.assert_backpressure();
        let before = proc::anonymous(node.pid());
        let (mut response, id) = viewer.get(&format!("mode=blocks&count={BLOCKS}"));
        let mut block = vec![0; BLOCK];
        for number in 0..BLOCKS {
            response.read_exact(&mut block).unwrap();
            assert_eq!((block[0], block[BLOCK - 1]), (number as u8, number as u8));
        }
        assert_eq!(read_to_string(response).unwrap(), "");
        assert_eq!(stream(&viewer.record(&id, "success", "completed"))["bytes"], BLOCKS * BLOCK);
        assert!(proc::anonymous(node.pid()) < before + (20 << 20));
    }
}

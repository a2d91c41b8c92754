//! Output reaches the logs complete and undamaged on both back ends.

use std::time::Duration;

use protocol::ByteSize;
use serde_json::json;
use whisp_containers::runtime::{AnswerLimits, InitVerdict};
use whisp_testkit::images::{Engine, Image, SOCKET};

use crate::{
    docker::{self, engine::Proxy},
    executables,
    suite::{ABNORMAL_INIT, ABNORMAL_RUN, Running, Subject},
    support::{Fixture, text},
};

const LONG: Duration = Duration::from_secs(60);
/// Long enough for an action to write its output on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(5);
const WARNING: &str = "stderr: The action did not initialize or run as expected. Log data might be missing.";

/// Writes `out` and `err` without adding a newline, then returns or hangs.
const NODEJS: &str = "async function main({ out, err, hang }) {
    await new Promise(done => process.stdout.write(out, done))
    await new Promise(done => process.stderr.write(err, done))
    return hang ? new Promise(() => {}) : {}
}";

const ACTION_LOOP: &str = "#!/usr/bin/python3
import json, os, sys, time
for line in sys.stdin:
    args = json.loads(line)['value']
    for stream, key in (sys.stdout, 'out'), (sys.stderr, 'err'):
        stream.buffer.write(args[key].encode())
        stream.flush()
    time.sleep(1000 if 'hang' in args else 0)
    os.write(3, b'{}\\n')
";

/// The messages of one stream.
fn messages<'a>(lines: &[&'a str], stream: &str) -> Vec<&'a str> {
    lines.iter().filter_map(|line| line.strip_prefix(stream)?.strip_prefix(": ")).collect()
}

async fn check(subject: &Subject<'_>, code: &str) {
    let mut running = Running::start(subject).await;
    assert_eq!(running.init(&text(code), LONG).await, InitVerdict::Initialized);

    let finished = running.run(json!({"out": "one\n\nno newline", "err": "neither"})).await;
    assert_eq!(messages(&finished.lines(), "stdout"), ["one", "", "no newline"]);
    assert_eq!(messages(&finished.lines(), "stderr"), ["neither"]);

    // The first line is split inside characters, the second inside the sentinel that follows it.
    let (out, err) = ("a".to_owned() + &"€𝄞é".repeat(8000), "y".repeat((16 << 10) - 10));
    let finished = running.run(json!({"out": format!("{out}\n"), "err": err})).await;
    let lines = finished.lines();
    assert!(
        messages(&lines, "stdout").concat() == out,
        "{:?}",
        lines.iter().map(|line| line.len()).collect::<Vec<_>>()
    );
    assert!(messages(&lines, "stderr") == [err.as_str()] && !finished.logs.unreliable);

    let arguments = json!({"out": "started\nhalfway", "err": "waiting", "hang": true});
    let finished = running.run_with(arguments, TIMEOUT, AnswerLimits::default(), ByteSize::mib(1)).await;
    let mut lines = finished.lines();
    assert!(finished.timed_out && lines.pop() == Some(WARNING), "{finished:?}");
    assert_eq!((messages(&lines, "stdout"), messages(&lines, "stderr")), (vec!["started", "halfway"], vec!["waiting"]));
    running.destroy().await;
}

#[tokio::test]
async fn nodejs_loses_no_output() {
    let fixture = Fixture::start().await;
    let subject = Subject {
        backend: &fixture.backend,
        kind: fixture.nodejs(),
        image: None,
        memory: ByteSize::mib(256),
        code: &|_| None,
        limits_memory: true,
        exited: ABNORMAL_RUN,
        exited_in_init: ABNORMAL_INIT,
    };
    check(&subject, NODEJS).await;
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn docker_loses_no_output_in_the_log_file_or_the_log_stream() {
    let Some(engine) = Engine::find() else { return };
    let image = Image::nodejs(engine);
    let folder = tempfile::tempdir().expect("a folder");
    // The proxy hides the log file, so the back end falls back to the stream.
    let proxy = Proxy::start(folder.path());
    for socket in [SOCKET.to_owned(), proxy.path.display().to_string()] {
        let fixture = docker::Fixture::with(engine, &[("nodejs:20", &image)], |config| config.socket = socket).await;
        check(&docker::subject(&fixture, "nodejs:20", &|_| None), NODEJS).await;
        fixture.stop().await;
    }
}

#[tokio::test]
async fn an_action_loop_loses_no_output() {
    let fixture = Fixture::start().await;
    check(&executables::subject(&fixture, false), ACTION_LOOP).await;
    fixture.stop().await;
}

#[tokio::test]
async fn the_last_line_of_a_script_that_times_out_is_logged() {
    let fixture = Fixture::start().await;
    let mut running = Running::start(&executables::subject(&fixture, true)).await;
    let script = text("#!/bin/sh\necho '{\"step\":1}'\necho '[INFO] halfway'\nsleep 1000");
    assert_eq!(running.init(&script, LONG).await, InitVerdict::Initialized);
    let finished = running.run_with(json!({}), TIMEOUT, AnswerLimits::default(), ByteSize::mib(1)).await;
    assert_eq!(finished.lines(), ["stdout: {\"step\":1}", "stdout: [INFO] halfway", WARNING]);
    running.destroy().await;
    fixture.stop().await;
}

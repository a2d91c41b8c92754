use std::{process::Command, sync::OnceLock, time::Duration};

use protocol::{ActivationStatus, ByteSize};
use serde_json::{Value, json};
use whisp_containers::{
    backend::{Backend, ContainerRequest, ContainerSpec, CreateError},
    runtime::InitVerdict,
};

use crate::{
    suite::{Program, Running, Subject, run_all},
    support::{Fixture, binary, compile, noise, targz, text, zip},
};

const LONG: Duration = Duration::from_secs(60);
const NO_BINARY: &str = "The action failed to generate or locate a binary. See logs for details.";
const CANNOT_START: &str = "Cannot start action. Check logs for details.";

/// One executable for all programs of the ActionLoop protocol: the first argument of its `main` is told by a file
/// beside it. A script, so that the test needs no compiler; compiled ones have tests of their own.
const LOOP: &str = r#"#!/usr/bin/python3
import json, os, sys, time
program = open(os.path.join(os.path.dirname(os.path.abspath(sys.argv[0])), 'program')).read()
answers = os.fdopen(3, 'w')
for line in sys.stdin:
    request = json.loads(line)
    for key, value in request.items():
        if key != 'value': os.environ['__OW_' + key.upper()] = value
    args = result = request['value']
    if program == 'Echo':
        print('hello stdout', flush=True)
        print('hello stderr', file=sys.stderr, flush=True)
    if program == 'Repeat': result = {'text': 'x' * args['n']}
    if program == 'Scalar': result = 5
    if program == 'ApplicationError': result = {'error': 'planned', 'other': 1}
    if program == 'Exit' and 'exit' in args: sys.exit(3)
    if program == 'Hang' and 'hang' in args: time.sleep(1000)
    if program == 'ExhaustMemory':
        taken = []
        while True: taken.append(b'x' * (1 << 20))
    if program == 'Flood':
        for _ in range(args['lines']): print('y' * 100)
        result = {}
        sys.stdout.flush()
    if program == 'Environment': result = {name: os.environ.get(name) for name in args['names']}
    answers.write(json.dumps(result) + '\n')
    answers.flush()
"#;

fn loop_code(program: Program) -> Option<(String, bool)> {
    let name = format!("{program:?}");
    // There is nothing to acknowledge, so nothing in `/init` can hang, and a process that ends a moment after its start
    // has been initialized.
    (!matches!(program, Program::HangInInit | Program::ExitInInit))
        .then(|| binary(zip(&[("exec", LOOP.as_bytes()), ("program", name.as_bytes())])))
}

/// The same for a process per activation.
fn skeleton_code(program: Program) -> Option<(String, bool)> {
    let body = match program {
        Program::Echo => "echo hello stdout; echo hello stderr >&2; cat; echo",
        Program::Scalar => "echo 5",
        Program::ApplicationError => "echo '{\"error\": \"planned\"}'",
        Program::Hang => "case \"$1\" in *hang*) sleep 1000;; esac; cat; echo",
        Program::Flood => {
            "n=$(printf %s \"$1\" | tr -dc 0-9); y=$(printf 'y%.0s' $(seq 100)); yes $y | head -n $n; echo '{}'"
        }
        Program::ExhaustMemory => "exec tail /dev/zero",
        Program::Repeat | Program::Exit | Program::HangInInit | Program::ExitInInit | Program::Environment => {
            return None;
        }
    };
    Some(text(&format!("#!/bin/sh\n{body}\n")))
}

pub fn subject<'a>(fixture: &'a Fixture, skeleton: bool) -> Subject<'a> {
    Subject {
        backend: &fixture.backend,
        kind: if skeleton { "blackbox" } else { "go:1.20" },
        image: skeleton.then_some("openwhisk/dockerskeleton"),
        memory: ByteSize::mib(128),
        code: if skeleton { &skeleton_code } else { &loop_code },
        limits_memory: !skeleton,
        exited: "command exited",
        exited_in_init: CANNOT_START,
    }
}

#[tokio::test]
async fn the_contract_holds_for_action_loops() {
    for sandboxed in [true, false] {
        let fixture = Fixture::with_sandbox(sandboxed).await;
        run_all(&subject(&fixture, false)).await;
        fixture.stop().await;
    }
}

#[tokio::test]
async fn the_contract_holds_for_a_process_per_activation() {
    for sandboxed in [true, false] {
        let fixture = Fixture::with_sandbox(sandboxed).await;
        run_all(&subject(&fixture, true)).await;
        fixture.stop().await;
    }
}

pub async fn once(subject: &Subject<'_>, code: (String, bool), arguments: Value) -> (ActivationStatus, Value, String) {
    let mut running = Running::start(subject).await;
    let outcome = match running.init(&code, LONG).await {
        InitVerdict::Failed { response, .. } => {
            let result = response.result.expect("a result").read().expect("JSON");
            (response.status, result, running.failed_logs().await.join("\n"))
        }
        InitVerdict::Initialized => {
            let finished = running.run(arguments).await;
            (finished.response.status, finished.result(), finished.lines().join("\n"))
        }
        InitVerdict::Reschedule => panic!("rescheduled"),
    };
    running.destroy().await;
    outcome
}

const C: &str = r#"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
int main(void) {
    FILE *answers = fdopen(3, "w");
    char *line = NULL; size_t size = 0; int n = 0;
    while (getline(&line, &size, stdin) > 0) {
        printf("run %d, path %s\n", ++n, getenv("PATH") ? "set" : "unset"); fflush(stdout);
        fprintf(answers, "{\"length\":%zu,\"greeting\":\"%s\"}\n", strlen(line), getenv("GREETING")); fflush(answers);
    }
}
"#;

const RUST: &str = r#"
use std::{fs::File, io::{stdin, BufRead, Write}, os::fd::FromRawFd};
fn main() {
    let mut answers = unsafe { File::from_raw_fd(3) };
    if std::env::var_os("__OW_WAIT_FOR_ACK").is_some() { writeln!(answers, "{{\"ok\":true}}").unwrap(); }
    for line in stdin().lock().lines() { writeln!(answers, "{{\"bytes\":{}}}", line.unwrap().len()).unwrap(); }
}
"#;

const GO: &str = r#"
package main
import ("bufio"; "encoding/json"; "os")
func main() {
    answers := os.NewFile(3, "answers")
    input := bufio.NewReader(os.Stdin)
    for {
        line, err := input.ReadBytes('\n')
        if err != nil { return }
        var request map[string]interface{}
        if json.Unmarshal(line, &request) != nil { return }
        answer, _ := json.Marshal(map[string]interface{}{"got": request["value"], "id": request["activation_id"]})
        answers.Write(append(answer, '\n'))
    }
}
"#;

/// The C program, compiled once.
fn c_program() -> &'static [u8] {
    static PROGRAM: OnceLock<Vec<u8>> = OnceLock::new();
    PROGRAM.get_or_init(|| {
        let folder = tempfile::tempdir().expect("a folder");
        let (source, output) = (folder.path().join("a.c"), folder.path().join("exec"));
        std::fs::write(&source, C).expect("a source file");
        compile(Command::new("gcc").args(["-O1", "-o"]).args([&output, &source]), &output)
    })
}

#[tokio::test]
async fn compiled_c_runs_from_every_wrapping() {
    let fixture = Fixture::start().await;
    let subject = subject(&fixture, false);
    let program = c_program();
    let files = [("exec", program), ("data", b"x".as_slice())];
    for code in [binary(program), binary(zip(&files)), binary(targz(&files))] {
        let mut running = Running::start(&subject).await;
        assert_eq!(running.init(&code, LONG).await, InitVerdict::Initialized);
        for n in 1..4 {
            let finished = running.run(json!({})).await;
            assert_eq!(finished.result()["greeting"], "hé");
            assert_eq!(finished.lines(), [format!("stdout: run {n}, path unset")]);
            // The answer is the action's line, with its end.
            assert!(finished.response.size > Some(20));
        }
        running.destroy().await;
    }
    fixture.stop().await;
}

#[tokio::test]
async fn what_follows_an_answer_is_not_the_next_one() {
    const TALKS: &str =
        "#!/bin/sh\nn=0\nwhile read -r line; do n=$((n + 1)); printf '{\"n\":%s}\\n\\n{\"n\":0}\\n' $n >&3; done\n";
    let fixture = Fixture::start().await;
    let mut running = Running::start(&subject(&fixture, false)).await;
    assert_eq!(running.init(&binary(zip(&[("exec", TALKS.as_bytes())])), LONG).await, InitVerdict::Initialized);
    for n in 1..4 {
        assert_eq!(running.run(json!({})).await.result(), json!({ "n": n }));
    }
    running.destroy().await;
    fixture.stop().await;
}

/// Runs `startup`, then echoes each request.
fn echo_after(startup: &str) -> String {
    format!("#!/bin/sh\n{startup}\nwhile read -r line; do sleep 0.05; printf '%s\\n' \"$line\" >&3; done\n")
}

#[tokio::test]
async fn output_before_the_first_read_is_not_a_result() {
    let startups = [
        r#"echo '{"ok":true}' >&3"#,
        r#"sleep 0.2; echo '{ "ok": true}' >&3"#,
        r#"sleep 0.2; echo '{"ok":true}' >/proc/self/fd/3"#,
        r#"printf '{"ok"' >&3; sleep 0.2; printf ':true}\n\n{"ready":1}\n' >&3"#,
        "sleep 0.2; head -c 300000 /dev/zero >&3",
        "sleep 0.2",
    ];
    let fixture = Fixture::start().await;
    // The second request size exceeds the capacity of a pipe.
    for (startup, size) in startups.into_iter().flat_map(|startup| [(startup, 0), (startup, 70_000)]) {
        let mut running = Running::start(&subject(&fixture, false)).await;
        assert_eq!(running.init(&text(&echo_after(startup)), LONG).await, InitVerdict::Initialized);
        for caller in 0..3 {
            let arguments = json!({"caller": caller, "padding": "x".repeat(size)});
            let result = running.run(arguments.clone()).await.result();
            assert!(result["value"] == arguments, "{startup}: caller {caller} got {:.200}", result.to_string());
        }
        running.destroy().await;
    }
    fixture.stop().await;
}

#[tokio::test]
async fn a_result_may_look_like_an_acknowledgement() {
    let fixture = Fixture::start().await;
    let script = "#!/bin/sh\nsleep 0.2\nwhile read -r line; do echo '{\"ok\":true}' >&3; done\n";
    let (status, result, logs) = once(&subject(&fixture, false), text(script), json!({})).await;
    assert_eq!((status, result), (ActivationStatus::Success, json!({"ok": true})), "{logs}");
    fixture.stop().await;
}

#[tokio::test]
async fn a_small_first_request_arrives_in_one_read() {
    let fixture = Fixture::start().await;
    let script = "#!/bin/sh\nexec dd bs=65536 count=1 >&3\n";
    let (_, result, logs) = once(&subject(&fixture, false), text(script), json!({"n": 1})).await;
    assert_eq!(result["value"], json!({"n": 1}), "{logs}");
    fixture.stop().await;
}

#[tokio::test]
async fn a_program_that_exits_without_reading_fails() {
    let fixture = Fixture::start().await;
    for script in ["#!/bin/sh\nexit 1", "#!/bin/sh\nsleep 0.2; echo '{\"ok\":true}' >&3"] {
        let (status, result, logs) = once(&subject(&fixture, false), text(script), json!({})).await;
        assert_eq!(status, ActivationStatus::DeveloperError, "{result} {logs}");
        // As in OpenWhisk, the text depends on whether `/init` or `/run` notices the exit.
        assert!(result["error"] == CANNOT_START || result["error"] == "command exited", "{result}");
    }
    fixture.stop().await;
}

#[tokio::test]
async fn a_20_mb_archive_works() {
    let fixture = Fixture::start().await;
    let subject = Subject { memory: ByteSize::mib(256), ..subject(&fixture, false) };
    let archive = zip(&[("exec", c_program()), ("noise", &noise(20 << 20))]);
    let (status, result, logs) = once(&subject, binary(archive), json!({})).await;
    assert_eq!((status, &result["greeting"]), (ActivationStatus::Success, &json!("hé")), "{logs}");
    fixture.stop().await;
}

#[tokio::test]
async fn compiled_rust_and_go_run() {
    let fixture = Fixture::start().await;
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name);
    std::fs::write(path("a.rs"), RUST).expect("a source file");
    let rust = compile(
        Command::new("rustc").args(["--edition", "2021", "-C", "debuginfo=0", "-o"]).args([path("rust"), path("a.rs")]),
        &path("rust"),
    );
    let rust_subject = Subject { kind: "rust:1.34", ..subject(&fixture, false) };
    let (status, result, logs) = once(&rust_subject, binary(zip(&[("exec", &rust)])), json!({})).await;
    assert_eq!(status, ActivationStatus::Success, "{result} {logs}");
    assert!(result["bytes"].as_u64() > Some(100));

    std::fs::write(path("a.go"), GO).expect("a source file");
    let cache = whisp_testkit::cache::root().join("go");
    let go = compile(
        Command::new("go")
            .args(["build", "-o"])
            .args([path("go"), path("a.go")])
            .envs([("GOCACHE", cache.as_os_str()), ("GOFLAGS", "-mod=mod".as_ref()), ("GO111MODULE", "off".as_ref())])
            .env("CGO_ENABLED", "0"),
        &path("go"),
    );
    let (status, result, logs) =
        once(&subject(&fixture, false), binary(zip(&[("exec", &go)])), json!({"x": [1, "é"]})).await;
    assert_eq!(status, ActivationStatus::Success, "{result} {logs}");
    assert_eq!(result, json!({"got": {"x": [1, "é"]}, "id": "0123456789abcdef0123456789abcdef"}));
    fixture.stop().await;
}

#[tokio::test]
async fn what_is_no_executable_fails_in_the_words_of_the_reference() {
    let fixture = Fixture::start().await;
    let subject = subject(&fixture, false);
    let cases = [
        (text("package main"), NO_BINARY, "neither an executable nor an archive"),
        (binary(zip(&[("other", b"")])), NO_BINARY, "the archive holds no `exec`"),
        (binary(zip(&[("exec", b"#!/bin/sh\n"), ("../evil", b"")])), NO_BINARY, "outside of the action's folder"),
        (binary(zip(&[])), NO_BINARY, "the archive holds no `exec`"),
        (
            binary(zip(&[("a/exec", b"#!/bin/sh\n"), ("b/exec", b"#!/bin/sh\n")])),
            NO_BINARY,
            "the archive holds no `exec`",
        ),
        (binary(zip(&[("exec", b"\xcf\xfa\xed\xfe")])), NO_BINARY, "built for macOS; build it for Linux"),
        (binary(b"MZ\x90\0"), NO_BINARY, "built for Windows; build it for Linux"),
        (binary(zip(&[("exec", b"#!/no/such/interpreter\n")])), CANNOT_START, "cannot start action: "),
    ];
    for (code, error, log) in cases {
        let (status, result, logs) = once(&subject, code, json!({})).await;
        assert_eq!((status, result), (ActivationStatus::DeveloperError, json!({ "error": error })), "{logs}");
        assert!(logs.contains(log), "{log}: {logs}");
    }
    fixture.stop().await;
}

#[tokio::test]
async fn a_process_per_activation_that_fails_after_a_line_of_json_is_no_success() {
    let fixture = Fixture::start().await;
    let subject = subject(&fixture, true);
    for ending in ["exit 3", "kill -KILL $$"] {
        let script = format!("#!/bin/sh\necho '{{\"step\": 1}}'\n{ending}");
        let (status, result, logs) = once(&subject, text(&script), json!({})).await;
        assert_eq!(status, ActivationStatus::DeveloperError, "{ending}");
        assert_eq!(result, json!({"error": "The action did not exit successfully."}));
        assert!(logs.contains("stdout: {\"step\": 1}"), "{logs}");
    }
    let script = "#!/bin/sh\necho '{\"error\": \"planned\"}'\nexit 1";
    let (status, result, _) = once(&subject, text(script), json!({})).await;
    assert_eq!((status, result), (ActivationStatus::ApplicationError, json!({"error": "planned"})));
    fixture.stop().await;
}

#[tokio::test]
async fn a_process_per_activation_gets_its_argument_twice_and_its_context() {
    let fixture = Fixture::start().await;
    let subject = subject(&fixture, true);
    let script = "#!/bin/sh\nread -r input\necho \"first $__OW_ACTIVATION_ID $GREETING\"\n\
        if [ \"$1\" = \"$input\" ]; then echo '{\"same\": true}'; else echo '{\"same\": false}'; fi\n";
    let (_, result, logs) = once(&subject, text(script), json!({"a": "b c"})).await;
    assert_eq!(result, json!({"same": true}));
    assert_eq!(logs, "stdout: first 0123456789abcdef0123456789abcdef hé");
    // Longer than an argument may be.
    let script = "#!/bin/sh\nprintf '{\"arguments\": %d, \"bytes\": %d}' $# $(wc -c)";
    let (_, result, _) = once(&subject, text(script), json!({ "a": "x".repeat(200_000) })).await;
    assert_eq!(result, json!({"arguments": 0, "bytes": 200_008}));
    let (_, result, logs) = once(&subject, text("#!/bin/sh\necho one\necho no json"), json!({})).await;
    assert_eq!(result, json!({"error": "The action did not return a dictionary or array."}));
    assert!(logs.starts_with("stdout: one\nstdout: no json\n"), "{logs}");
    let (_, result, _) = once(&subject, text(""), json!({})).await;
    assert_eq!(result, json!({"error": "This is a stub action. Replace it with custom logic."}));
    fixture.stop().await;
}

#[tokio::test]
async fn scripts_saved_on_windows_run() {
    let fixture = Fixture::start().await;
    let per_activation = "#!/bin/sh\nif true; then\n  echo '{\"ran\":true}'\nfi\n";
    let looping = "#!/bin/sh\nwhile read -r line; do\n  echo '{\"ran\":true}' >&3\ndone\n";
    for (skeleton, script) in [(true, per_activation), (false, looping)] {
        let crlf = script.replace('\n', "\r\n");
        for code in [
            text(&crlf),
            text(&format!("\u{feff}{script}")),
            binary(zip(&[("exec", format!("\u{feff}{crlf}").as_bytes())])),
        ] {
            let (_, result, logs) = once(&subject(&fixture, skeleton), code.clone(), json!({})).await;
            assert_eq!(result, json!({"ran": true}), "{code:?}: {logs}");
        }
    }
    fixture.stop().await;
}

#[tokio::test]
async fn a_zipped_folder_runs_in_that_folder() {
    let fixture = Fixture::start().await;
    let script = b"#!/bin/sh\necho \"[\\\"${PWD##*/}\\\", $(cat data), $(cat /action/data)]\"";
    let archive = zip(&[("app/exec", script), ("app/data", b"7"), ("__MACOSX/app/._exec", b""), (".git/HEAD", b"")]);
    let (_, result, logs) = once(&subject(&fixture, true), binary(archive), json!({})).await;
    assert_eq!(result, json!(["app", 7, 7]), "{logs}");
    fixture.stop().await;
}

#[tokio::test]
async fn prepared_code_runs_in_its_directory() {
    let fixture = Fixture::with_sandbox(false).await;
    let report = r#"echo "[\"${PWD##*/}\", $(cat data)]""#;
    for (skeleton, script) in [(true, report.to_owned()), (false, format!("read -r line; {report} >&3; read -r line"))]
    {
        let parent = tempfile::tempdir().expect("a folder");
        let directory = parent.path().join("prepared");
        std::fs::create_dir(&directory).expect("a folder");
        std::fs::write(directory.join("exec"), format!("#!/bin/sh\n{script}\n")).expect("a script");
        std::fs::write(directory.join("data"), "7").expect("a file");
        let mut running = Running::start(&subject(&fixture, skeleton)).await;
        let body = json!({"value": {"code": "", "binary": true}, "prepared": {"directory": directory}});
        assert_eq!(running.init_body(&body, LONG).await, InitVerdict::Initialized);
        assert_eq!(running.run(json!({})).await.result(), json!(["prepared", 7]));
        running.destroy().await;
    }
    fixture.stop().await;
}

#[tokio::test]
async fn a_precompiled_program_gets_the_environment_it_was_built_for() {
    let fixture = Fixture::start().await;
    let script = b"#!/bin/sh\nwhile read -r line; do echo \"[\\\"$__OW_EXECUTION_ENV\\\"]\" >&3; done";
    let archive = zip(&[("exec", script), ("exec.env", b"openwhisk/action-golang-v1.20\n")]);
    let (_, result, logs) = once(&subject(&fixture, false), binary(archive), json!({})).await;
    assert_eq!(result, json!(["openwhisk/action-golang-v1.20"]), "{logs}");
    fixture.stop().await;
}

#[tokio::test]
async fn images_that_need_docker_are_refused_clearly() {
    let fixture = Fixture::start().await;
    let spec = ContainerSpec {
        name: "wsktest_image".into(),
        kind: "blackbox".into(),
        image: Some("someone/image:1".into()),
        memory: ByteSize::mib(128),
        env: Vec::new(),
    };
    match fixture.backend.start(ContainerRequest::function(spec)).await {
        Err(CreateError::Developer(text)) => assert!(text.contains("'someone/image:1' needs Docker"), "{text}"),
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("it has no Docker"),
    }
    fixture.stop().await;
}

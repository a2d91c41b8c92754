//! Responses that a Whisp node gives late or never, from a scripted server.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    thread,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use cluster_tests::client_command::{ClientCommand, Finished};
use serde_json::{Value, json};

use super::{program, words};

/// Runs `line` against a host that answers with each status and body in turn. Returns the request lines too.
pub(crate) fn run(line: &str, responses: &[(&'static str, &'static str)]) -> (Finished, Vec<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let (sender, requests) = std::sync::mpsc::channel();
    let responses = responses.to_vec();
    thread::spawn(move || {
        for (status, body) in responses {
            let mut stream = BufReader::new(listener.accept().unwrap().0);
            let head: Vec<String> = (&mut stream).lines().map(Result::unwrap).take_while(|it| !it.is_empty()).collect();
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            stream.read_exact(&mut vec![0; length.unwrap_or(0)]).unwrap();
            sender.send(head[0].trim_end_matches(" HTTP/1.1").to_owned()).unwrap();
            let headers = format!("connection: close\r\nlocation: /moved\r\ncontent-length: {}", body.len());
            stream.get_mut().write_all(format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}").as_bytes()).unwrap();
        }
    });
    let user = ClientCommand::unconfigured(program());
    user.write(".wskprops", format!("APIHOST=http://{address}\nAUTH=a:b\n"));
    (user.run(&words(line)), requests.try_iter().collect())
}

#[test]
fn an_unfinished_blocking_invocation_exits_with_202() {
    let (finished, _) = run("action invoke slow -r", &[("202 Accepted", r#"{"activationId": "abc"}"#)]);
    assert_eq!((finished.code, finished.stdout.as_str()), (202, ""));
    assert_eq!(finished.stderr, "ok: invoked /_/slow, but the request has not yet finished, with id abc\n");
}

#[test]
fn an_ordered_rule_is_not_sent_to_a_host_that_would_ignore_the_order() {
    let (finished, requests) = run("rule create r t a --ordered", &[("404 Not Found", "{}"), ("200 OK", "{}")]);
    assert!(finished.code == 1 && finished.stderr.contains("needs a host with Whisp"), "{finished:?}");
    assert_eq!(requests, ["GET /api/v1/namespaces/_/ordering-keys?count=true"]);
}

#[test]
fn a_filter_that_openwhisk_would_ignore_is_an_error() {
    let (finished, _) = run("activation list --min-duration 1s", &[("404 Not Found", "{}")]);
    assert!(finished.code == 1 && finished.stderr.contains("--min-duration needs a host with Whisp"), "{finished:?}");
}

#[test]
fn an_older_whisp_is_refused() {
    let builds = [("200 OK", r#"["guest"]"#), ("200 OK", r#"{"available": true, "plans": true}"#)];
    let search = [("200 OK", r#"{"activations": [{"activationId": "a"}], "next": null}"#)];
    for (line, responses) in [("app deploy shop", &builds[..]), ("activation list --errors", &search[..])] {
        let (finished, _) = run(line, responses);
        assert!(finished.code == 1 && finished.stdout.is_empty(), "{finished:?}");
        assert!(finished.stderr.contains("too old: this client needs a host with Whisp 0.7.0"), "{finished:?}");
    }
}

#[test]
fn redirects_and_pages_of_other_servers_give_one_line() {
    for (status, code, message) in [
        ("302 Found", 46, "redirects are not followed"),
        ("200 OK", 1, "check the API host"),
        ("502 Bad Gateway", 246, "The host answered 502 Bad Gateway"),
    ] {
        let (finished, requests) = run("action invoke a -b", &[(status, "<html>\n</html>"), ("200 OK", "{}")]);
        assert_eq!((finished.code, finished.stderr.lines().count(), requests.len()), (code, 1, 1), "{finished:?}");
        assert!(finished.stderr.contains(message), "{finished:?}");
    }
}

#[test]
fn a_trigger_is_kept_while_its_feed_cannot_be_invoked() {
    let trigger = r#"{"annotations": [{"key": "feed", "value": "/n/feed"}]}"#;
    let throttled = ("429 Too Many Requests", r#"{"error": "Too many requests", "code": "t"}"#);
    let unused = ("200 OK", r#"{"dependents": []}"#);
    let (finished, requests) = run("trigger delete t", &[("200 OK", trigger), unused, throttled, ("200 OK", "{}")]);
    assert_eq!(finished.code, 173, "{finished:?}");
    assert_eq!(requests[2..], ["POST /api/v1/namespaces/n/actions/feed?blocking=true"]);
}

#[test]
fn redriving_all_dead_letters_waits_for_a_throttled_one() {
    let letters = (
        "200 OK",
        r#"[{"activationId": "a", "action": "n/x", "failed": 1}, {"activationId": "b", "action": "n/x", "failed": 2}]"#,
    );
    let throttled = ("429 Too Many Requests", r#"{"error": "Too many requests", "code": "t"}"#);
    let accepted = ("202 Accepted", r#"{"activationId": "new"}"#);
    let (finished, requests) = run("dlq redrive --all", &[letters, throttled, throttled, accepted, accepted]);
    assert_eq!((finished.code, finished.stderr.lines().count()), (0, 1), "{finished:?}");
    let expected = ["a", "a", "a", "b"].map(|id| format!("POST /api/v1/namespaces/_/dead-letters/{id}/redrive"));
    assert_eq!(requests[1..], expected);
}

#[test]
fn refresh_prints_the_changed_bindings() {
    let (finished, requests) = run("package refresh /n", &[("200 OK", r#"{"added": ["a"], "deleted": ["b"]}"#)]);
    assert_eq!(requests, ["POST /api/v1/namespaces/n/packages/refresh"]);
    assert_eq!(
        finished.stdout,
        "'n' refreshed successfully\ncreated bindings:\na\nupdated bindings:\ndeleted bindings:\nb\n"
    );
}

#[test]
fn a_task_fails_if_its_stdout_may_be_masked_or_mixed() {
    let id = "0".repeat(32);
    let task = |state: &str, next: Option<&str>| {
        json!({ "id": id, "app": "shop", "process": "run", "command": "", "version": "0.0.1", "subject": "s",
            "state": state, "timeoutMs": 1, "start": 1, "nextAttempt": next })
    };
    let page = |task: Value, text: &str, masked: Option<bool>| {
        let output = json!([{ "stream": "stdout", "data": STANDARD.encode(text) }]);
        json!({ "done": task["state"] != "running", "task": task, "output": output, "offset": 1, "gap": false, "masked": masked })
    };
    let (running, succeeded) = (|text| page(task("running", None), text, None), || task("succeeded", None));
    for (pages, code) in [
        (vec![running("work*"), page(succeeded(), "** ticket", None)], 125),
        (vec![page(succeeded(), "* a ** b", None)], 0),
        (vec![page(succeeded(), "***", Some(false))], 0),
        (vec![running("a"), page(task("failed", Some(&id)), "", None), page(succeeded(), "ab", Some(false))], 125),
    ] {
        let bodies = [json!(["guest"]), succeeded()].into_iter().chain(pages);
        let responses: Vec<_> = bodies.map(|body| ("200 OK", &*body.to_string().leak())).collect();
        let (finished, requests) = run(&format!("app attach shop {id}"), &responses);
        assert_eq!((finished.code, requests.len()), (code, responses.len()), "{finished:?} {requests:?}");
    }
}

//! The forms that a launcher serves: fetch, Lambda, ASGI and WSGI. Their code is in `inputs/forms`.

use std::io::{Cursor, Read, Write};

use cluster_tests::{
    apps::{TIMEOUT, Visitor, definition, deploy, read_until, roll_out},
    archive::{Zip, input_text},
    client::Api,
    client_command::ClientCommand,
    node::{Options, TestNode, program},
    wait,
};
use reqwest::{
    Method,
    blocking::{Body, Response},
};
use serde_json::{Value, json};

const NODEJS: &str = "nodejs:default";
const PYTHON: &str = "python:default";

fn start(config: &str) -> (TestNode, Api) {
    let config = format!("[containers]\nprewarm = []\n{config}");
    let node = TestNode::start(program(), Options { config, ..Options::default() });
    let api = node.api();
    (node, api)
}

fn files() -> Zip {
    let paths = [
        "fetch.mjs",
        "src/lambda.cjs",
        "src/lambda_function.py",
        "src/lambda_logging.py",
        "src/asgi.py",
        "src/wsgi.py",
    ];
    let text = |path: &str| input_text(&format!("forms/{}", path.trim_start_matches("src/")));
    paths.into_iter().fold(Zip::default(), |zip, path| zip.file(path, 0o644, text(path)))
}

fn app(kind: &str, form: &str, entry: &str) -> Value {
    definition(kind, files(), json!({ "form": form, "entry": entry }))
}

fn serve(node: &TestNode, name: &str, definition: &Value) -> Visitor {
    deploy(&node.api(), name, definition);
    Visitor::new(node.address(), name)
}

fn post(visitor: &Visitor, path: &str, body: impl Into<Body>) -> Response {
    visitor.request(Method::POST, path).body(body).send().unwrap()
}

fn chunked(length: usize) -> Body {
    Body::new(Cursor::new(vec![7; length]))
}

fn cookies(response: &Response) -> Vec<&str> {
    response.headers().get_all("set-cookie").iter().map(|value| value.to_str().unwrap()).collect()
}

#[track_caller]
fn assert_fails(response: Response) {
    let body = format!("Bad Gateway\ncode: {}\n", response.headers()["x-request-id"].to_str().unwrap());
    assert_eq!((response.status().as_u16(), response.text().unwrap()), (502, body));
}

#[test]
fn a_fetch_handler_streams_and_survives_its_errors() {
    let (node, _) = start("");
    let mut fetch = app(NODEJS, "fetch", "fetch.mjs");
    fetch["parameters"] = json!([{ "key": "GREETING", "value": "hello" }]);
    let visitor = serve(&node, "fetch", &fetch);

    let about = visitor.request(Method::GET, "/about?a=%20").header("x-long", "a".repeat(20_000)).send().unwrap();
    assert_eq!((about.status().as_u16(), cookies(&about)), (201, vec!["a=1", "b=2"]));
    let expected = json!({ "url": visitor.url("/about?a=%20"), "client": "127.0.0.1", "greeting": "hello" });
    assert_eq!(about.json::<Value>().unwrap(), expected);
    assert_eq!(visitor.get("/empty").status(), 204);
    assert_eq!(post(&visitor, "/ignore", vec![0; 100_000]).text().unwrap(), "ignored");

    // Each chunk returns before the next is sent.
    let mut echo = visitor.send_head("POST", "/echo", "transfer-encoding: chunked\r\n");
    for word in ["one", "two"] {
        write!(echo, "3\r\n{word}\r\n").unwrap();
        assert!(!read_until(&mut echo, word).contains("x-whisp-wait-until"));
    }
    drop(echo);

    read_until(&mut visitor.get("/endless"), "first\n");
    let events = json!(["aborted", "cancelled"]);
    wait::until(TIMEOUT, "the handler to see the disconnect", || visitor.json("/events") == events);

    assert!(visitor.get("/broken").read_to_end(&mut Vec::new()).is_err());
    assert_fails(visitor.get("/broken-early"));
    assert_fails(visitor.get("/throw"));
    assert_fails(visitor.get("/wrong"));
    assert_eq!(visitor.json("/events"), events, "the process was replaced");
}

#[test]
fn lambda_handlers_get_function_url_events() {
    let (node, api) = start("");
    for (name, kind, entry) in
        [("nodejs", NODEJS, "src/lambda.handler"), ("python", PYTHON, "src/lambda_function.handler")]
    {
        let visitor = serve(&node, name, &app(kind, "lambda", entry));
        assert_eq!(api.get(&format!("/actions/{name}")).expect(200)["limits"]["concurrency"], 1);

        let request = visitor.request(Method::POST, "/a%20b?x=1&x=2&y=%C3%A9").header("cookie", "a=1; b=2");
        let got: Value = request.body(vec![255]).send().unwrap().json().unwrap();
        let (event, context) = (&got["event"], &got["event"]["requestContext"]);
        for (found, expected) in [
            (&event["rawPath"], json!("/a%20b")),
            (&event["queryStringParameters"], json!({ "x": "1,2", "y": "é" })),
            (&event["cookies"], json!(["a=1", "b=2"])),
            (&event["body"], json!("/w==")),
            (&event["isBase64Encoded"], json!(true)),
            (&event["headers"]["x-whisp-deadline"], Value::Null),
            (&context["http"]["sourceIp"], json!("127.0.0.1")),
            (&context["domainName"], json!(format!("{name}.localhost"))),
            (&got["id"], event["headers"]["x-request-id"].clone()),
            (&got["name"], json!(name)),
            (&got["memory"], json!("256")),
        ] {
            assert_eq!(*found, expected, "{got}");
        }
        assert!((1..=60_000).contains(&got["remaining"].as_u64().unwrap()), "{got}");

        let returning = |result: Value| visitor.request(Method::POST, "/return").json(&result).send().unwrap();
        let full = returning(json!({ "statusCode": 201, "headers": { "Content-Type": "image/png" },
            "cookies": ["a=1", "b=2"], "body": "/w==", "isBase64Encoded": true }));
        assert_eq!((full.status().as_u16(), cookies(&full)), (201, vec!["a=1", "b=2"]));
        assert_eq!(full.headers()["content-type"], "image/png");
        assert_eq!(full.bytes().unwrap()[..], [255]);
        let plain = returning(json!({ "body": 1 }));
        assert_eq!(plain.headers()["content-type"], "application/json");
        assert_eq!(plain.json::<Value>().unwrap(), json!({ "body": 1 }));

        assert_fails(visitor.get("/throw"));
        assert_fails(returning(json!({ "statusCode": 99 })));
        assert_fails(returning(json!({ "statusCode": 200, "headers": { "a": "b\r\nc: d" } })));
        assert_fails(returning(json!({ "statusCode": 200, "body": "<p>", "isBase64Encoded": true })));
        assert_eq!(post(&visitor, "/", chunked((6 << 20) + 1)).status(), 413, "{name}");
    }
    let visitor = serve(&node, "callback", &app(NODEJS, "lambda", "src/lambda.withCallback"));
    assert_eq!(visitor.json("/"), "called back");
    assert_fails(visitor.get("/throw"));
}

#[test]
fn lambda_handlers_log_with_the_levels_and_formats_of_aws() {
    let (node, _) = start("");
    let user = ClientCommand::new(&node);
    let (nodejs, python) = ((NODEJS, "src/lambda.logging"), (PYTHON, "src/lambda_logging.handler"));
    let (info, as_json) = (("AWS_LAMBDA_LOG_LEVEL", "info"), ("AWS_LAMBDA_LOG_FORMAT", "JSON"));
    let own_format = "logging.basicConfig(level='INFO', format='%(aws_request_id)s: %(message)s')";
    for (name, (kind, entry), env, expected) in [
        ("root", python, vec![("SETUP", "log.setLevel('INFO')")], "Z ID paid $LATEST"),
        ("basic", python, vec![("SETUP", "logging.basicConfig(level='INFO')")], "Z ID paid $LATEST"),
        ("own", python, vec![("SETUP", own_format)], "ID: paid $LATEST"),
        ("python", python, vec![info, as_json], r#""requestId": "ID", "errorType": "ValueError""#),
        ("plain", nodejs, vec![info], "failed RangeError: cause"),
        ("text", nodejs, vec![info, ("AWS_LAMBDA_LOG_FORMAT", "Text")], "Z ID INFO paid $LATEST"),
        ("nodejs", nodejs, vec![info, as_json], r#""level":"INFO","requestId":"ID","message":"paid $LATEST""#),
    ] {
        let mut app = app(kind, "lambda", entry);
        app["parameters"] =
            env.iter().map(|(key, value)| json!({ "key": key, "value": value, "init": true })).collect();
        let id = serve(&node, name, &app).json("/");
        let log = wait::eventually(TIMEOUT, "the handler's lines", || {
            let log = user.ok(&["app", "logs", name, "-n", "100"]);
            let log = log.replace(id.as_str().unwrap(), "ID").replace('\t', " ");
            if log.contains("end of ID") && log.contains(expected) { Ok(log) } else { Err(log) }
        });
        assert!(!log.contains("detail"), "{log}");
    }
}

#[test]
fn a_python_entry_in_a_subfolder_finds_its_neighbours() {
    let (node, _) = start("");
    let code = "import near\nfrom . import near as relative\ndef handler(event, context): return [near.n, relative.n]";
    let files = Zip::default().file("app/app.py", 0o644, code).file("app/near.py", 0o644, "n = 1");
    let nested = definition(PYTHON, files, json!({ "form": "lambda", "entry": "app.app.handler" }));
    assert_eq!(serve(&node, "nested", &nested).json("/"), json!([1, 1]));
}

#[test]
fn a_wrong_entry_fails_the_rollout_with_its_cause() {
    let (_node, api) = start("");
    for (number, (kind, form, entry, cause)) in [
        (NODEJS, "fetch", "missing.js", "it has no file 'missing.js'"),
        (NODEJS, "fetch", "src/lambda.cjs", "needs `export default { fetch"),
        (NODEJS, "lambda", "src/lambda.other", "exports no function 'other'"),
        (PYTHON, "lambda", "src/other.handler", "it has no module 'src.other'"),
        (PYTHON, "lambda", "src/asgi.app", "cannot be called with (event, context)"),
    ]
    .into_iter()
    .enumerate()
    {
        let failure = roll_out(&api, &format!("app{number}"), &app(kind, form, entry)).expect(502);
        assert!(failure["output"].to_string().contains(cause), "{failure}");
    }
}

/// Some of these install packages from the public registries.
mod slow {
    use std::time::Duration;

    use super::*;

    /// Builds `definition`, and returns the reply to its rollout.
    fn build(node: &TestNode, name: &str, definition: &Value, status: u16) -> Value {
        let api = Api::with_timeout(node.address(), node.key(), Duration::from_secs(300));
        api.put(&format!("/actions/{name}?build=true"), definition).expect(200);
        api.put(&format!("/hosts/{name}"), &json!({ "action": name })).expect(200);
        api.post(&format!("/rollouts/{name}?version=0.0.1"), &json!({})).expect(status)
    }

    fn build_and_serve(node: &TestNode, name: &str, definition: &Value) -> Visitor {
        build(node, name, definition, 200);
        Visitor::new(node.address(), name)
    }

    fn project(kind: &str, form: &str, entry: &str, files: [(&str, &str); 2]) -> Value {
        let zip = files.iter().fold(Zip::default(), |zip, (name, text)| zip.file(name, 0o644, text));
        definition(kind, zip, json!({ "form": form, "entry": entry }))
    }

    fn assert_describes_requests(visitor: &Visitor) {
        let expected = json!({ "scheme": "http", "client": "127.0.0.1", "length": 3 << 20, "started": true });
        assert_eq!(post(visitor, "/", chunked(3 << 20)).json::<Value>().unwrap(), expected);
        assert_eq!(visitor.get(&format!("/?{}", "a".repeat(7000))).status(), 200);
        assert_fails(visitor.get("/throw"));
    }

    #[test]
    fn an_asgi_app_has_a_lifespan_and_websockets() {
        let (node, _) = start("");
        let visitor = build_and_serve(&node, "asgi", &app(PYTHON, "asgi", "src/asgi:app"));
        assert_describes_requests(&visitor);
        let (mut socket, head) = visitor.upgrade("/");
        assert!(head.starts_with("HTTP/1.1 101"), "{head}");
        // A text frame with a mask of zeros.
        socket.write_all(b"\x81\x84\0\0\0\0ping").unwrap();
        read_until(&mut socket, "\x04ping");

        let failure = build(&node, "wrong", &app(PYTHON, "asgi", "src.wsgi:app"), 502);
        assert!(failure["output"].to_string().contains("Try the form wsgi"), "{failure}");
    }

    #[test]
    fn a_wsgi_app_has_threads_and_is_replaced_after_a_crash() {
        let (node, _) = start("");
        let visitor = build_and_serve(&node, "wsgi", &app(PYTHON, "wsgi", "src.wsgi:create()"));
        assert_describes_requests(&visitor);
        std::thread::scope(|scope| {
            scope.spawn(|| visitor.json("/meet"));
            visitor.json("/meet");
        });
        assert_eq!(post(&visitor, "/", chunked((32 << 20) + 1)).status(), 411);
        assert_eq!(post(&visitor, "/exit", "").status(), 502);
        wait::until(TIMEOUT, "another container", || visitor.get("/").status() == 200);
    }

    #[test]
    fn a_python_handler_that_times_out_is_replaced() {
        let (node, _) = start("");
        let mut hanging = app(PYTHON, "lambda", "src.lambda_function.handler");
        hanging["limits"] = json!({ "timeout": 3000 });
        let visitor = serve(&node, "hanging", &hanging);
        assert_eq!(visitor.get("/hang").status(), 504);
        assert_eq!(visitor.json("/")["name"], "hanging");
    }

    #[test]
    fn fastapi_runs_behind_mangum() {
        let (node, _) = start("");
        let code = "from fastapi import FastAPI, Request\nfrom mangum import Mangum\napp = FastAPI()\n\
                    @app.post('/items/{name}')\nasync def item(name: str, n: int, request: Request):\n    \
                    return [name, n, await request.json(), request.cookies]\nhandler = Mangum(app)\n";
        let files = [("main.py", code), ("requirements.txt", "fastapi\nmangum\n")];
        let visitor = build_and_serve(&node, "mangum", &project(PYTHON, "lambda", "main.handler", files));
        for n in 0..2 {
            let request = visitor.request(Method::POST, &format!("/items/a%20b?n={n}")).header("cookie", "a=1");
            let answer: Value = request.json(&json!({ "é": 1 })).send().unwrap().json().unwrap();
            assert_eq!(answer, json!(["a b", n, { "é": 1 }, { "a": "1" }]));
        }
    }

    #[test]
    fn hono_runs_from_typescript_with_its_line_numbers() {
        let (node, _) = start("");
        let code = "import { Hono } from 'hono';\ntype Unused = string;\n\n\
                    export default new Hono().get('/', (c) => c.json(new Error().stack));\n";
        let files = [("src/index.ts", code), ("package.json", r#"{"dependencies": {"hono": "^4"}}"#)];
        let stack = build_and_serve(&node, "hono", &project(NODEJS, "fetch", "src/index.ts", files)).json("/");
        assert!(stack.as_str().unwrap().contains("/src/index.ts:4:"), "{stack}");
    }

    #[test]
    fn a_background_task_keeps_an_asgi_container_busy() {
        let (node, api) = start("idle_timeout = \"3s\"\npause_grace = \"1s\"\n");
        let files = [("main.py", &*input_text("forms/background.py")), ("requirements.txt", "starlette")];
        let mut tasks = project(PYTHON, "asgi", "main:app", files);
        // With a grace period, uvicorn would also finish the task when its idle container is stopped.
        let no_grace = json!({ "key": "whisp-processes", "value": { "stopGraceMs": 0 } });
        tasks["annotations"].as_array_mut().unwrap().push(no_grace);
        let visitor = build_and_serve(&node, "tasks", &tasks);
        for kind in ["async", "blocking", "raw"] {
            let response = visitor.get(&format!("/{kind}"));
            assert!(!response.headers().contains_key("x-whisp-wait-until"));
            assert_eq!(response.text().unwrap(), "accepted");
            // Reading the state does not wake the container.
            let path = format!("//api/v1/state/containers/_/data/{kind}");
            wait::until(TIMEOUT, "the task to finish", || api.get(&path).status == 200);
        }
        let leaving = visitor.request(Method::GET, "/left").timeout(std::time::Duration::from_millis(500));
        leaving.send().unwrap_err();
        wait::until(TIMEOUT, "the handler to finish", || {
            api.get("//api/v1/state/containers/_/data/left").status == 200
        });
        let containers = || api.get("/appstats/tasks").expect(200)["containers"].take();
        wait::until(TIMEOUT, "the app to stop", || containers() == 0);
    }

    #[test]
    fn wait_until_keeps_a_container_busy() {
        let (node, api) = start("idle_timeout = \"3s\"\npause_grace = \"1s\"\n");
        let containers = |name: &str| api.get(&format!("/appstats/{name}")).expect(200)["containers"].take();
        let busy = serve(&node, "busy", &app(NODEJS, "fetch", "fetch"));
        assert_eq!(busy.get("/later").text().unwrap(), "accepted");
        // Without a grace period, the work ends with its container.
        let mut left = app(NODEJS, "fetch", "fetch");
        let no_grace = json!({ "key": "whisp-processes", "value": { "stopGraceMs": 0 } });
        left["annotations"].as_array_mut().unwrap().push(no_grace);
        let left = serve(&node, "left", &left);
        drop(left.get("/later-endless"));
        // An app that was used later is removed first.
        serve(&node, "idle", &app(NODEJS, "fetch", "fetch")).json("/events");
        wait::until(TIMEOUT, "the idle app to stop", || containers("idle") == 0);
        for visitor in [busy, left] {
            assert_eq!(visitor.get("/release").status(), 200);
            assert_eq!(visitor.json("/events"), json!(["finished"]));
        }
        wait::until(TIMEOUT, "the busy apps to stop", || containers("busy") == 0 && containers("left") == 0);
    }
}

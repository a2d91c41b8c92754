//! The actions that call other servers, against stand-ins, and the workers that run them.

use std::{
    io::ErrorKind,
    net::{Ipv4Addr, TcpListener},
};

use cluster_tests::{
    cluster::RELAXED,
    feeds::dev_options,
    machine,
    node::{Options, TestNode, program},
    proc, wait,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::{
    SYSTEM, TIMEOUT, error, invoke,
    stand_in::{self, loopback, response},
};

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}

#[test]
fn slack_gets_messages_and_its_credentials_stay_out_of_errors() {
    let node = TestNode::start(program(), dev_options());
    let api = node.api();
    let slack = stand_in::http(loopback(), |request| {
        match (request.line.as_str(), request.headers.get("authorization").map(String::as_str)) {
            ("POST /services/T0/hook-secret", None) => response(200, "ok"),
            ("POST /api/chat.postMessage", Some("Bearer xoxb-good")) => {
                response(200, r#"{"ok": true, "channel": "C1", "ts": "1.2", "message": {}}"#)
            }
            (_, Some(token)) => response(200, &json!({ "ok": false, "error": format!("invalid {token}") }).to_string()),
            (line, None) => response(404, &format!("no_service: {line}")),
        }
    });
    let url = |path: &str| format!("http://{}/{path}", slack.address);
    let sent = || serde_json::from_str::<Value>(&slack.received.try_recv().expect("a request").body).expect("JSON");

    let parameters = json!([{ "key": "url", "value": url("services/T0/hook-secret") }]);
    let binding = json!({ "binding": { "namespace": "whisk.system", "name": "slack" }, "parameters": parameters });
    api.put("/packages/team", &binding).expect(200);
    let message = json!({ "text": "a \"b\" & ü", "channel": "#ops", "attachments": [{ "text": "more" }] });
    assert_eq!(api.invoke("team/post", &message).expect(200)["response"]["result"], json!({}));
    assert_eq!(sent(), message);
    let host = format!("http://{}", node.address());
    let reply = ["action", "invoke", "team/post", "-r", "-p", "text", "1.10", "-p", "thread_ts", "1700000000.001700"];
    let mut cli = std::process::Command::new(program());
    let output = cli.env_clear().args(reply).args(["--apihost", &host, "--auth", node.key()]).output().expect("output");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(sent(), json!({ "text": "1.10", "thread_ts": "1700000000.001700" }));

    let mut arguments = json!({ "url": url("api/chat.postMessage"), "token": "xoxb-good", "text": "hi" });
    assert_eq!(invoke(&api, "slack/post", &arguments).expect(200), json!({ "channel": "C1", "ts": "1.2" }));
    assert_eq!(sent(), json!({ "text": "hi" }));
    arguments["token"] = "xoxb-secret".into();
    assert_eq!(error(&api, "slack/post", &arguments), "Slack refused the message: invalid Bearer [redacted]");

    let post = |url: String| error(&api, "slack/post", &json!({ "url": url, "text": "hi" }));
    assert_eq!(post(url("wrong-secret")), "Slack responded with status 404: no_service: POST /[redacted]");
    let untrusted = post(format!("https://{}/tls-secret", stand_in::untrusted_tls()));
    assert!(untrusted.contains("certificate") && !untrusted.contains("secret"), "{untrusted}");
    assert_eq!(post("file:///etc/passwd".to_owned()), "The parameter 'url' must be an http or https URL.");
    assert_eq!(error(&api, "slack/post", &json!({ "text": "hi" })), "No Webhook URL provided");
    assert_eq!(error(&api, "slack/post", &json!({ "url": url("") })), "No text provided");
    assert!(!node.log().contains("-secret"), "{}", node.log());
}

#[test]
fn weather_websocket_and_curl_call_their_servers() {
    let node = TestNode::start(program(), dev_options());
    let api = node.api();
    let site = stand_in::http(loopback(), |request| match request.line.split('?').next().unwrap_or_default() {
        "GET /meteo/v1/forecast" => response(200, r#"{"current": {"temperature_2m": 2.4}}"#),
        "GET /limited/v1/forecast" => response(429, r#"{"error": true, "reason": "Limit of key-1 exceeded"}"#),
        "GET /huge/v1/forecast" => response(200, &" ".repeat(2 << 20)),
        _ => response(200, "<p>a page</p>"),
    });
    let at = |path: &str| {
        let base = format!("http://{}/{path}", site.address);
        json!({ "baseUrl": base, "latitude": "52.52", "longitude": -13.4, "apiKey": "key-1" })
    };
    for (period, units, parts) in [
        (Value::Null, Value::Null, &["daily=weather_code%2C", "forecast_days=10&apikey=key-1"]),
        (json!("48hour"), json!("h"), &["hourly=temperature_2m%2C", "forecast_hours=48&wind_speed_unit=mph&apikey"]),
        (json!("current"), json!("e"), &["current=temperature_2m%2C", "temperature_unit=fahrenheit"]),
    ] {
        let mut arguments = at("meteo/");
        (arguments["timePeriod"], arguments["units"]) = (period, units);
        assert_eq!(invoke(&api, "weather/forecast", &arguments).expect(200)["current"]["temperature_2m"], 2.4);
        let line = site.received.try_recv().expect("a request").line;
        assert_contains(&line, "?latitude=52.52&longitude=-13.4&timezone=auto&");
        parts.iter().for_each(|part| assert_contains(&line, part));
    }
    let forecast = |arguments: &Value| error(&api, "weather/forecast", arguments);
    assert_contains(&forecast(&at("limited")), "(status 429): Limit of [redacted] exceeded");
    assert_contains(&forecast(&at("page")), "sent no forecast (status 200)");
    assert_eq!(forecast(&at("huge")), "The response is larger than 1048576 bytes.");
    for (name, value, expected) in [
        ("latitude", json!(91), "must be a number from -90 to 90."),
        ("longitude", json!("NaN"), "must be a number from -180 to 180."),
        ("units", json!("si"), "must be one of m, e, h."),
    ] {
        let mut arguments = at("meteo");
        arguments[name] = value;
        assert_contains(&forecast(&arguments), expected);
    }
    let page = invoke(&api, "samples/curl", &json!({ "payload": site.address.to_string() })).expect(200);
    assert_eq!(page, json!({ "msg": "<p>a page</p>" }));

    let server = stand_in::websocket();
    let uri = format!("ws://{}/events", server.address);
    for (payload, text) in [(json!("hello"), "hello"), (json!({ "n": 1 }), r#"{"n":1}"#)] {
        let result = invoke(&api, "websocket/send", &json!({ "uri": uri, "payload": payload })).expect(200);
        assert_eq!(result, json!({ "payload": payload }));
        assert_eq!(server.received.recv_timeout(TIMEOUT).expect("a message"), text);
    }
    let send = |uri: &str, payload: &str| error(&api, "websocket/send", &json!({ "uri": uri, "payload": payload }));
    assert_eq!(send(&uri, "forbidden"), "The server closed the connection with code 1008: not allowed");
    assert_contains(&send(&format!("ws://{}", site.address), "x"), "HTTP error: 200 OK");
    assert_contains(&send(&format!("wss://{}", stand_in::untrusted_tls()), "x"), "certificate");
    assert_eq!(send(&uri, ""), "You must specify a payload parameter.");
    assert_eq!(send("", "x"), "You must specify a uri parameter.");
}

#[test]
fn a_killed_worker_fails_only_its_own_activation() {
    let mut node = TestNode::start(program(), dev_options());
    let api = node.api();
    let kill_worker = || {
        let is_worker = |process: &proc::Process| process.command_line().contains("catalog-action");
        let workers: Vec<_> = proc::descendants(node.pid()).into_iter().filter(is_worker).collect();
        assert_eq!(workers.len(), 1, "{workers:?}");
        kill_process(Pid::from_raw(workers[0].pid).expect("a process id"), Signal::KILL).expect("it runs");
    };
    let silent = loopback();
    silent.set_nonblocking(true).expect("a socket");
    let arguments = json!({ "payload": silent.local_addr().expect("an address").to_string() });
    let id = api.post(&format!("{SYSTEM}/actions/samples/curl"), &arguments).activation_id();
    let _connection = wait::eventually(TIMEOUT, "the request", || silent.accept());
    kill_worker();
    let failed = api.record(&id, TIMEOUT)["response"].take();
    assert_eq!(failed["status"], "action developer error");
    assert_contains(&failed["result"]["error"].to_string(), "The action did not finish: the worker");

    let site = stand_in::http(loopback(), |_| response(200, "ok"));
    let result = invoke(&api, "samples/curl", &json!({ "payload": site.address.to_string() })).expect(200);
    assert_eq!(result["msg"], "ok");
    node.stop();
}

#[test]
fn without_dev_loopback_is_unreachable() {
    assert_unreachable(Ipv4Addr::LOCALHOST);
}

/// Checks that a worker reaches another machine, but no listener on `host`, directly or through a redirect.
fn assert_unreachable(host: Ipv4Addr) {
    machine::own(move || {
        let outside = stand_in::http(machine::outside(), |request| match request.line.strip_prefix("GET /to/") {
            Some(target) => format!("HTTP/1.1 302 \r\nLocation: http://{target}/\r\nConnection: close\r\n\r\n"),
            None => response(200, "ok"),
        });
        let options = Options { backend: "simulated", config: RELAXED.to_owned(), ..Options::default() };
        let node = TestNode::start(program(), options);
        let api = node.api();
        let curl = |target: String| invoke(&api, "samples/curl", &json!({ "payload": target })).expect(200).to_string();
        assert_eq!(curl(outside.address.to_string()), r#"{"msg":"ok"}"#);
        let listener = TcpListener::bind((host, 0)).expect("a free port");
        listener.set_nonblocking(true).expect("a socket");
        let address = listener.local_addr().expect("an address");
        assert_contains(&curl(address.to_string()), "The request failed");
        assert_contains(&curl(format!("{}/to/{address}", outside.address)), "The request failed");
        let arguments = json!({ "uri": format!("ws://{address}"), "payload": "x" });
        assert_contains(&error(&api, "websocket/send", &arguments), "The WebSocket connection failed");
        assert_eq!(listener.accept().expect_err("nothing connected").kind(), ErrorKind::WouldBlock);
        assert_eq!(outside.received.try_iter().count(), 2);
    });
}

mod slow {
    use super::*;

    /// The firewall drops these packets, so each attempt ends in a timeout.
    #[test]
    fn without_dev_the_address_of_the_host_is_unreachable() {
        assert_unreachable(machine::HERE);
    }

    #[test]
    fn calls_wait_for_a_worker_until_an_idle_one_ends() {
        let config = format!("egress.max_workers = 1\n{}", dev_options().config);
        let node = TestNode::start(program(), Options { config, ..dev_options() });
        for action in ["utils/namespace", "utils/date", "utils/namespace"] {
            invoke(&node.api(), action, &json!({})).expect(200);
        }
    }
}

//! API usage and the response log.

use std::{collections::BTreeMap, io::Write, net::TcpStream, time::Duration};

use cluster_tests::{client::ActionOptions, wait};
use rustix::net::sockopt::set_socket_linger;
use serde_json::{Value, json};

use super::{TIMEOUT, add, anyone, import, start, usage_of};

/// Calls by the values of `members`, summed over the periods.
fn calls_by(report: &Value, members: &[&str]) -> BTreeMap<String, u64> {
    let mut calls = BTreeMap::new();
    for row in report["rows"].as_array().unwrap() {
        let values: Vec<_> = members.iter().map(|member| row[member].as_str().unwrap_or("-")).collect();
        *calls.entry(values.join(" ")).or_default() += row["calls"].as_u64().unwrap();
    }
    calls
}

#[test]
fn calls_are_counted_and_logged_without_secrets() {
    let mut node = start("");
    let (owner, anyone) = (node.api(), anyone(&node));
    add(&owner, "/other", "GET /", "missing", "json").expect(200);
    add(&owner, "/shop", "POST /orders", "echo", "http").expect(200);
    let mut swagger = add(&owner, "/shop", "GET /books/{id}", "echo", "http").expect(200)["apidoc"].take();
    swagger["info"]["title"] = json!("Shop");
    swagger["securityDefinitions"] = json!({ "key": { "type": "apiKey", "in": "query", "name": "key" } });
    import(&owner, &swagger).expect(200);
    let issued = owner.post("/apikeys?api=/shop", &json!({})).expect(200);
    let (id, key) = (issued["id"].as_str().unwrap(), issued["key"].as_str().unwrap());

    for book in 0..3 {
        anyone.get(&format!("//api/tester/shop/books/{book}?key={key}")).expect(204);
    }
    let order = json!({ "statusCode": 503, "body": "hunter2" });
    let failed =
        anyone.with_header("cookie", "hunter2").post(&format!("//api/tester/shop/orders?key={key}&hunter2"), &order);
    anyone.get("//api/tester/shop/books/1?key=hunter2").expect(401);
    anyone.get("//api/tester/shop/nothing").expect(404);
    anyone.get("//api/tester/other").expect(404);

    let report = usage_of(&owner, "interval=minute&group=api,operation,key", 7);
    assert_eq!(report["total"]["statuses"], json!({ "204": 3, "401": 1, "404": 2, "503": 1 }));
    let expected = [
        ("/other GET / -".to_owned(), 1),
        ("/shop (unmatched) -".to_owned(), 1),
        ("/shop GET /books/{id} -".to_owned(), 1),
        (format!("/shop GET /books/{{id}} {id}"), 3),
        (format!("/shop POST /orders {id}"), 1),
    ];
    assert_eq!(calls_by(&report, &["api", "operation", "key"]), BTreeMap::from(expected));
    let [p50, p99, max] = ["p50", "p99", "max"].map(|name| report["total"]["latencyMs"][name].as_f64().unwrap());
    assert!(0.0 < p50 && p50 <= p99 && p99 <= max, "{report}");
    for (query, calls) in [
        ("api=Shop&interval=day", 6),
        (&format!("key={id}"), 4),
        ("operation=POST+/orders&group=none", 1),
        ("since=0&upto=1000", 0),
        ("since=0&upto=18446744073709551615&interval=day", 7),
    ] {
        usage_of(&owner, query, calls);
    }
    assert_eq!(node.metric("whisp_gateway_calls_total"), 7.0);

    let log = owner.get("/apilogs");
    assert!(!log.text.contains(key) && !log.text.contains("hunter2"), "{}", log.text);
    let log = log.expect(200);
    let times: Vec<_> = log.as_array().unwrap().iter().map(|entry| entry["time"].as_u64().unwrap()).collect();
    assert!(times.len() == 7 && times.is_sorted_by(|newer, older| newer >= older), "{log}");
    let only = |query: &str| match owner.get(&format!("/apilogs?{query}")).expect(200).as_array().unwrap().as_slice() {
        [entry] => entry.clone(),
        entries => panic!("{query}: {entries:?}"),
    };
    let entry = only("status=5xx");
    assert_eq!([&entry["request"], &entry["key"]], ["POST /shop/orders?key=REDACTED&REDACTED", id]);
    assert_eq!(entry["activationId"], failed.headers["x-openwhisk-activation-id"]);
    assert_eq!(entry["requestId"], failed.headers["x-request-id"]);
    assert_eq!(only("status=401")["error"], "Unauthorized");
    assert_eq!(only("api=/other")["error"], "The action does not exist or is not a web action.");
    assert_eq!(only("limit=1&status=204")["error"], Value::Null);
    for wrong in [
        "apiusage?interval=week",
        "apiusage?group=color",
        "apiusage?since=today",
        "apiusage?since=2&upto=1",
        "apiusage?api=Unknown",
        "apilogs?key=x",
        "apilogs?limit=1001",
        "apilogs?status=999xx",
    ] {
        let error = owner.get(&format!("/{wrong}")).expect(400);
        assert!(error["error"].as_str().unwrap().starts_with("The query parameter"), "{wrong}: {error}");
    }

    // A client that resets its connection is counted too.
    let release = node.data_dir().with_extension("release");
    let annotations = Some(json!([{ "key": "web-export", "value": true }]));
    let options = ActionOptions { annotations, ..ActionOptions::default() };
    owner.put_action("slow", "nodejs:20", &json!({ "run": { "until": release } }).to_string(), options);
    add(&owner, "/slow", "GET /", "slow", "json").expect(200);
    let mut impatient = TcpStream::connect(node.address()).unwrap();
    impatient.write_all(b"GET /api/tester/slow HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
    wait::until(TIMEOUT, "the action to run", || node.busy("slow") == 1);
    set_socket_linger(&impatient, Some(Duration::ZERO)).unwrap();
    drop(impatient);
    assert_eq!(usage_of(&owner, "api=/slow", 1)["total"]["statuses"], json!({ "499": 1 }));
    std::fs::write(release, "").unwrap();

    // A node stores what it has counted before it stops.
    anyone.get("//api/tester/other").expect(404);
    node.stop();
    node.start_again();
    assert_eq!(node.api().get("/apiusage?api=/other").expect(200)["total"]["calls"], 2);
}

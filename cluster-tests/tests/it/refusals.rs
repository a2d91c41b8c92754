//! A page on another origin can read why a web action refused its request, and the owner can see that it did.

use cluster_tests::{client::ActionOptions, client_command::ClientCommand, wait};
use serde_json::json;

use crate::retries::fixture::{TIMEOUT, start};

const ALLOW_ORIGIN: &str = "access-control-allow-origin";

#[test]
fn refusals_have_cors_headers_and_are_counted_apart_from_calls() {
    let node = start("");
    let (api, url) = (node.api(), "//api/v1/web/tester/default/upload.json");
    let annotations = Some(json!([{ "key": "web-export", "value": true }]));
    api.put_action("upload", "nodejs:20", "echo", ActionOptions { annotations, ..ActionOptions::default() });
    api.post(url, &json!({})).expect(200);

    let large = api.post(url, &json!({ "photo": "x".repeat(1_100_000) }));
    assert_eq!((large.status, large.headers.contains_key(ALLOW_ORIGIN)), (413, true));
    node.command(&["limits", "set", "tester", "--invocationsPerMinute", "0"]);
    let throttled = api.post(url, &json!({}));
    assert_eq!((throttled.status, throttled.headers.contains_key(ALLOW_ORIGIN)), (429, true));
    let preflight = api.with_header("Access-Control-Request-Method", "POST").request("OPTIONS", url, None).unwrap();
    assert_eq!((preflight.status, preflight.headers.contains_key(ALLOW_ORIGIN)), (200, true));
    let missing = api.get("//api/v1/web/tester/default/absent.json");
    assert_eq!((missing.status, missing.headers.contains_key(ALLOW_ORIGIN)), (404, false));

    let expected = (json!([{ "name": "upload", "statuses": { "413": 1, "429": 1 } }]), json!(1));
    wait::eventually(TIMEOUT, "the counts", || {
        let mut stats = api.get("/activationstats").expect(200);
        let seen = (stats["refusals"].take(), stats["total"]["activations"].take());
        if seen == expected { Ok(()) } else { Err(format!("{seen:?}")) }
    });
    assert!(ClientCommand::new(&node).ok(&["stats"]).contains("413"));
}

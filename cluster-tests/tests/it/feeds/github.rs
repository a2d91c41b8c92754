//! The GitHub feed against a stand-in for GitHub's REST API.

mod stand_in;

use cluster_tests::{
    feeds::{TIMEOUT, TestFeed},
    wait,
};
use serde_json::{Value, json};

use self::stand_in::{ACCESS_TOKEN, StandIn};
use super::webhook::{JSON, post, sign, start};

/// Delivers an event as GitHub would to `hook`, and returns the status.
fn deliver(hook: &Value, event: &str, id: &str, body: &str) -> u16 {
    let signature = format!("sha256={}", sign(hook["config"]["secret"].as_str().unwrap(), body));
    let headers = [JSON, ("X-GitHub-Event", event), ("X-GitHub-Delivery", id), ("X-Hub-Signature-256", &signature)];
    post(hook["config"]["url"].as_str().unwrap(), &headers, body).status
}

#[test]
fn a_hook_is_registered_delivers_signed_events_and_is_removed() {
    // The hooks of other services fill the first page of the list.
    let (node, github) = (start(), StandIn::start(100));
    let feed = TestFeed::new(&node, "pushed", "github/webhook");
    let with = |changes: Value| {
        let mut parameters =
            json!({ "baseUrl": github.url(), "username": "ada", "repository": "engine", "accessToken": ACCESS_TOKEN });
        parameters.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        parameters
    };
    for (changes, cause) in [
        (json!({ "accessToken": "revoked-token" }), "status 401: Bad credentials"),
        (json!({ "repository": "ada/other" }), "status 404: Not Found (the repository does not exist"),
        (json!({ "events": "shove" }), "status 422: Validation Failed: shove is not a valid event"),
    ] {
        let error = feed.fails("CREATE", &with(changes));
        assert!(error.contains(cause), "{error}");
    }
    assert!(github.added().is_empty());

    let url = feed.succeeds("CREATE", &with(json!({})))["url"].take();
    let [hook] = github.added().try_into().unwrap();
    assert_eq!((&hook["config"]["url"], &hook["events"], &hook["active"]), (&url, &json!(["push"]), &json!(true)));
    assert_eq!(hook["config"]["content_type"], "json");
    let push = r#"{"ref": "refs/heads/main"}"#;
    assert_eq!(deliver(&hook, "ping", "0", r#"{"zen": "Keep it logically awesome."}"#), 200);
    assert_eq!([deliver(&hook, "push", "1", push), deliver(&hook, "push", "1", push)], [202, 200]);
    post(url.as_str().unwrap(), &[JSON], push).expect(403);

    feed.succeeds("UPDATE", &json!({ "events": "push,issues" }));
    let [updated] = github.added().try_into().unwrap();
    assert_eq!((&updated["id"], &updated["events"]), (&hook["id"], &json!(["push", "issues"])));
    assert_eq!(deliver(&updated, "issues", "2", r#"{"action": "opened"}"#), 202);
    assert!(feed.fails("UPDATE", &json!({ "accessToken": "revoked-token" })).contains("Bad credentials"));
    let payloads = feed.payloads();
    let events: Vec<&Value> = payloads.iter().map(|payload| &payload["__ow_headers"]["x-github-event"]).collect();
    assert_eq!((json!(events), &payloads[0]["ref"]), (json!(["push", "issues"]), &json!("refs/heads/main")));

    let visible = json!([feed.read(), node.api().all_records(), node.log()]).to_string();
    for secret in [ACCESS_TOKEN, "revoked-token", hook["config"]["secret"].as_str().unwrap()] {
        assert!(!visible.contains(secret), "{secret}");
    }
    feed.succeeds("DELETE", &json!({}));
    wait::until(TIMEOUT, "the hook to be removed", || github.added().is_empty());
    assert_eq!(deliver(&hook, "push", "3", push), 404);

    // Deleting only the trigger removes the hook too, as soon as GitHub allows it.
    feed.succeeds("CREATE", &with(json!({})));
    github.limit_rate(true);
    node.api().delete("/triggers/pushed").expect(200);
    wait::until(TIMEOUT, "an attempt to remove the hook", || github.limited_requests() > 0);
    assert_eq!(github.added().len(), 1);
    github.limit_rate(false);
    wait::until(TIMEOUT, "the hook to be removed", || github.added().is_empty());
    assert_eq!(github.others(), 100);
}

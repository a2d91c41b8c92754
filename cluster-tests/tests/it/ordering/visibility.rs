//! What the API, the client and the metrics show of stuck ordering keys.

use cluster_tests::{client::Api, client_command::ClientCommand, wait};
use serde_json::{Value, json};

use crate::{
    flows::fixture::{SMALL, Steps},
    retries::fixture::{TIMEOUT, put_failing, start},
};

fn keyed(api: &Api, key: &str) -> Api {
    api.with_header("x-whisp-ordering-key", key)
}

#[track_caller]
fn keys(api: &Api, query: &str) -> Value {
    api.get(&format!("/ordering-keys?{query}")).expect(200)
}

#[test]
fn stuck_keys_are_shown_until_their_work_is_cancelled() {
    let mut node = start("[activations]\nbacklog = 20\n");
    let (api, user, steps) = (node.api(), ClientCommand::new(&node), Steps::new());
    put_failing(&api, "fails", json!({ "max": 1, "backoff": "1h" }));
    steps.put_held(&api, "held", SMALL);
    api.put_sequence("chain", &["held", "held"]);
    let [first, second] = [(); 2].map(|()| keyed(&api, "older").fire("fails", &json!({})));
    api.record(&first, TIMEOUT);
    keyed(&api, "older").post("/actions/fails", &json!({})).expect(429);
    let flow = keyed(&api, "newer").fire("chain", &json!({}));
    steps.wait_for_starts("held", 1);

    let table = user.ok(&["activation", "active", "--by-key"]);
    let expected: [[&str; 5]; 2] = [
        ["/tester/fails  older", "2/2 full", &first, "in backoff until", "after attempt 1"],
        ["/tester/chain  newer", "1/2", &flow, "running on", "(at held)"],
    ];
    assert_eq!(table.lines().count(), 3, "{table}");
    for (row, parts) in table.lines().skip(1).zip(expected) {
        assert!(parts.iter().all(|part| row.contains(part)), "{table}");
    }
    let active = user.ok(&["activation", "active"]);
    assert!(active.contains(&format!("{second} queued  fails (after {first}, key 'older')")), "{active}");

    let newer = json!([keys(&api, "")[1]]);
    for query in ["skip=1", "name=chain", "key=newer", "name=/tester/chain&key=newer"] {
        assert_eq!(keys(&api, query), newer, "{query}");
    }
    assert_eq!(user.json(&["activation", "active", "--by-key", "chain"]), newer);
    for query in ["skip=1000", "name=a/b/c"] {
        api.get(&format!("/ordering-keys?{query}")).expect(400);
    }
    let other = ClientCommand::with_key(&node, &node.create_user("other"));
    assert_eq!(other.json(&["activation", "active", "--by-key", "/tester/fails"]), json!([]));

    let age = |labels: &str| node.metric(&format!("whisp_ordering_key_age_seconds{{{labels}}}"));
    wait::until(TIMEOUT, "a sample of both keys", || age(r#"rank="2",state="running""#) > 0.0);
    assert!(age(r#"rank="1",state="backoff""#) > 0.0);
    let metrics = ["keys", "waiting", "key_activations", r#"refusals_total{reason="key_full"}"#];
    assert_eq!(metrics.map(|name| node.metric(&format!("whisp_ordering_{name}"))), [2.0, 1.0, 3.0, 1.0]);

    user.ok(&["activation", "cancel", &first]);
    api.record(&second, TIMEOUT);
    assert_eq!(keys(&api, "key=older")[0]["head"]["activationId"], second);
    for id in [&second, &flow] {
        user.ok(&["activation", "cancel", id]);
    }
    assert_eq!(keys(&api, ""), json!([]));
    steps.release("held");
    node.stop();
}

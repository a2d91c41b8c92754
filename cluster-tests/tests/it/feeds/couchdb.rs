//! The `cloudant` package against a real CouchDB: its feed here, its actions in `actions`.

mod actions;
mod slow;

use std::collections::BTreeSet;

use cluster_tests::{
    feeds::{TestFeed, dev_options},
    node::{TestNode, program},
    servers::couchdb::{CouchDb, PASSWORD},
};
use serde_json::{Value, json};

use self::actions::Actions;

const FEED: &str = "cloudant/changes";

fn start_node() -> TestNode {
    TestNode::start(program(), dev_options())
}

/// The server's parameters, overridden by `extra`.
fn parameters(couchdb: &CouchDb, extra: Value) -> Value {
    let mut parameters = couchdb.feed_parameters();
    parameters.as_object_mut().expect("an object").extend(extra.as_object().expect("an object").clone());
    parameters
}

/// The IDs in `payloads` that are numbers, sorted. One CouchDB node repeats no change, so neither may the feed.
fn numbers(payloads: &[Value]) -> Vec<u64> {
    let mut numbers: Vec<u64> = payloads.iter().filter_map(|payload| payload["id"].as_str()?.parse().ok()).collect();
    numbers.sort_unstable();
    numbers
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{text:?} lacks {part:?}");
}

#[test]
fn changes_fire_through_filters_and_a_binding_reads_their_documents() {
    let Some(couchdb) = CouchDb::start() else { return };
    let node = start_node();
    let filter =
        "function (doc, request) { return doc.n % Number(request.query.every) === 0 && request.query.x === 'a&b' }";
    couchdb.request("PUT", "numbers/_design/pick", &json!({"filters": {"multiples": filter}}));
    couchdb.write_numbers(1000..1001);

    let all = TestFeed::new(&node, "all", FEED);
    let refused = all.invoke("CREATE", &parameters(&couchdb, json!({"dbname": null}))).expect(502);
    assert_eq!(refused, json!({"error": {"error": "cloudant trigger feed: missing dbname parameter"}}));
    for (extra, cause) in [
        (json!({"password": "wrong-secret"}), "error connecting to database numbers: 401 unauthorized"),
        (json!({"dbname": "nowhere"}), "error connecting to database nowhere: 404 not_found"),
        (json!({"filter": "pick/none"}), "with the filter pick/none"),
        (json!({"since": "yesterday"}), "400 bad_request"),
    ] {
        assert_contains(&all.fails("CREATE", &parameters(&couchdb, extra)), cause);
    }
    assert_eq!(all.succeeds("CREATE", &couchdb.feed_parameters()), json!({"status": "success"}));
    let query = json!({"filter": "pick/multiples", "query_params": {"every": 10, "x": "a&b"}});
    let some = TestFeed::create(&node, "some", FEED, &parameters(&couchdb, query));

    couchdb.write_numbers(0..30);
    let payloads = all.wait_for_fires(30);
    assert_eq!(numbers(&payloads), (0..30).collect::<Vec<_>>());
    assert_eq!(numbers(&some.wait_for_fires(3)), [0, 10, 20]);
    let change = &payloads[0];
    let members: BTreeSet<&str> = change.as_object().expect("an object").keys().map(String::as_str).collect();
    assert_eq!(members, BTreeSet::from(["changes", "dbname", "id", "seq"]));

    // The event is the input of `read`, as in a sequence that starts with it.
    let actions = Actions::bind(&node, &parameters(&couchdb, json!({"dbname": null})));
    let doc = actions.succeeds("read", change.clone());
    assert_eq!((&doc["_id"], &doc["_rev"]), (&change["id"], &change["changes"][0]["rev"]));
    actions.succeeds("delete-document", json!({"dbname": "numbers", "docid": doc["_id"], "docrev": doc["_rev"]}));
    all.wait_for("the deletion", |payloads| payloads.iter().any(|it| it["deleted"] == true && it["id"] == doc["_id"]));

    some.succeeds("UPDATE", &json!({"query_params": r#"{"every": 7, "x": "a&b"}"#}));
    let read = some.read();
    let expected = json!({
        "name": "some", "namespace": "tester", "protocol": "http", "host": "127.0.0.1",
        "port": couchdb.address().port(), "dbname": "numbers", "username": "admin",
        "filter": "pick/multiples", "query_params": {"every": 7, "x": "a&b"},
    });
    assert_eq!(read["config"], expected);
    all.wait_for_status("no lag", |status| status["lag"] == 0 && status["events"] == 31);
    assert!(!node.log().contains(PASSWORD));
    all.delete();
}

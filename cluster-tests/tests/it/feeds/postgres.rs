//! `postgres/changes` against a real server.

mod rotation;
mod schema;
mod slow;

use cluster_tests::{
    feeds::{TIMEOUT, TestFeed, dev_options},
    node::{TestNode, program},
    servers::postgres::{NEWEST, OLDEST, PASSWORD, Postgres},
    wait,
};
use serde_json::{Value, json};

use super::rules::{set_status, wait_for_pause};

const FEED: &str = "postgres/changes";

fn start_node() -> TestNode {
    TestNode::start(program(), dev_options())
}

/// The server's feed parameters, overridden by `extra`.
fn parameters(postgres: &Postgres, extra: Value) -> Value {
    let mut parameters = postgres.feed_parameters();
    parameters.as_object_mut().expect("an object").extend(extra.as_object().expect("an object").clone());
    parameters
}

/// The numbers that `payloads` inserted, sorted.
fn numbers(payloads: &[Value]) -> Vec<u64> {
    let mut numbers: Vec<u64> = payloads.iter().filter_map(|payload| payload["new"]["n"].as_u64()).collect();
    numbers.sort_unstable();
    numbers
}

/// `payloads` in commit order.
fn in_order(mut payloads: Vec<Value>) -> Vec<Value> {
    payloads.sort_by_key(|payload| {
        let halves = payload["lsn"].as_str().expect("an LSN").split('/');
        let lsn: Vec<u32> = halves.map(|half| u32::from_str_radix(half, 16).expect("hexadecimal")).collect();
        (lsn, payload["index"].as_u64())
    });
    payloads
}

#[track_caller]
fn wait_for_sql(postgres: &Postgres, query: &str, expected: &str) {
    wait::eventually(TIMEOUT, query, || match postgres.admin_sql(query) {
        found if found == expected => Ok(()),
        found => Err(found),
    });
}

/// The numbers of slots and of publications.
const OBJECTS: &str = "SELECT (SELECT count(*) FROM pg_replication_slots), (SELECT count(*) FROM pg_publication)";

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{text:?} lacks {part:?}");
}

#[test]
fn each_row_change_fires_once_and_the_slot_goes_with_the_feed() {
    let Some(postgres) = Postgres::start() else { return };
    check_row_changes(postgres);
}

#[test]
fn without_a_rule_the_feed_waits_only_if_the_server_bounds_its_slot() {
    let Some(postgres) = Postgres::start() else { return };
    let node = start_node();
    let (api, feed) = (node.api(), TestFeed::create(&node, "rows", FEED, &postgres.feed_parameters()));
    set_status(&api, "rows-rule", "inactive");
    for n in 0..2 {
        postgres.write_numbers(n..n + 1);
        feed.wait_for_status("the row to be skipped", |status| status["events"] == n + 1);
    }
    let gaps = feed.failures();
    assert!(matches!(&gaps[..], [only] if only.contains("max_slot_wal_keep_size")), "{gaps:?}");

    postgres.admin_sql("ALTER SYSTEM SET max_slot_wal_keep_size = '1GB'; SELECT pg_reload_conf()");
    wait_for_sql(&postgres, "SHOW max_slot_wal_keep_size", "1GB");
    // A new feed asks the server at once.
    let bounded = TestFeed::create(&node, "bounded", FEED, &postgres.feed_parameters());
    set_status(&api, "bounded-rule", "inactive");
    postgres.write_numbers(2..4);
    wait_for_pause(&bounded, "no active rule");
    set_status(&api, "bounded-rule", "active");
    assert_eq!((numbers(&bounded.wait_for_fires(2)), bounded.failures().len()), (vec![2, 3], 0));
}

fn check_row_changes(mut postgres: Postgres) {
    let node = start_node();
    postgres.sql(
        r#"CREATE TYPE mood AS ENUM ('ok', 'so so');
           CREATE DOMAIN amount AS int;
           CREATE TABLE "Order, ""new""" (id int PRIMARY KEY, big bigint, price numeric, ratio float8, paid bool,
               at timestamptz, wait interval, raw bytea, doc jsonb, tags text[], moods mood[], count amount, body text);
           ALTER TABLE "Order, ""new""" ALTER body SET STORAGE EXTERNAL;
           CREATE TABLE keyless (line text);
           INSERT INTO numbers VALUES (1000000);
           ALTER ROLE app SET DateStyle = German; ALTER ROLE app SET TimeZone = 'Asia/Tokyo';
           ALTER ROLE app SET extra_float_digits = -5; ALTER ROLE app SET bytea_output = escape"#,
    );

    let feed = TestFeed::new(&node, "rows", FEED);
    for (extra, cause) in [
        (json!({"password": "wrong-secret"}), "password authentication failed"),
        (json!({"tables": "numbers, nowhere"}), "table nowhere does not exist"),
        (json!({"tables": "keyless"}), "table keyless has no replica identity"),
    ] {
        assert_contains(&feed.fails("CREATE", &parameters(&postgres, extra)), cause);
    }
    assert_eq!(postgres.admin_sql(OBJECTS), "0|0");
    let created = feed.succeeds("CREATE", &parameters(&postgres, json!({"tables": r#"numbers, "Order, ""new""""#})));
    assert_eq!(created["slot"], postgres.admin_sql("SELECT slot_name FROM pg_replication_slots"));

    postgres.sql(
        r#"INSERT INTO "Order, ""new""" VALUES (1, 9007199254740993, 0.10, 0.30000000000000004, true,
               '2026-01-02 03:04:05.678901+01', '90 minutes', '\x00ff', '{"a": [1, "é"]}', ARRAY['a,"b', NULL],
               '{ok,so so}', 3, repeat('x', 5000));
           BEGIN; INSERT INTO numbers VALUES (1000001); ROLLBACK;
           INSERT INTO keyless VALUES ('not watched');
           UPDATE "Order, ""new""" SET id = 2, paid = NULL;
           DELETE FROM "Order, ""new""";
           TRUNCATE "Order, ""new""""#,
    );
    let changes = in_order(feed.wait_for_fires(4));
    let [insert, update, delete, truncate] = &changes[..] else { panic!("{changes:?}") };
    let mut row = json!({
        "id": 1, "big": "9007199254740993", "price": "0.10", "ratio": 0.300_000_000_000_000_04, "paid": true,
        "at": "2026-01-02T02:04:05.678901Z", "wait": "PT1H30M", "raw": "AP8=", "doc": {"a": [1, "é"]},
        "tags": ["a,\"b", null], "moods": ["ok", "so so"], "count": 3, "body": "x".repeat(5000),
    });
    let shape = |change: &Value| json!([change["operation"], change["new"], change["old"], change["unchanged"]]);
    assert_eq!(shape(insert), json!(["insert", row, null, null]));
    (row["id"], row["paid"]) = (json!(2), Value::Null);
    row.as_object_mut().expect("an object").remove("body");
    assert_eq!(shape(update), json!(["update", row, {"id": 1}, ["body"]]));
    assert_eq!(shape(delete), json!(["delete", null, {"id": 2}, null]));
    assert_eq!(shape(truncate), json!(["truncate", null, null, null]));
    assert!(changes.iter().all(|change| change["schema"] == "public" && change["table"] == "Order, \"new\""));

    // More than a batch. After a crash the slot is back at its last checkpoint, so only the position prevents repeats.
    postgres.write_numbers(0..300);
    feed.wait_for_status("all events", |status| status["events"] == 304);
    postgres.kill();
    feed.wait_for_state("retrying");
    postgres.start_again();
    postgres.write_numbers(300..310);
    let payloads = feed.wait_for("the last row", |payloads| numbers(payloads).contains(&309));
    assert_eq!((numbers(&payloads), payloads.len()), ((0..310).collect(), 314));
    assert_eq!(feed.failures(), [""; 0]);

    feed.wait_for_status("no lag", |status| status["state"] == "active" && status["lag"] == 0);
    let read = feed.read();
    assert_eq!((&read["config"]["dbname"], &read["config"]["slot"]), (&json!("shop"), &created["slot"]));
    assert!(!read.to_string().contains(PASSWORD) && !node.log().contains(PASSWORD));
    feed.delete();
    wait_for_sql(&postgres, OBJECTS, "0|0");
}

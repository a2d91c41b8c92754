//! Pay per use through the API.

use std::time::{Duration, Instant};

use node::config::StoreLevel;
use serde_json::{Value, json};

use super::{TestNode, client::Client, invoke::script};

/// Also covers a test that runs across midnight.
fn range() -> String {
    let today = jiff::Timestamp::now().to_zoned_datetime(jiff::tz::TimeZone::UTC).date();
    format!("from={}&to={}", today.yesterday().unwrap(), today.tomorrow().unwrap())
}

fn usage_with(user: &Client, activations: u64, by: &str) -> Value {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let report = user.get(&format!("usage?{}&by={by}", range())).ok();
        if report["total"]["activations"].as_u64().unwrap() >= activations {
            return report;
        }
        assert!(Instant::now() < deadline, "{report}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn invoke(user: &Client, name: &str, query: &str) -> String {
    let answer =
        user.send("POST", &format!("actions/{name}{query}"), &[("Content-Type", "application/json")], Some(b"{}"));
    answer.header("x-openwhisk-activation-id").unwrap_or_else(|| panic!("{answer:?}"))
}

#[test]
fn totals_equal_the_sum_of_the_records_and_count_steps_once() {
    let node = TestNode::start("it-usage", |_| {});
    let (user, other) = (node.user("it-usage"), node.user("it-usage-other"));
    script(&user, "ok", json!({}));
    script(&user, "fails", json!({"then": {"answer": {"status": 200, "body": {"error": "no"}}}}));
    user.action("twice", &json!({"exec": {"kind": "sequence", "components": ["/_/ok", "/_/ok"]}}));
    for name in ["ok", "fails", "twice"] {
        for query in ["?blocking=true", ""] {
            user.record(&invoke(&user, name, query));
        }
    }

    let report = usage_with(&user, 8, "action");
    let records = user.get("activations?limit=200").ok();
    let of = |name: &str| -> Vec<u64> {
        let named = records.as_array().unwrap().iter().filter(|record| record["name"] == name);
        named.map(|record| record["duration"].as_u64().unwrap()).collect()
    };
    let rows = report["rows"].as_array().unwrap();
    assert_eq!(rows.len(), 2, "{report}");
    for (row, (name, activations, failures)) in rows.iter().zip([("fails", 2, 2), ("ok", 6, 0)]) {
        let billed: u64 = of(name).iter().map(|ms| ms.div_ceil(100).max(1) * 100).sum();
        assert_eq!(row["action"], format!("it-usage/{name}"));
        assert_eq!((&row["activations"], &row["failures"]), (&json!(activations), &json!(failures)));
        assert_eq!(row["durationMs"], of(name).iter().sum::<u64>());
        assert_eq!((&row["billedMs"], &row["gbSeconds"]), (&json!(billed), &json!(billed as f64 / 4000.0)));
    }

    let csv = user.get(&format!("usage?{}&by=namespace&format=csv", range()));
    assert_eq!(csv.header("content-type").as_deref(), Some("text/csv; charset=utf-8"));
    let header = "namespace,activations,failures,cold_starts,duration_ms,billed_ms,gb_seconds,cost";
    assert!(csv.body.starts_with(&format!("{header}\r\nit-usage,8,2,")), "{csv:?}");

    assert_eq!(other.get("usage").ok()["rows"], json!([]));
    assert_eq!(other.get("/api/v1/namespaces/it-usage/usage").status, 403);
    user.get("usage?by=week").refused(400, "`by` takes day, namespace, action or none, not \"week\"");
}

#[test]
fn activations_without_records_are_counted() {
    let node = TestNode::start("it-usage-unstored", |config| {
        config.activations.store_blocking_result_level = StoreLevel::StoreFailures;
        config.activations.store_non_blocking_result_level = StoreLevel::StoreFailures;
    });
    let user = node.user("it-usage-unstored");
    script(&user, "ok", json!({}));
    for round in 1..=2 {
        for query in ["?blocking=true", "", "?blocking=true"] {
            invoke(&user, "ok", query);
        }
        assert_eq!(usage_with(&user, 3 * round, "none")["total"]["activations"], 3 * round);
    }
    assert_eq!(user.get("activations").ok(), json!([]));
}

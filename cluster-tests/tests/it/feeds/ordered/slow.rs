//! The keys of Kafka, MQTT, CouchDB and S3, against their real servers.

use std::collections::BTreeSet;

use cluster_tests::{
    feeds::{TIMEOUT, TestFeed},
    servers::{couchdb::CouchDb, kafka::Kafka, mosquitto::Mosquitto, seaweedfs::SeaweedFs},
    wait,
};
use serde_json::{Value, json};

use super::fixture::Fixture;

const KAFKA_FEED: &str = "messaging/kafkaFeed";

fn messages(payload: &Value) -> &[Value] {
    payload["messages"].as_array().unwrap()
}

fn is_mixed(payload: &Value) -> bool {
    messages(payload).windows(2).any(|pair| pair[0]["partition"] != pair[1]["partition"])
}

/// Sends `count` messages in one go, spread over the partitions by their keys.
fn produce(kafka: &Kafka, count: usize) {
    let lines: Vec<String> = (0..count).map(|number| format!("{number}=value\n")).collect();
    kafka.produce("orders", &["-K", "="], lines.concat().as_bytes());
}

fn wait_for_messages(feed: &TestFeed, count: usize) -> Vec<Value> {
    feed.wait_for("all messages", |payloads| payloads.iter().flat_map(messages).count() == count)
}

#[test]
fn kafka_refuses_pointers_and_splits_only_while_a_rule_is_ordered() {
    let Some(kafka) = Kafka::start() else { return };
    kafka.create_topic("orders", 3);
    let fixture = Fixture::start();
    let api = fixture.node.api();
    let parameters = json!({ "brokers": kafka.address(), "topic": "orders" });
    let refusal = "'t-rule' cannot order a Kafka feed by a JSON pointer";

    let feed = TestFeed::new(&fixture.node, "t", KAFKA_FEED);
    fixture.order_by(json!("/id")).expect(200);
    assert!(feed.fails("CREATE", &parameters).contains(refusal));
    // A new trigger has no link to the rule until that is enabled.
    api.delete("/triggers/t").expect(200);
    api.put("/triggers/t", &json!({})).expect(200);
    feed.succeeds("CREATE", &parameters);
    let enable = || api.post("/rules/t-rule", &json!({ "status": "active" }));
    for refused in [enable(), fixture.order_by(json!("/messages/0/key"))] {
        assert!(refused.expect(400).to_string().contains(refusal));
    }
    fixture.order_by(json!(true)).expect(200);
    assert_eq!(enable().status, 200);

    for round in 1..=3 {
        produce(&kafka, 30);
        wait_for_messages(&feed, round * 30);
    }
    let payloads = feed.payloads();
    assert!(!payloads.iter().any(is_mixed), "{payloads:?}");
    fixture.wait_for_running(3);
    fixture.release();
    fixture.assert_ran_in_order(payloads.len(), |event| {
        let first = &messages(event)[0];
        (first["partition"].to_string(), first["offset"].as_u64().unwrap())
    });

    fixture.order_by(json!(false)).expect(200);
    wait::until(TIMEOUT, "a fire with several partitions", || {
        produce(&kafka, 30);
        feed.payloads().iter().any(is_mixed)
    });
}

#[test]
fn deferred_kafka_messages_are_split_for_a_rule_that_becomes_ordered() {
    let Some(kafka) = Kafka::start() else { return };
    kafka.create_topic("orders", 3);
    let mut fixture = Fixture::start();
    let parameters = json!({ "brokers": kafka.address(), "topic": "orders" });
    let feed = TestFeed::create(&fixture.node, "t", KAFKA_FEED, &parameters);
    let allow = |fixture: &Fixture, fires: &str| {
        fixture.node.command(&["limits", "set", "tester", "--maxPayloadSize", "16 KB", "--firesPerMinute", fires]);
    };

    // One part of a large batch fires, and the commit stores the others.
    allow(&fixture, "1");
    fixture.node.kill();
    produce(&kafka, 3000);
    fixture.node.start_again();
    feed.wait_for_fires(1);
    allow(&fixture, "0");
    fixture.node.kill();
    fixture.node.start_again();
    feed.wait_for_state("paused");
    let unordered = feed.payloads().len();

    fixture.order_by(json!(true)).expect(200);
    allow(&fixture, "100000");
    let payloads = wait_for_messages(&feed, 3000);
    assert!(!payloads[unordered..].iter().any(is_mixed));
    let distinct: BTreeSet<String> = payloads.iter().flat_map(messages).map(|it| it["key"].to_string()).collect();
    assert_eq!(distinct.len(), 3000);
    let keys = fixture.keys();
    let names: Vec<&str> = keys.iter().filter_map(|key| key.split('=').next()).collect();
    assert_eq!(names, ["orders/0", "orders/1", "orders/2"]);
}

#[test]
fn mqtt_is_ordered_by_topic() {
    let Some(broker) = Mosquitto::start() else { return };
    let fixture = Fixture::start();
    fixture.ordered_feed("mqtt/feed", &json!({ "url": format!("mqtt://{}", broker.address()), "topic": "room/+" }));
    for topic in ["room/a", "room/b", "room/a"] {
        broker.publish(topic, &[], b"on");
    }
    fixture.wait_for_keys(&["room/a=2", "room/b=1"]);
}

#[test]
fn couchdb_is_ordered_by_document() {
    let Some(couchdb) = CouchDb::start() else { return };
    let fixture = Fixture::start();
    fixture.ordered_feed("cloudant/changes", &couchdb.feed_parameters());
    couchdb.write_numbers(7..9);
    fixture.wait_for_keys(&["7=1", "8=1"]);
}

#[test]
fn s3_is_ordered_by_object() {
    let Some(s3) = SeaweedFs::start() else { return };
    let fixture = Fixture::start();
    let mut parameters = s3.parameters();
    parameters["pollSeconds"] = json!(1);
    fixture.ordered_feed("s3/changes", &parameters);
    s3.put("in/a", "1");
    fixture.wait_for_keys(&["in/a=1"]);
    s3.put("in/a", "22");
    s3.put("in/b", "1");
    fixture.wait_for_keys(&["in/a=2", "in/b=1"]);
}

//! The `messaging` package against a real Kafka broker, with kcat as the other client.

mod slow;

use cluster_tests::{
    client::Reply,
    feeds::{TIMEOUT, TestFeed, dev_options},
    node::{TestNode, program},
    servers::kafka::Kafka,
    wait,
};
use serde_json::{Value, json};

const FEED: &str = "messaging/kafkaFeed";

#[test]
fn messages_fire_once_in_the_shapes_of_openwhisk() {
    let Some(kafka) = Kafka::start() else { return };
    let node = start_node();
    let brokers = kafka.address().to_string();
    kafka.create_topic("orders", 2);
    kafka.produce("orders", &["-p", "0"], b"\"before CREATE\"\n");

    let feed = TestFeed::new(&node, "orders", FEED);
    assert_eq!(feed.fails("CREATE", &json!({ "brokers": brokers })), "You must supply a 'topic' parameter.");
    let unknown = "Topic does not exist. You must create the topic first: typo";
    assert_eq!(feed.fails("CREATE", &json!({ "brokers": brokers, "topic": "typo" })), unknown);
    let created = feed.succeeds("CREATE", &json!({ "brokers": [brokers], "topic": "orders", "isJSONData": "true" }));
    assert!(created["uuid"].is_string(), "{created}");
    let config = json!({
        "triggerName": "/tester/orders", "topic": "orders", "brokers": [brokers],
        "isJSONData": true, "isBinaryKey": false, "isBinaryValue": false,
    });
    assert_eq!(feed.read()["config"], config);

    // Messages that cannot fire leave a record each, and their neighbours fire.
    let oversized = "x".repeat(2_000_000);
    let input = [br#"k1={"id":1}"#, &b"k2=\xff"[..], oversized.as_bytes(), b"not JSON", b"k3=", b""].join(&b'\n');
    kafka.produce("orders", &["-p", "0", "-K", "=", "-Z", "-H", "tag=a", "-H", "tag=b"], &input);
    let mut expected = [
        json!({ "value": { "id": 1 }, "topic": "orders", "partition": 0, "offset": 1, "key": "k1" }),
        json!({ "value": "not JSON", "topic": "orders", "partition": 0, "offset": 4, "key": null }),
        json!({ "value": null, "topic": "orders", "partition": 0, "offset": 5, "key": "k3" }),
    ];
    for message in &mut expected {
        message["headers"] = json!([{ "key": "tag", "value": "a" }, { "key": "tag", "value": "b" }]);
    }
    assert_eq!(wait_for_messages(&feed, 3), expected);
    let mut failures = feed.wait_for_failures(2);
    failures.sort();
    assert!(failures[0].contains("offset 2 of partition 0") && failures[0].contains("not UTF-8"), "{failures:?}");
    assert!(failures[1].contains("offset 3 of partition 0") && failures[1].contains("2000008 bytes"), "{failures:?}");

    // More than one payload holds.
    kafka.produce_numbers("orders", 0..15_000);
    assert_eq!(numbers(&wait_for_messages(&feed, 15_003)), Vec::from_iter(0..15_000));
    feed.wait_for_status("no lag", |status| status["lag"] == 0 && status["state"] == "active");
    wait::until(TIMEOUT, "the consumer group to mirror the position", || {
        (0..2).map(|partition| kafka.committed("/tester/orders", "orders", partition)).sum::<Option<i64>>()
            == Some(15_006)
    });

    // UPDATE changes the encoding and keeps the position.
    assert!(feed.fails("UPDATE", &json!({})).starts_with("At least one of isJsonData"));
    feed.succeeds("UPDATE", &json!({ "isJSONData": false, "isBinaryValue": true, "isBinaryKey": true }));
    let mut message = json!({
        "brokers": brokers, "topic": "orders", "key": "/w==", "value": "AP8=",
        "base64DecodeKey": true, "base64DecodeValue": true,
    });
    let sent = invoke(&node, "kafkaProduce", &message).expect(200);
    assert_eq!(sent["success"], true);
    let messages = wait_for_messages(&feed, 15_004);
    let (partition, offset) = (&sent["partition"], &sent["offset"]);
    let binary = json!({ "value": "AP8=", "topic": "orders", "partition": partition, "offset": offset, "key": "/w==" });
    assert_eq!(messages[15_003..], [binary]);
    assert!(kafka.consume("orders", "<%k|%s>").windows(6).any(|bytes| bytes == b"<\xff|\0\xff>"));

    // Under a lower payload limit, only the message that exceeds it alone fails.
    node.command(&["limits", "set", "tester", "--maxPayloadSize", "16 KB"]);
    let small = format!("{}\n", "x".repeat(500)).repeat(50);
    kafka.produce("orders", &["-p", "0"], format!("{small}{}\n{small}", "x".repeat(20_000)).as_bytes());
    let messages = wait_for_messages(&feed, 15_104);
    let offsets: Vec<u64> = messages[15_004..].iter().map(|message| message["offset"].as_u64().unwrap()).collect();
    let skipped = offsets[0] + 50;
    assert_eq!(offsets, Vec::from_iter((offsets[0]..=skipped + 50).filter(|offset| *offset != skipped)));
    let failure = feed.wait_for_failures(3).remove(2);
    assert!(failure.contains(&format!("offset {skipped} of partition 0")) && failure.contains("16384"), "{failure}");

    message["topic"] = "typo".into();
    assert_eq!(invoke(&node, "kafkaProduce", &message).expect(502)["error"], unknown);
    message["value"] = "?".into();
    assert_eq!(invoke(&node, "kafkaProduce", &message).expect(502)["error"], "value parameter is not Base64 encoded");
    let incomplete = invoke(&node, "kafkaProduce", &json!({ "topic": "orders" })).expect(502);
    assert_eq!(incomplete["error"], "You must supply all of the following parameters: brokers, value");

    assert!(!kafka.topics().contains(&"typo".to_owned()));
    assert_eq!(feed.failures().len(), 3);
    feed.delete();
}

fn start_node() -> TestNode {
    TestNode::start(program(), dev_options())
}

fn invoke(node: &TestNode, action: &str, parameters: &Value) -> Reply {
    let path = format!("//api/v1/namespaces/whisk.system/actions/messaging/{action}?blocking=true&result=true");
    node.api().post(&path, parameters)
}

/// Waits until at least `count` messages have fired, and returns all of them, oldest fire first.
#[track_caller]
fn wait_for_messages(feed: &TestFeed, count: usize) -> Vec<Value> {
    fn messages(payloads: &[Value]) -> impl Iterator<Item = &Value> {
        payloads.iter().flat_map(|payload| payload["messages"].as_array().expect("an array of messages"))
    }
    let payloads = feed.wait_for(&format!("{count} messages"), |payloads| messages(payloads).count() >= count);
    messages(&payloads).cloned().collect()
}

/// The values that are numbers, sorted, with any duplicates.
fn numbers(messages: &[Value]) -> Vec<u64> {
    let mut numbers: Vec<u64> = messages.iter().filter_map(|message| message["value"].as_u64()).collect();
    numbers.sort_unstable();
    numbers
}

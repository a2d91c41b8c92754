//! The `mqtt` package against a real Mosquitto, with its command-line clients.

mod slow;

use cluster_tests::{
    client::Reply,
    feeds::{TIMEOUT, TestFeed, dev_options},
    node::{TestNode, free_address, program},
    servers::mosquitto::Mosquitto,
    wait,
};
use serde_json::{Value, json};

const FEED: &str = "mqtt/feed";

#[test]
fn messages_on_matching_topics_fire_until_the_feed_is_deleted() {
    let Some(broker) = Mosquitto::start() else { return };
    let node = start_node();
    broker.publish("sensors/attic/temperature", &["-r"], b"\"retained before CREATE\"");

    let feed = TestFeed::new(&node, "sensors", FEED);
    assert!(feed.fails("CREATE", &json!({ "url": url(&broker), "topic": "a/#/b" })).contains("Each filter"));
    let closed = feed.fails("CREATE", &json!({ "url": format!("mqtt://{}", free_address()), "topic": "a" }));
    assert!(closed.contains("Connection refused"), "{closed}");
    let topics = ["sensors/+/temperature", "alerts/#"];
    feed.succeeds("CREATE", &json!({ "url": url(&broker), "topic": topics, "isJSONData": true }));

    broker.publish("sensors/attic/humidity", &[], b"\"other topic\"");
    broker.publish("sensors/hall/temperature", &["-r"], br#"{"celsius": 21.5}"#);
    let first = feed.wait_for_fires(1).remove(0);
    assert_eq!((&first["topic"], &first["value"]), (&json!("sensors/hall/temperature"), &json!({ "celsius": 21.5 })));
    feed.wait_for_state("active");
    broker.publish("alerts/a/b", &["-q", "0"], b"true");
    assert_eq!(
        feed.wait_for_fires(2)[1],
        json!({ "topic": "alerts/a/b", "value": true, "qos": 0, "duplicate": false })
    );

    let client_id = client_id(&feed);

    // Neither a bad value, nor one above the limit of a payload or of a packet, stops the feed.
    let payloads = [b"{".to_vec(), b"\xff".to_vec(), vec![b'1'; 1_000_000], vec![b'1'; 9_000_000]];
    let causes = ["is not JSON", "is not UTF-8", "has 1000000 bytes", "has 9000000 bytes"];
    for (count, (payload, cause)) in (1..).zip(payloads.iter().zip(causes)) {
        broker.publish("alerts/bad", &[], payload);
        let failure = feed.wait_for_failures(count).remove(count - 1);
        assert!(failure.contains("'alerts/bad'") && failure.contains(cause), "{failure}");
        // The oversized packet ends the connection, and the broker then repeats every unacknowledged message.
        wait_for_acknowledgement(&broker, &client_id);
    }
    broker.publish_lines("alerts/numbers", &[], &lines(0..50));
    assert_eq!(numbers(&feed.wait_for_fires(52)), Vec::from_iter(0..50));
    assert_eq!(feed.failures().len(), 4);

    // Every later connection resumed the session of CREATE, so the broker replayed retained messages only once.
    assert_eq!(subscriptions(&broker, &client_id), 1);

    for qos in 0..3 {
        let topic = format!("lamps/{qos}");
        let message =
            json!({ "url": url(&broker), "topic": topic, "value": { "on": qos }, "qos": qos, "retain": true });
        assert_eq!(publish(&node, &message).expect(200), json!({ "success": true }));
        assert_eq!(broker.subscribe(&topic, &["-C", "1"]), format!("{{\"on\":{qos}}}\n").into_bytes());
    }
    let wildcard = publish(&node, &json!({ "url": url(&broker), "topic": "lamps/#", "value": "" })).expect(502);
    assert!(wildcard["error"].as_str().unwrap().contains("must not contain"), "{wildcard}");

    // A session that survived would deliver its queued message before the retained one.
    let clean_connections = || broker.log().matches(&format!("as {client_id} (p2, c1")).count();
    feed.delete();
    wait::until(TIMEOUT, "the session to be cleared", || clean_connections() > 0);
    broker.publish("alerts/late", &[], b"queued");
    assert_eq!(broker.subscribe("lamps/1", &["-C", "1", "-c", "-i", &client_id]), b"{\"on\":1}\n");
}

fn start_node() -> TestNode {
    TestNode::start(program(), dev_options())
}

fn url(broker: &Mosquitto) -> String {
    format!("mqtt://{}", broker.address())
}

fn client_id(feed: &TestFeed) -> String {
    feed.read()["config"]["clientId"].as_str().expect("a client id").to_owned()
}

fn subscriptions(broker: &Mosquitto, client_id: &str) -> usize {
    broker.log().matches(&format!("Received SUBSCRIBE from {client_id}")).count()
}

/// Waits until the broker has the client's acknowledgement of the last message that it sent, which must have QoS 1.
fn wait_for_acknowledgement(broker: &Mosquitto, client_id: &str) {
    wait::until(TIMEOUT, "the last message to be acknowledged", || {
        let log = broker.log();
        // The line continues with `d0, q1, r0, m7, 'topic'`, where 7 is the packet id.
        let (_, rest) = log.rsplit_once(&format!("Sending PUBLISH to {client_id} (")).expect("a message was sent");
        let id = rest.split(", ").nth(3).and_then(|field| field.strip_prefix('m'));
        id.is_some_and(|id| rest.contains(&format!("Received PUBACK from {client_id} (Mid: {id},")))
    });
}

fn publish(node: &TestNode, parameters: &Value) -> Reply {
    node.api().post("//api/v1/namespaces/whisk.system/actions/mqtt/publish?blocking=true&result=true", parameters)
}

fn lines(numbers: std::ops::Range<u64>) -> String {
    numbers.map(|number| format!("{number}\n")).collect()
}

/// The values that are numbers, sorted, with any duplicates.
fn numbers(payloads: &[Value]) -> Vec<u64> {
    let mut numbers: Vec<u64> = payloads.iter().filter_map(|payload| payload["value"].as_u64()).collect();
    numbers.sort_unstable();
    numbers
}

//! Security, restarts, lost sessions and backpressure.

use cluster_tests::{
    feeds::{TIMEOUT, TestFeed},
    node::TestNode,
    servers::{
        TestCa,
        mosquitto::{Mosquitto, PASSWORD, USER},
    },
    wait,
};
use serde_json::{Value, json};

use super::{FEED, client_id, lines, numbers, publish, start_node, subscriptions, url};

#[test]
fn tls_passwords_and_client_certificates_connect_and_their_failures_name_the_cause() {
    let ca = TestCa::generate();
    let Some((broker, listeners)) = Mosquitto::start_secure(&ca) else { return };
    let node = start_node();
    let client = ca.issue(&["client"]);
    let account = |overrides: Value| {
        let mut parameters = json!({
            "url": format!("mqtts://{}", listeners.password_tls), "topic": "t", "isJSONData": true,
            "user": USER, "password": PASSWORD, "caCertificate": ca.pem(),
        });
        parameters.as_object_mut().unwrap().extend(overrides.as_object().unwrap().clone());
        parameters
    };
    let mutual = json!({
        "url": format!("mqtts://{}", listeners.mutual_tls), "user": null, "password": null,
        "clientCertificate": client.certificate, "clientKey": client.key,
    });
    let feeds = [
        TestFeed::create(&node, "password", FEED, &account(json!({}))),
        TestFeed::create(&node, "mutual", FEED, &account(mutual)),
    ];

    let wrong = json!({ "password": "wrong-secret-55aa", "value": 100 });
    let refused = TestFeed::new(&node, "refused", FEED);
    for (overrides, cause) in [
        (wrong.clone(), "refused the credentials"),
        (json!({ "caCertificate": null }), "certificate verify failed"),
        (json!({ "caCertificate": TestCa::generate().pem() }), "certificate verify failed"),
        (json!({ "url": format!("mqtts://localhost:{}", listeners.password_tls.port()) }), "certificate verify failed"),
        (json!({ "caCertificate": "/etc/ssl/certs/ca-certificates.crt" }), "not a file name"),
    ] {
        let error = refused.fails("CREATE", &account(overrides));
        assert!(error.contains(cause), "{cause}: {error}");
    }
    assert!(feeds[0].fails("UPDATE", &wrong).contains("refused the credentials"));
    assert_eq!(publish(&node, &account(wrong)).expect(502)["error"], "The MQTT broker refused the credentials.");

    broker.publish("t", &[], b"0");
    publish(&node, &account(json!({ "value": 1 }))).expect(200);
    for feed in &feeds {
        assert_eq!(numbers(&feed.wait_for_fires(2)), [0, 1]);
        feed.read();
    }
    feeds[0].succeeds("UPDATE", &json!({ "isJSONData": false, "isBinaryValue": true }));
    publish(&node, &account(json!({ "value": "AP8=", "base64DecodeValue": true }))).expect(200);
    feeds[0].wait_for("a binary value", |payloads| payloads.iter().any(|payload| payload["value"] == "AP8="));
    let visible = format!("{:?}{}", node.api().all_records(), node.log());
    for secret in [PASSWORD, "wrong-secret-55aa", client.key.lines().nth(1).unwrap()] {
        assert!(!visible.contains(secret), "{secret} is visible");
    }
}

#[test]
fn restarts_lose_nothing_and_a_lost_session_is_a_gap() {
    let Some(mut broker) = Mosquitto::start() else { return };
    let mut node = start_node();
    let feed = create_feed(&node, &broker);
    broker.publish_lines("t", &[], &lines(0..100));
    node.kill();
    broker.publish_lines("t", &[], &lines(100..200));
    node.start_again();
    wait_for_numbers_below(&feed, 200);

    broker.restart();
    broker.publish_lines("t", &[], &lines(200..300));
    wait_for_numbers_below(&feed, 300);
    assert_eq!(feed.failures(), [""; 0]);

    broker.stop();
    feed.wait_for_state("retrying");
    broker.delete_data();
    broker.start_again();
    let failures = feed.wait_for_failures(1);
    assert!(matches!(&failures[..], [gap] if gap.contains("lost the feed's session")), "{failures:?}");
    wait::until(TIMEOUT, "a new subscription", || broker.log().contains("Sending SUBACK"));
    broker.publish_lines("t", &[], &lines(300..310));
    wait_for_numbers_below(&feed, 310);
    assert_eq!(feed.read()["status"]["gaps"], 1);

    // The new subscription is recorded, and outlasts a restart of the node and an outage of the broker.
    let id = client_id(&feed);
    let before = subscriptions(&broker, &id);
    node.kill();
    broker.publish_lines("t", &[], &lines(310..320));
    node.start_again();
    wait_for_numbers_below(&feed, 320);
    assert_eq!(subscriptions(&broker, &id), before);
    broker.stop();
    feed.wait_for_status("a refused connection", |status| status["lastError"].to_string().contains("refused"));
    broker.start_again();
    broker.publish_lines("t", &[], &lines(320..330));
    wait_for_numbers_below(&feed, 330);
    assert_eq!(subscriptions(&broker, &id), 0);
}

#[test]
fn a_paused_feed_stays_connected_and_acknowledges_nothing() {
    let Some(broker) = Mosquitto::start() else { return };
    let node = start_node();
    let feed = create_feed(&node, &broker);
    feed.wait_for_state("active");
    let id = client_id(&feed);
    let count = |line: &str| broker.log().matches(&line.replace("ID", &id)).count();
    let connections = count("as ID (");

    node.command(&["limits", "set", "tester", "--firesPerMinute", "0"]);
    broker.publish_lines("t", &[], &lines(0..100));
    feed.wait_for_state("paused");
    // The broker's window does not limit these, and they are more than the queue holds.
    broker.publish_lines("t", &["-q", "0"], &format!("\"{}\"\n", "x".repeat(100_000)).repeat(40));
    // Without the first keep-alive, the broker would close the connection before the second.
    wait::until(TIMEOUT, "two keep-alives", || count("Received PINGREQ from ID") >= 2);
    assert_eq!(count("Received PUBACK from ID"), 0);

    node.command(&["limits", "set", "tester", "--firesPerMinute", "100000"]);
    let payloads = wait_for_numbers_below(&feed, 100);
    assert_eq!(numbers(&payloads), Vec::from_iter(0..100));
    let dropped = 140 - payloads.len();
    assert_eq!(feed.failures(), [format!("{dropped} messages with QoS 0 were dropped while the feed was paused.")]);
    assert_eq!(count("as ID ("), connections);
}

#[test]
fn oversized_retained_and_qos_0_packets_do_not_stop_the_feed() {
    let Some(broker) = Mosquitto::start() else { return };
    let node = start_node();
    let oversized = vec![b'1'; 9_000_000];
    broker.publish("t", &["-r"], &oversized);
    let feed = create_feed(&node, &broker);
    broker.publish_lines("t", &[], &lines(0..10));
    wait_for_numbers_below(&feed, 10);
    assert_eq!(feed.failures(), [""; 0]);
    // Each subscription adds a copy of the retained packet. A keep-alive shows a connection that outlasts them all.
    let keep_alive = format!("Received PINGREQ from {}", client_id(&feed));
    wait::until(TIMEOUT, "a lasting connection", || broker.log().contains(&keep_alive));

    broker.publish("t", &["-q", "0"], &oversized);
    broker.publish_lines("t", &[], &lines(10..20));
    wait_for_numbers_below(&feed, 20);
    let failures = feed.wait_for_failures(1);
    // Mosquitto repeats even a QoS 0 message if writing it failed. Otherwise only the packet's size is known.
    let has_size = |failure: &str| failure.contains("has 9000000 bytes") || failure.contains("has 9000003 bytes");
    assert!(matches!(&failures[..], [failure] if has_size(failure)), "{failures:?}");
    broker.publish_lines("t", &[], &lines(20..30));
    wait_for_numbers_below(&feed, 30);
}

fn create_feed(node: &TestNode, broker: &Mosquitto) -> TestFeed {
    TestFeed::create(node, "t", FEED, &json!({ "url": url(broker), "topic": "t", "isJSONData": true }))
}

/// Waits until each number below `end` has fired at least once, and returns all payloads.
#[track_caller]
fn wait_for_numbers_below(feed: &TestFeed, end: u64) -> Vec<Value> {
    feed.wait_for(&format!("the numbers below {end}"), |payloads| {
        let mut numbers = numbers(payloads);
        numbers.dedup();
        numbers.into_iter().eq(0..end)
    })
}

//! Security, compression, transactions, gaps, restarts and backpressure.

use cluster_tests::{
    feeds::{TIMEOUT, TestFeed},
    node::{TestNode, free_address},
    proc,
    servers::{
        TestCa,
        kafka::{Kafka, PASSWORD, USER},
    },
    wait,
};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::{Value, json};

use super::{FEED, invoke, numbers, start_node, wait_for_messages};

#[test]
fn tls_and_sasl_connect_and_their_failures_name_the_cause() {
    let ca = TestCa::generate();
    let Some((kafka, listeners)) = Kafka::start_secure(&ca) else { return };
    let node = start_node();
    kafka.create_topic("t", 1);
    let client = ca.issue(&["client"]);
    let sasl = |mechanism: &str| {
        json!({
            "brokers": listeners.sasl_tls, "topic": "t", "isJSONData": true,
            "user": USER, "password": PASSWORD, "saslMechanism": mechanism, "caCertificate": ca.pem(),
        })
    };
    let hub =
        with(sasl(""), &json!({ "brokers": null, "kafka_brokers_sasl": listeners.sasl_tls, "kafka_admin_url": "-" }));
    let mutual = json!({
        "brokers": listeners.mutual_tls, "topic": "t", "isJSONData": true,
        "caCertificate": ca.pem(), "clientCertificate": client.certificate, "clientKey": client.key,
    });
    let unencrypted = json!({ "brokers": listeners.sasl_plaintext, "tls": false, "caCertificate": null });
    let feeds = [
        TestFeed::create(&node, "plain", FEED, &sasl("PLAIN")),
        TestFeed::create(&node, "scram256", FEED, &sasl("SCRAM-SHA-256")),
        TestFeed::create(&node, "scram512", FEED, &sasl("scram-sha-512")),
        TestFeed::create(&node, "unencrypted", FEED, &with(sasl("SCRAM-SHA-512"), &unencrypted)),
        TestFeed::create(&node, "mutual", FEED, &mutual),
        TestFeed::create(&node, "hub", "messaging/messageHubFeed", &hub),
    ];
    kafka.produce_numbers("t", 0..1);
    invoke(&node, "messageHubProduce", &with(hub.clone(), &json!({ "value": 1 }))).expect(200);
    invoke(&node, "kafkaProduce", &with(mutual.clone(), &json!({ "value": "2" }))).expect(200);
    assert_eq!(kafka.consume("t", "%s "), b"0 1 2 ");

    let wrong = json!({ "password": "wrong-secret-55aa", "value": "" });
    let refused = TestFeed::new(&node, "refused", FEED);
    for (parameters, cause) in [
        (with(sasl("PLAIN"), &wrong), "Invalid username or password"),
        (with(sasl("SCRAM-SHA-512"), &wrong), "invalid credentials"),
        (with(sasl("PLAIN"), &json!({ "caCertificate": null })), "certificate verify failed"),
        (with(sasl("PLAIN"), &json!({ "caCertificate": TestCa::generate().pem() })), "certificate verify failed"),
        (
            with(sasl("PLAIN"), &json!({ "brokers": format!("localhost:{}", listeners.sasl_tls.port()) })),
            "verify failed",
        ),
        (with(mutual.clone(), &json!({ "clientKey": ca.issue(&["other"]).key })), "Cannot create a Kafka client"),
        (json!({ "brokers": free_address(), "topic": "t" }), "Connection refused"),
    ] {
        let error = refused.fails("CREATE", &parameters);
        assert!(error.contains(cause), "{cause}: {error}");
    }
    let error = invoke(&node, "messageHubProduce", &with(hub, &wrong)).expect(502)["error"].to_string();
    assert!(error.contains("Invalid username or password"), "{error}");

    // A refused UPDATE leaves the feed as it was.
    assert!(feeds[0].fails("UPDATE", &wrong).contains("Invalid username or password"));
    feeds[0].succeeds("UPDATE", &json!({ "saslMechanism": "SCRAM-SHA-256" }));
    kafka.produce_numbers("t", 3..4);
    for feed in &feeds {
        assert_eq!(numbers(&wait_for_messages(feed, 4)), [0, 1, 2, 3]);
        feed.read();
    }
    let visible = format!("{:?}{}", node.api().all_records(), node.log());
    for secret in [PASSWORD, "wrong-secret-55aa", client.key.lines().nth(1).unwrap()] {
        assert!(!visible.contains(secret), "{secret} is visible");
    }
}

#[test]
fn every_compression_is_read_and_written() {
    let Some(kafka) = Kafka::start() else { return };
    let node = start_node();
    // librdkafka sends a batch uncompressed unless it gets smaller.
    let (from_kcat, from_action) = ("kcat ".repeat(1000), "action ".repeat(1000));
    for codec in ["gzip", "snappy", "lz4", "zstd"] {
        kafka.create_topic(codec, 1);
        let parameters = json!({ "brokers": kafka.address(), "topic": codec });
        let feed = TestFeed::create(&node, codec, FEED, &parameters);
        kafka.produce(codec, &["-X", &format!("compression.codec={codec}")], from_kcat.as_bytes());
        invoke(&node, "kafkaProduce", &with(parameters, &json!({ "value": from_action, "compression": codec })))
            .expect(200);
        assert_eq!(kafka.stored_compressions(codec), [codec, codec]);
        let values: Vec<Value> = wait_for_messages(&feed, 2).iter().map(|message| message["value"].clone()).collect();
        assert_eq!(values, [from_kcat.as_str(), from_action.as_str()], "{codec}");
        assert_eq!(kafka.consume(codec, "%s"), format!("{from_kcat}{from_action}").into_bytes(), "{codec}");
    }
}

#[test]
fn only_committed_transactions_fire_and_new_partitions_are_read_from_their_beginning() {
    let Some(kafka) = Kafka::start() else { return };
    let node = start_node();
    kafka.create_topic("t", 1);
    let producer: BaseProducer = kafka.client_config().set("transactional.id", "test").create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    let begin_with = |value: &str| {
        producer.begin_transaction().unwrap();
        producer.send(BaseRecord::<(), str>::to("t").payload(value)).unwrap();
        producer.flush(TIMEOUT).unwrap();
    };

    // A transaction that is open during CREATE is not skipped.
    begin_with("0");
    let feed = create_feed(&node, &kafka);
    producer.commit_transaction(TIMEOUT).unwrap();
    begin_with("100");
    producer.abort_transaction(TIMEOUT).unwrap();
    assert_eq!(numbers(&wait_for_messages(&feed, 1)), [0]);
    // The position passes the aborted message and both markers.
    wait::until(TIMEOUT, "offset 4", || kafka.committed("/tester/t", "t", 0) == Some(4));
    feed.wait_for_status("no lag", |status| status["lag"] == 0);

    kafka.add_partitions("t", 3);
    kafka.produce("t", &["-p", "2"], b"1\n2\n");
    kafka.produce("t", &["-p", "0"], b"3\n");
    assert_eq!(numbers(&wait_for_messages(&feed, 4)), [0, 1, 2, 3]);
    assert_eq!(feed.failures(), [""; 0]);
}

#[test]
fn restarts_lose_nothing_and_removed_messages_are_a_gap() {
    let Some(mut kafka) = Kafka::start() else { return };
    let mut node = start_node();
    kafka.create_topic("t", 1);
    let feed = create_feed(&node, &kafka);
    kafka.produce_numbers("t", 0..100);
    node.kill();
    kafka.produce_numbers("t", 100..200);
    node.start_again();
    assert_eq!(numbers(&wait_for_messages(&feed, 200)), Vec::from_iter(0..200));

    kafka.stop();
    let status = feed.wait_for_status("an error", |status| status["lastError"].is_object());
    assert!(status["lastError"]["message"].as_str().unwrap().starts_with("Cannot connect to Kafka"), "{status}");
    kafka.start_again();
    kafka.produce_numbers("t", 200..300);
    assert_eq!(numbers(&wait_for_messages(&feed, 300)), Vec::from_iter(0..300));
    assert_eq!(feed.failures(), [""; 0]);

    node.stop();
    kafka.produce_numbers("t", 300..400);
    kafka.delete_messages("t", 0, 350);
    node.start_again();
    assert_eq!(numbers(&wait_for_messages(&feed, 350)), Vec::from_iter((0..300).chain(350..400)));
    let failures = feed.wait_for_failures(1);
    assert!(matches!(&failures[..], [gap] if gap.contains("offsets 300 to 349 of partition 0")), "{failures:?}");
    assert_eq!(feed.read()["status"]["gaps"], 1);
}

#[test]
fn a_recreated_topic_is_a_gap_and_fires_once_from_its_beginning() {
    let Some(kafka) = Kafka::start() else { return };
    let mut node = start_node();
    kafka.create_topic("t", 2);
    let feed = create_feed(&node, &kafka);
    feed.wait_for_status("the first fetch", |status| status["lag"] == 0);

    // The feed's offsets, both 0, are valid in the new topic, so fetching succeeds.
    kafka.delete_topic("t");
    kafka.create_topic("t", 2);
    kafka.produce_numbers("t", 0..100);
    feed.wait_for_failures(1);
    assert_eq!(numbers(&wait_for_messages(&feed, 100)), Vec::from_iter(0..100));

    // The new topic has already grown past the feed's offsets.
    node.stop();
    kafka.delete_topic("t");
    kafka.create_topic("t", 2);
    kafka.produce_numbers("t", 100..1000);
    node.start_again();
    assert_eq!(numbers(&wait_for_messages(&feed, 1000)), Vec::from_iter(0..1000));
    let failures = feed.wait_for_failures(2);
    assert!(failures.len() == 2 && failures.iter().all(|gap| gap.contains("created again")), "{failures:?}");
}

#[test]
fn a_paused_feed_commits_nothing_and_a_backlog_needs_little_memory() {
    const MESSAGES: usize = 200_000;
    let Some(kafka) = Kafka::start() else { return };
    let node = start_node();
    kafka.create_topic("t", 1);
    let feed = create_feed(&node, &kafka);
    wait::until(TIMEOUT, "the group's first offset", || kafka.committed("/tester/t", "t", 0) == Some(0));
    let idle = peak_connector_memory(&node);

    node.command(&["limits", "set", "tester", "--firesPerMinute", "0"]);
    kafka.produce("t", &[], format!("{}\n", "x".repeat(500)).repeat(MESSAGES).as_bytes());
    assert!(feed.wait_for_state("paused")["lag"].as_u64().is_some_and(|lag| lag > 0));
    assert_eq!(kafka.committed("/tester/t", "t", 0), Some(0));

    node.command(&["limits", "set", "tester", "--firesPerMinute", "100000"]);
    wait::until(4 * TIMEOUT, "the backlog", || kafka.committed("/tester/t", "t", 0) == Some(MESSAGES as i64));
    let growth = peak_connector_memory(&node) - idle;
    assert!(growth < 40 << 20, "the connector grew by {growth} bytes for a backlog of 100 MB");
}

#[test]
fn deferred_messages_follow_a_payload_limit_that_is_lowered_again() {
    let Some(kafka) = Kafka::start() else { return };
    let mut node = start_node();
    kafka.create_topic("t", 1);
    let feed = create_feed(&node, &kafka);
    let limit = |node: &TestNode, size, fires| {
        node.command(&["limits", "set", "tester", "--maxPayloadSize", size, "--firesPerMinute", fires]);
    };
    limit(&node, "64 KB", "0");
    node.kill();
    kafka.produce_numbers("t", 0..10_000);
    node.start_again();
    feed.wait_for_state("paused");

    // Each step fires some parts and stores the others, which the restarted node reads.
    for (size, fires) in [("64 KB", "2"), ("16 KB", "3")] {
        let before = feed.payloads().len();
        limit(&node, size, fires);
        feed.wait_for_fires(before + 1);
        limit(&node, size, "0");
        node.kill();
        node.start_again();
        feed.wait_for_state("paused");
    }
    limit(&node, "2 KB", "100000");
    assert_eq!(numbers(&wait_for_messages(&feed, 10_000)), Vec::from_iter(0..10_000));
    assert_eq!(feed.failures(), [""; 0]);
}

fn create_feed(node: &TestNode, kafka: &Kafka) -> TestFeed {
    TestFeed::create(node, "t", FEED, &json!({ "brokers": kafka.address(), "topic": "t", "isJSONData": true }))
}

fn with(mut parameters: Value, overrides: &Value) -> Value {
    parameters.as_object_mut().unwrap().extend(overrides.as_object().unwrap().clone());
    parameters
}

/// The peak resident size of the process that runs the Kafka reader, in bytes.
fn peak_connector_memory(node: &TestNode) -> u64 {
    let has_reader = |process: &proc::Process| {
        let threads = std::fs::read_dir(format!("/proc/{}/task", process.pid)).into_iter().flatten().flatten();
        let mut names = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("comm")).ok());
        names.any(|name| name == "kafka-reader\n")
    };
    let connector = proc::descendants(node.pid()).into_iter().find(has_reader).expect("a connector");
    let status = std::fs::read_to_string(format!("/proc/{}/status", connector.pid)).unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB"));
    peak.unwrap().parse::<u64>().unwrap() << 10
}

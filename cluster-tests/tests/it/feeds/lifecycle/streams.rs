//! Streams and their connector process: backpressure, crashes, secrets and the network rules.

use std::{io::ErrorKind, net::TcpListener};

use cluster_tests::{
    client::ActionOptions,
    cluster::{RELAXED, with_config},
    proc::{self, Process},
    servers::postgres::{PASSWORD, Postgres},
};
use rustix::process::{Pid, Signal, kill_process};

use super::*;
use crate::feeds::rules::wait_for_pause;

const CHANGES: &str = "postgres/changes";

fn numbers(payloads: &[Value]) -> Vec<u64> {
    payloads.iter().map(|payload| payload["new"]["n"].as_u64().unwrap()).collect()
}

fn connectors(node: &TestNode) -> Vec<Process> {
    let is_connector = |process: &Process| process.is_alive() && process.command_line().contains("feed-connector");
    proc::descendants(node.pid()).into_iter().filter(is_connector).collect()
}

#[track_caller]
fn assert_no_secrets(node: &TestNode) {
    let records = json!(node.api().all_records()).to_string();
    let is_on_disk = |text: &str| {
        let status = Command::new("grep").args(["-rqF", "--", text]).arg(node.data_dir()).env("LC_ALL", "C").status();
        status.unwrap().success()
    };
    assert!(is_on_disk("rows-rule"), "the search finds nothing");
    for secret in [PASSWORD, node.key().split(':').next_back().unwrap()] {
        assert!(!is_on_disk(secret) && !node.log().contains(secret) && !records.contains(secret), "{secret}");
    }
}

#[test]
fn a_stream_waits_for_throttles_and_the_backlog_and_survives_crashes() {
    let Some(postgres) = Postgres::start() else { return };
    let mut node = start("[activations]\nbacklog = 8\n[feeds]\nmax_streams_per_namespace = 1\n");
    let (feed, second) = (TestFeed::new(&node, "rows", CHANGES), TestFeed::new(&node, "second", CHANGES));
    let folder = tempfile::tempdir().unwrap();
    let gate = folder.path().join("gate");
    let script = json!({ "run": { "until": gate } }).to_string();
    node.api().put_action(
        HANDLER,
        "nodejs:default",
        &script,
        ActionOptions { memory_mb: Some(128), ..Default::default() },
    );

    // A non-blocking CREATE puts its arguments into the Raft log.
    let mut arguments = postgres.feed_parameters();
    (arguments["lifecycleEvent"], arguments["triggerName"]) = (json!("CREATE"), json!("/_/rows"));
    arguments["authKey"] = json!(node.key());
    let id =
        node.api().post(&format!("//api/v1/namespaces/whisk.system/actions/{CHANGES}"), &arguments).activation_id();
    let created = node.api().record(&id, TIMEOUT);
    assert_eq!(created["response"]["success"], true, "{created}");
    let refused = second.fails("CREATE", &postgres.feed_parameters());
    assert_eq!(refused, "the namespace has reached its limit of 1 feeds that connect to a server or watch state");

    // Each limit in turn holds back the rest of one batch. Feeds get a part of each.
    let set_limit = |node: &TestNode, flag, value| node.command(&["limits", "set", "tester", flag, value]);
    let status = || node.api().get("/feeds").json()[0]["status"].take();
    let wait_for = |reason: &str, events: u64| {
        wait::eventually(TIMEOUT, reason, || match status() {
            status if status["pauseReason"].to_string().contains(reason) && status["events"] == events => Ok(()),
            status => Err(status),
        });
    };
    set_limit(&node, "--concurrentInvocations", "6");
    postgres.write_numbers(0..40);
    wait_for("Too many concurrent requests", 3);
    set_limit(&node, "--concurrentInvocations", "1000");
    wait_for("Too many accepted activations", 6);
    set_limit(&node, "--firesPerMinute", "0");
    std::fs::write(&gate, "").unwrap();
    wait_for_pause(&feed, "Too many requests in the last minute");
    wait_for_metric(&node, r#"whisp_feeds{source="postgres",state="paused"}"#, 1);

    // Before the restart compresses the write-ahead log.
    assert_no_secrets(&node);

    // The position is past the whole batch, so after a crash its rest can come only from the shard.
    node.kill();
    node.start_again();
    let feed = feed.through(&node);
    set_limit(&node, "--firesPerMinute", "1000");
    feed.wait_for_fires(40);

    feed.wait_for_state("active");
    let running = connectors(&node);
    assert!(!running.is_empty());
    running.iter().for_each(|process| _ = kill_process(Pid::from_raw(process.pid).unwrap(), Signal::KILL));
    postgres.write_numbers(40..50);
    assert_eq!(numbers(&feed.wait_for_fires(50)), (0..50).collect::<Vec<_>>());
    let error = feed.read()["status"]["lastError"]["message"].to_string();
    assert!(error.contains("the worker exited"), "{error}");
    assert!(node.metric("whisp_feed_errors_total") >= 1.0);
    let handled = || node.api().get(&format!("/activations?name={HANDLER}&count=true")).json()["activations"] == 50;
    wait::until(TIMEOUT, "each fire's activation to end", handled);

    // Deleting the trigger releases the slot.
    let slots = || postgres.admin_sql("SELECT count(*) FROM pg_replication_slots").trim().to_owned();
    assert_eq!(slots(), "1");
    node.api().delete("/triggers/rows").expect(200);
    wait::until(TIMEOUT, "the slot to be released", || slots() == "0");

    assert_no_secrets(&node);
}

#[test]
fn a_connector_reaches_the_nodes_loopback_only_in_development_mode() {
    if !whisp_testkit::host::require_privileges() {
        return;
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let parameters = json!({
        "protocol": "http", "host": "127.0.0.1", "port": listener.local_addr().unwrap().port(),
        "username": "u", "password": "unused-password", "dbname": "d",
    });

    let node = TestNode::start(program(), with_config(RELAXED));
    let error = TestFeed::new(&node, "t", "cloudant/changes").fails("CREATE", &parameters);
    assert!(error.contains("error connecting to database d"), "{error}");
    assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    assert_eq!(listed(&node.api(), ""), [""; 0]);

    let node = start("");
    let feed = TestFeed::new(&node, "t", "cloudant/changes");
    std::thread::scope(|scope| {
        scope.spawn(|| feed.fails("CREATE", &parameters));
        wait::eventually(TIMEOUT, "the connector to connect", || listener.accept().map(drop));
        drop(listener);
    });
}

mod slow {
    use super::*;

    #[test]
    fn an_outage_is_retried_a_release_outlives_it_and_an_idle_connector_exits() {
        let Some(mut postgres) = Postgres::start() else { return };
        let mut node = start("");
        let feed = TestFeed::create(&node, "rows", CHANGES, &postgres.feed_parameters());
        let slots = |postgres: &Postgres| postgres.admin_sql("SELECT slot_name FROM pg_replication_slots");
        let first_slot = slots(&postgres);
        feed.succeeds("CREATE", &postgres.feed_parameters());
        wait::until(TIMEOUT, "the replaced feed's slot to be released", || {
            !slots(&postgres).contains(first_slot.trim())
        });
        assert_eq!(slots(&postgres).lines().count(), 1);
        feed.wait_for_state("active");
        assert_eq!(connectors(&node).len(), 1);

        postgres.stop();
        assert!(feed.wait_for_state("retrying")["lastError"]["message"].is_string());
        feed.delete();
        node.kill();
        node.start_again();
        postgres.start_again();
        wait::until(TIMEOUT, "the slot to be released", || slots(&postgres).trim().is_empty());
        wait::until(TIMEOUT, "the connector to exit", || connectors(&node).is_empty());
    }
}

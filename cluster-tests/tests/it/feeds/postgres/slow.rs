use std::{
    io::Write,
    process::{Child, Stdio},
};

use cluster_tests::servers::{
    TestCa,
    postgres::{DATABASE, SUPERUSER, USER},
};

use super::*;

/// A client that is killed when the test ends.
struct Background(Child);

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs `script` in a session that stays open.
fn open_session(postgres: &Postgres, script: &str) -> Background {
    let mut psql = Background(postgres.psql(USER, DATABASE).stdin(Stdio::piped()).spawn().expect("psql"));
    writeln!(psql.0.stdin.as_ref().expect("a pipe"), "{script}").expect("psql reads");
    wait_for_sql(postgres, "SELECT count(*) FROM pg_stat_activity WHERE backend_xid IS NOT NULL", "1");
    assert!(matches!(psql.0.try_wait(), Ok(None)), "psql has exited");
    psql
}

#[test]
fn create_fails_with_the_cause_and_leaves_nothing() {
    let Some(mut postgres) = Postgres::start() else { return };
    let node = start_node();
    postgres.admin_sql(&format!(
        "CREATE TABLE foreign_owned (id int PRIMARY KEY);
         CREATE ROLE plain LOGIN PASSWORD '{PASSWORD}' IN ROLE {USER}"
    ));
    postgres.sql(
        "CREATE VIEW a_view AS SELECT 1;
         CREATE TABLE deferred (id int PRIMARY KEY DEFERRABLE);
         CREATE TABLE parts (id int PRIMARY KEY) PARTITION BY RANGE (id);
         CREATE TABLE part PARTITION OF parts DEFAULT;
         ALTER TABLE part REPLICA IDENTITY NOTHING",
    );
    let feed = TestFeed::new(&node, "rows", FEED);
    let fails = |postgres: &Postgres, extra: Value, cause: &str| {
        assert_contains(&feed.fails("CREATE", &parameters(postgres, extra)), cause);
        assert_eq!(postgres.admin_sql(OBJECTS), "0|0", "after {cause}");
    };
    for (extra, cause) in [
        (json!({"host": "/var/run/postgresql"}), "must be a host name or an IP address"),
        (json!({"password": null}), "password missing"),
        (json!({"dbname": "nowhere"}), "database \"nowhere\" does not exist"),
        (json!({"username": "plain"}), "cannot create a replication slot"),
        (json!({"tables": "foreign_owned"}), "must be owner of table foreign_owned"),
        (json!({"tables": "a_view"}), "a_view"),
        (json!({"tables": "deferred"}), "table deferred has no replica identity"),
        (json!({"tables": "parts"}), "table part has no replica identity"),
        (json!({"tables": "numbers; DROP TABLE numbers"}), "table numbers; DROP TABLE numbers"),
        (json!({"tables": null, "publication": "none"}), "publication \"none\" does not exist"),
        (json!({"sslMode": "require"}), "server does not support TLS"),
    ] {
        fails(&postgres, extra, cause);
    }

    let writer = open_session(&postgres, "BEGIN; INSERT INTO numbers VALUES (1);");
    fails(&postgres, json!({}), "waits for all open write transactions");
    drop(writer);

    postgres.admin_sql("ALTER SYSTEM SET wal_level = replica");
    postgres.stop();
    assert_contains(&feed.fails("CREATE", &postgres.feed_parameters()), "Connection refused");
    postgres.start_again();
    fails(&postgres, json!({}), "wal_level is replica");
}

#[test]
fn tls_verifies_as_much_as_the_mode_says() {
    let Some(mut postgres) = Postgres::start() else { return };
    let (node, ca, other_ca) = (start_node(), TestCa::generate(), TestCa::generate());
    let feed = TestFeed::new(&node, "rows", FEED);
    let encrypted = |slot: &Value| {
        let name = slot.as_str().expect("a name");
        format!("SELECT ssl FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE application_name = '{name}'")
    };
    let plain = feed.succeeds("CREATE", &parameters(&postgres, json!({"sslMode": null})));
    wait_for_sql(&postgres, &encrypted(&plain["slot"]), "f");

    postgres.enable_tls(&ca.issue(&["localhost"]));
    let broken = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    for (extra, cause) in [
        (json!({"host": "localhost", "sslMode": "verify-full"}), "certificate verify failed"),
        (json!({"sslMode": "verify-ca", "caCertificate": other_ca.pem()}), "certificate verify failed"),
        (json!({"sslMode": "verify-full", "caCertificate": ca.pem()}), "IP address mismatch"),
        (json!({"sslMode": "verify-ca", "caCertificate": broken}), "cannot parse caCertificate"),
    ] {
        assert_contains(&feed.fails("CREATE", &parameters(&postgres, extra)), cause);
    }
    let modes = [
        json!({"sslMode": "prefer"}),
        json!({"sslMode": "require"}),
        json!({"sslMode": "verify-ca", "caCertificate": ca.pem()}),
        json!({"sslMode": null, "caCertificate": other_ca.pem() + &ca.pem(), "host": "localhost"}),
    ];
    for (n, extra) in (0..).zip(modes) {
        let created = feed.succeeds("CREATE", &parameters(&postgres, extra));
        wait_for_sql(&postgres, &encrypted(&created["slot"]), "t");
        // CREATE replaces the previous feed.
        wait_for_sql(&postgres, OBJECTS, "1|1");
        postgres.write_numbers(n..n + 1);
        feed.wait_for("the row", |payloads| numbers(payloads).contains(&n));
    }
    assert_eq!(feed.read()["config"]["sslMode"], "verify-full");
}

#[test]
fn row_changes_fire_on_the_oldest_and_the_newest_version() {
    [OLDEST, NEWEST].into_iter().filter_map(Postgres::start_version).for_each(check_row_changes);
}

#[test]
fn partitions_are_checked_on_the_oldest_version() {
    let Some(postgres) = Postgres::start_version(OLDEST) else { return };
    schema::check_partitions(&postgres);
}

#[test]
fn a_table_that_was_replaced_while_the_node_was_down_gives_one_gap_once_it_can_be_published() {
    let Some(postgres) = Postgres::start_version(OLDEST) else { return };
    let mut node = start_node();
    let feed = TestFeed::create(&node, "rows", FEED, &postgres.feed_parameters());
    node.stop();
    postgres.sql("INSERT INTO numbers VALUES (1); DROP TABLE numbers; CREATE TABLE numbers AS SELECT 2 AS n");
    node.start_again();
    let is_refused = |status: &Value| status["lastError"].to_string().contains("numbers has no replica identity");
    assert_eq!(feed.wait_for_status("the refusal", is_refused)["gaps"], 0);
    postgres.sql("UPDATE numbers SET n = 3; ALTER TABLE numbers ADD PRIMARY KEY (n)");
    wait_for_sql(&postgres, "SELECT tablename FROM pg_publication_tables", "numbers");
    postgres.write_numbers(4..5);
    assert_eq!(numbers(&feed.wait_for_fires(2)), [1, 4]);
    let failures = feed.wait_for_failures(1);
    assert!(matches!(&failures[..], [gap] if gap.contains("table numbers may be missing")), "{failures:?}");
}

#[test]
fn an_update_does_not_hide_the_gap_of_a_replaced_table() {
    let Some(postgres) = Postgres::start_version(OLDEST) else { return };
    let node = start_node();
    let feed = TestFeed::create(&node, "rows", FEED, &postgres.feed_parameters());
    postgres.rotate_password("rotated-secret", &feed);
    postgres.admin_sql(&format!(
        "SET ROLE {USER}; DROP TABLE numbers; CREATE TABLE numbers (n int PRIMARY KEY); INSERT INTO numbers VALUES (1);
         CREATE TABLE added (n int PRIMARY KEY)"
    ));
    feed.succeeds("UPDATE", &json!({"password": "rotated-secret", "tables": "public.numbers, added"}));
    postgres.admin_sql("INSERT INTO added VALUES (2)");
    feed.wait_for_failures(1);
    wait_for_sql(&postgres, "SELECT count(*) FROM pg_publication_tables", "2");
    postgres.admin_sql("INSERT INTO numbers VALUES (3)");
    assert_eq!(numbers(&feed.wait_for_fires(2)), [2, 3]);
    let failures = feed.failures();
    assert!(matches!(&failures[..], [gap] if gap.contains("table public.numbers may be missing")), "{failures:?}");
}

#[test]
fn lost_changes_are_reported_on_the_oldest_version() {
    let Some(postgres) = Postgres::start_version(OLDEST) else { return };
    check_lost_changes(&postgres);
}

#[test]
fn lost_changes_are_reported_on_the_newest_version() {
    let Some(postgres) = Postgres::start_version(NEWEST) else { return };
    check_lost_changes(&postgres);
}

#[test]
fn lost_changes_are_reported_and_the_feed_goes_on() {
    let Some(postgres) = Postgres::start() else { return };
    check_lost_changes(&postgres);
}

fn check_lost_changes(postgres: &Postgres) {
    let mut node = start_node();
    let feed = TestFeed::create(&node, "rows", FEED, &postgres.feed_parameters());
    let name = feed.read()["config"]["slot"].as_str().expect("a name").to_owned();
    let recreate = format!(
        "DROP PUBLICATION {name}; INSERT INTO numbers VALUES (2000); CREATE PUBLICATION {name} FOR TABLE numbers;
         ALTER PUBLICATION {name} OWNER TO {USER}"
    );
    let exceed_retention = "ALTER SYSTEM SET max_slot_wal_keep_size = '1MB'; SELECT pg_reload_conf();
         SELECT pg_switch_wal(); CHECKPOINT; SELECT pg_switch_wal(); CHECKPOINT; SELECT pg_switch_wal(); CHECKPOINT;
         ALTER SYSTEM RESET max_slot_wal_keep_size; SELECT pg_reload_conf()";
    let losses = [
        (format!("SELECT pg_drop_replication_slot('{name}')"), "slot no longer exists"),
        (format!("SELECT pg_replication_slot_advance('{name}', pg_current_wal_flush_lsn())"), "slot was advanced"),
        (exceed_retention.to_owned(), "invalidated"),
        (format!("DROP PUBLICATION {name}"), "publication was dropped"),
        (recreate, "dropped and created again"),
    ];
    let count = losses.len() as u64;
    let sessions = format!("SELECT count(*) FROM pg_stat_activity WHERE application_name = '{name}'");
    for (n, (loss, cause)) in (0..).zip(losses) {
        node.stop();
        wait_for_sql(postgres, &sessions, "0");
        postgres.write_numbers(1000 + n..1001 + n);
        postgres.admin_sql(&loss);
        node.start_again();
        assert_contains(&feed.wait_for_failures(n as usize + 1)[n as usize], cause);
        // A lag is reported once the new slot exists.
        feed.wait_for_status("a new slot", |status| status["lag"] == 0);
        postgres.write_numbers(n..n + 1);
        feed.wait_for("the next row", |payloads| numbers(payloads).contains(&n));
    }
    assert_eq!(numbers(&feed.payloads()), (0..count).collect::<Vec<_>>());
    assert_eq!(feed.failures().len() as u64, count);
    feed.wait_for_status("the gaps to be counted", |status| status["gaps"] == count);
}

#[test]
fn a_large_transaction_resumes_in_its_middle_and_backpressure_holds_nothing() {
    let Some(postgres) = Postgres::start() else { return };
    let mut node = start_node();
    let feed = TestFeed::create(&node, "rows", FEED, &postgres.feed_parameters());
    // At 60 fires a minute, the feed pauses inside the transaction.
    node.command(&["limits", "enforce", "on"]);
    postgres.write_numbers(0..2500);
    let lsn = feed.wait_for_fires(1)[0]["lsn"].as_str().expect("an LSN").to_owned();
    assert!(feed.wait_for_state("paused")["lag"].as_u64() > Some(0));
    let slot = format!("SELECT active, confirmed_flush_lsn <= '{lsn}' FROM pg_replication_slots");
    assert_eq!(postgres.admin_sql(&slot), "f|t");
    let session = "SELECT state, backend_xmin IS NULL FROM pg_stat_activity WHERE application_name LIKE 'whisp%'";
    wait_for_sql(&postgres, session, "idle|t");

    node.kill();
    postgres.write_numbers(2500..2510);
    node.start_again();
    node.command(&["limits", "enforce", "off"]);
    feed.wait_for_status("all events", |status| status["events"].as_u64() >= Some(2510) && status["lag"] == 0);
    assert_eq!(numbers(&feed.wait_for_fires(2510)), (0..2510).collect::<Vec<_>>());
    wait_for_sql(&postgres, &slot, "f|f");

    // A backlog of several reads. Without a rule or a bound on the slot, the events are counted and leave one gap.
    node.api().delete("/rules/rows-rule").expect(200);
    node.stop();
    for start in [10_000, 40_000, 70_000] {
        postgres.write_numbers(start..start + 21_000);
    }
    node.start_again();
    let status = feed.wait_for_status("the backlog", |status| status["lag"] == 0 && status["events"] == 65_510);
    assert_eq!(status["gaps"], 1);
}

#[test]
fn a_session_that_holds_the_slot_is_terminated() {
    let Some(postgres) = Postgres::start() else { return };
    let mut node = start_node();
    let feed = TestFeed::create(&node, "rows", FEED, &postgres.feed_parameters());
    let name = feed.read()["config"]["slot"].as_str().expect("a name").to_owned();
    let hold = || {
        let mut command = postgres.client("pg_recvlogical", USER, DATABASE);
        command.args(["--start", "--slot", &name, "-f", "/dev/null", "-F", "0", "-s", "0", "-o", "proto_version=1"]);
        let holder = Background(command.arg("-o").arg(format!("publication_names={name}")).spawn().expect("a client"));
        wait_for_sql(&postgres, "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'", "1");
        let pid = rustix::process::Pid::from_child(&holder.0);
        rustix::process::kill_process(pid, rustix::process::Signal::STOP).expect("a child can be paused");
        holder
    };
    // Otherwise the server itself would end the paused session.
    postgres.admin_sql("ALTER SYSTEM SET wal_sender_timeout = 0; SELECT pg_reload_conf()");
    node.stop();
    let _first = hold();
    postgres.write_numbers(0..3);
    node.start_again();
    assert_eq!(numbers(&feed.wait_for_fires(3)), [0, 1, 2]);

    feed.succeeds("UPDATE", &json!({"pollInterval": 60_000}));
    feed.wait_for_state("active");
    let _second = hold();
    feed.delete();
    wait_for_sql(&postgres, OBJECTS, "0|0");
}

#[test]
fn an_existing_publication_is_used_and_kept() {
    let Some(postgres) = Postgres::start() else { return };
    let node = start_node();
    postgres.sql(
        r#"CREATE TABLE notes (id int, body text);
           ALTER TABLE notes REPLICA IDENTITY FULL, ALTER body SET STORAGE EXTERNAL;
           CREATE PUBLICATION "My 'pub', ""x""" FOR TABLE notes"#,
    );
    let extra = json!({"tables": null, "publication": r#"My 'pub', "x""#});
    let feed = TestFeed::create(&node, "notes", FEED, &parameters(&postgres, extra));

    // The first large row is cut off by the server, the second by the feed.
    postgres.sql(
        "INSERT INTO notes VALUES (1, repeat('x', 100000000)), (2, repeat('x', 1000000)), (3, repeat('x', 5000));
         UPDATE notes SET id = 4 WHERE id = 3",
    );
    let changes = in_order(feed.wait_for_fires(2));
    let body = "x".repeat(5000);
    assert_eq!((&changes[0]["new"], &changes[0]["index"]), (&json!({"id": 3, "body": body}), &json!(2)));
    let update = json!([changes[1]["new"], changes[1]["old"], changes[1]["unchanged"]]);
    assert_eq!(update, json!([{"id": 4, "body": body}, {"id": 3, "body": body}, null]));
    for failure in feed.wait_for_failures(2) {
        assert!(failure.contains("to public.notes") && failure.contains("a payload may have 900000"), "{failure}");
    }

    // Changes to other tables must not make the server retain its log.
    postgres.write_numbers(0..1000);
    let end = postgres.sql("SELECT pg_current_wal_flush_lsn()");
    wait_for_sql(&postgres, &format!("SELECT confirmed_flush_lsn >= '{end}' FROM pg_replication_slots"), "t");
    assert_eq!(feed.records().len(), 4);

    feed.delete();
    wait_for_sql(&postgres, OBJECTS, "0|1");
}

#[test]
fn update_changes_tables_and_password_and_keeps_the_position() {
    let Some(postgres) = Postgres::start() else { return };
    let node = start_node();
    postgres.sql("CREATE TABLE log (n int) PARTITION BY RANGE (n); CREATE TABLE log_rest PARTITION OF log DEFAULT");
    let feed = TestFeed::create(&node, "rows", FEED, &postgres.feed_parameters());
    assert_contains(&feed.fails("UPDATE", &json!({"tables": "numbers, log"})), "log_rest has no replica identity");
    assert_contains(&feed.fails("UPDATE", &json!({"dbname": "postgres"})), "cannot be updated");
    feed.succeeds("UPDATE", &json!({"tables": ["numbers", "public.log"], "operations": "insert"}));
    postgres.sql("INSERT INTO log VALUES (1); UPDATE log SET n = 100");
    assert_eq!(feed.wait_for_fires(1)[0]["table"], "log");

    postgres.rotate_password("rotated-secret", &feed);
    postgres.admin_sql("INSERT INTO numbers VALUES (2)");
    feed.succeeds("UPDATE", &json!({"password": "rotated-secret"}));
    assert_eq!(numbers(&feed.wait_for_fires(2)), [1, 2]);
}

#[test]
fn text_that_is_not_utf8_fails_one_event() {
    let Some(postgres) = Postgres::start() else { return };
    let node = start_node();
    let create = format!("CREATE DATABASE old OWNER {USER} ENCODING SQL_ASCII TEMPLATE template0");
    postgres.sql_as(SUPERUSER, "postgres", &create);
    postgres.sql_as(USER, "old", "CREATE TABLE numbers (n int PRIMARY KEY, name text)");
    let feed = TestFeed::create(&node, "rows", FEED, &parameters(&postgres, json!({"dbname": "old"})));
    postgres.sql_as(USER, "old", r"INSERT INTO numbers VALUES (1, E'\xe9'), (2, 'é')");
    assert_eq!(feed.wait_for_fires(1)[0]["new"], json!({"n": 2, "name": "é"}));
    assert_contains(&feed.wait_for_failures(1)[0], "column name is not UTF-8");
}

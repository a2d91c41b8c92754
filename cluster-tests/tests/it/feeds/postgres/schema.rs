//! Generated columns, partitions and replaced tables.

use super::*;

#[test]
fn partitions_that_would_fire_false_rows_are_refused() {
    let Some(postgres) = Postgres::start() else { return };
    check_partitions(&postgres);
}

pub(super) fn check_partitions(postgres: &Postgres) {
    let node = start_node();
    let feed = TestFeed::new(&node, "rows", FEED);
    let managed = parameters(postgres, json!({"tables": "root"}));
    let existing = parameters(postgres, json!({"tables": null, "publication": "own"}));
    postgres.sql(
        "CREATE TABLE root (id int NOT NULL, body text) PARTITION BY RANGE (id);
         CREATE TABLE middle PARTITION OF root DEFAULT PARTITION BY RANGE (id);
         CREATE TABLE leaf PARTITION OF middle DEFAULT;
         CREATE PUBLICATION own FOR TABLE root WITH (publish_via_partition_root = true)",
    );
    let (root, leaf) = ("ALTER TABLE root REPLICA IDENTITY FULL", "ALTER TABLE leaf REPLICA IDENTITY FULL");
    let both = format!("{root}; {leaf}");
    assert_contains(&feed.fails("CREATE", &managed), &format!("run {both},"));
    for (setup, remedy) in [
        (leaf, root),
        ("ALTER TABLE leaf REPLICA IDENTITY DEFAULT, ADD PRIMARY KEY (id)", &both),
        ("ALTER TABLE root REPLICA IDENTITY FULL, ADD PRIMARY KEY (id)", leaf),
    ] {
        postgres.sql(setup);
        for parameters in [&managed, &existing] {
            let error = feed.fails("CREATE", parameters);
            assert_contains(&error, "table root and its partition leaf have different replica identities");
            assert_contains(&error, &format!("or run {remedy}"));
        }
        assert_eq!(postgres.admin_sql(OBJECTS), "0|1");
    }

    postgres.sql(leaf);
    feed.succeeds("CREATE", &managed);
    postgres.sql("INSERT INTO root VALUES (1, 'a'); DELETE FROM root");
    assert_eq!(in_order(feed.wait_for_fires(2))[1]["old"], json!({"id": 1, "body": "a"}));
    // A partition may log more than the root's key, or just that.
    for table in ["root", "leaf"] {
        postgres.sql(&format!("ALTER TABLE {table} REPLICA IDENTITY DEFAULT"));
        feed.succeeds("UPDATE", &json!({"tables": "root"}));
    }
}

#[test]
fn a_later_partition_with_another_identity_fires_no_false_values() {
    let Some(postgres) = Postgres::start() else { return };
    let node = start_node();
    postgres.sql(
        "CREATE TABLE whole (id int PRIMARY KEY, body text) PARTITION BY LIST (id);
         ALTER TABLE whole REPLICA IDENTITY FULL;
         CREATE TABLE keyed (id int PRIMARY KEY, code int NOT NULL) PARTITION BY LIST (id)",
    );
    let feed = TestFeed::create(&node, "rows", FEED, &parameters(&postgres, json!({"tables": "whole, keyed"})));
    postgres.sql(
        "CREATE TABLE whole_1 PARTITION OF whole DEFAULT;
         CREATE TABLE keyed_1 PARTITION OF keyed DEFAULT;
         CREATE UNIQUE INDEX codes ON keyed_1 (code);
         ALTER TABLE keyed_1 REPLICA IDENTITY USING INDEX codes;
         INSERT INTO whole VALUES (1, 'a'); DELETE FROM whole;
         INSERT INTO keyed VALUES (2, 7); DELETE FROM keyed",
    );
    assert_eq!(in_order(feed.wait_for_fires(3))[1]["old"], json!({"id": 1}));
    assert_contains(&feed.wait_for_failures(1)[0], "its partition does not log the table's key");
}

mod slow {
    use super::*;

    #[test]
    fn generated_columns_fire_and_never_break_writes() {
        let Some(postgres) = Postgres::start_version(NEWEST) else { return };
        let mut node = start_node();
        postgres.sql(
            "CREATE TABLE stored (id int PRIMARY KEY, q int, total int GENERATED ALWAYS AS (q * 2) STORED);
         CREATE TABLE computed (id int PRIMARY KEY, q int, total int GENERATED ALWAYS AS (q * 2) VIRTUAL);
         ALTER TABLE stored REPLICA IDENTITY FULL; ALTER TABLE computed REPLICA IDENTITY FULL;
         INSERT INTO stored VALUES (1, 1); INSERT INTO computed VALUES (1, 1)",
        );
        let feed = TestFeed::new(&node, "rows", FEED);
        let both = parameters(&postgres, json!({"tables": "stored, computed"}));
        assert_contains(
            &feed.fails("CREATE", &both),
            "computed has REPLICA IDENTITY FULL and the virtual generated column total",
        );
        assert_eq!(postgres.admin_sql(OBJECTS), "0|0");

        postgres.sql("ALTER TABLE computed REPLICA IDENTITY DEFAULT");
        let created = feed.succeeds("CREATE", &both);
        postgres.sql("UPDATE stored SET q = 3; UPDATE computed SET q = 3");
        let changes = in_order(feed.wait_for_fires(2));
        assert_eq!(changes[0]["old"], json!({"id": 1, "q": 1, "total": 2}));
        assert_eq!(changes[0]["new"], json!({"id": 1, "q": 3, "total": 6}));
        assert_eq!(changes[1]["new"], json!({"id": 1, "q": 3}));
        assert_eq!(postgres.sql("SELECT failover FROM pg_replication_slots"), "t");

        // As an earlier release or an upgrade of the server leaves it.
        node.stop();
        postgres.sql(&format!("ALTER PUBLICATION {} SET (publish_generated_columns = none)", created["publication"]));
        node.start_again();
        wait_for_sql(&postgres, "SELECT pubgencols FROM pg_publication", "s");
    }

    #[test]
    fn a_replaced_table_gives_a_gap_and_fires_again() {
        let Some(postgres) = Postgres::start() else { return };
        let node = start_node();
        postgres.sql("CREATE TABLE other (n int PRIMARY KEY)");
        let feed = TestFeed::create(&node, "rows", FEED, &parameters(&postgres, json!({"tables": "numbers, other"})));
        // Neither the gap nor the repair is for a table that UPDATE has removed.
        feed.succeeds("UPDATE", &json!({"tables": "numbers"}));
        postgres.write_numbers(1..2);
        feed.wait_for_fires(1);
        postgres.sql(
            "BEGIN; CREATE TABLE fresh (LIKE numbers INCLUDING ALL); DROP TABLE numbers;
         ALTER TABLE fresh RENAME TO numbers; INSERT INTO numbers VALUES (2); COMMIT",
        );
        assert_contains(&feed.wait_for_failures(1)[0], "changes to table numbers may be missing");
        wait_for_sql(&postgres, "SELECT tablename FROM pg_publication_tables", "numbers");
        postgres.write_numbers(3..4);
        assert_eq!(numbers(&feed.wait_for_fires(2)), [1, 3]);
        feed.wait_for_status("one gap", |status| status["gaps"] == 1 && status["events"].as_u64() >= Some(2));
    }
}

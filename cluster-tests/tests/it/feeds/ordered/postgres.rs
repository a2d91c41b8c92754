//! The keys of a real PostgreSQL server's changes.

use cluster_tests::{feeds::TestFeed, servers::postgres::Postgres};
use serde_json::json;

use super::fixture::Fixture;

fn publication_feed(fixture: &Fixture, postgres: &Postgres) -> TestFeed {
    let mut parameters = postgres.feed_parameters();
    parameters.as_object_mut().unwrap().remove("tables");
    parameters["publication"] = json!("p");
    fixture.ordered_feed("postgres/changes", &parameters)
}

#[test]
fn a_changed_key_a_truncate_and_a_table_without_a_key_keep_the_order() {
    let Some(postgres) = Postgres::start() else { return };
    let fixture = Fixture::start();
    postgres.sql("CREATE TABLE lines (line text); CREATE PUBLICATION p FOR TABLE numbers, lines");
    let feed = publication_feed(&fixture, &postgres);
    postgres.sql(
        "BEGIN;
         INSERT INTO lines VALUES ('a'), ('b'), ('c');
         INSERT INTO numbers VALUES (1); UPDATE numbers SET n = 2; DELETE FROM numbers;
         TRUNCATE numbers; INSERT INTO numbers VALUES (3);
         COMMIT",
    );
    fixture.wait_for_keys(&["public.lines=3", "public.numbers/1=2", "public.numbers/2=2"]);
    Fixture::wait_for_pause(&feed, "an event for a whole table");
    fixture.wait_for_running(2);
    fixture.release();
    fixture.assert_ran_in_order(8, |event| (event["table"].to_string(), event["index"].as_u64().unwrap()));
}

mod slow {
    use cluster_tests::servers::postgres::{NEWEST, OLDEST};
    use protocol::ordering::{MAX_KEY_BYTES, shortened};

    use super::*;

    #[test]
    fn deferred_changes_keep_their_keys_across_a_crash() {
        let Some(postgres) = Postgres::start() else { return };
        let mut fixture = Fixture::start();
        fixture.ordered_feed("postgres/changes", &postgres.feed_parameters());
        postgres.sql("BEGIN; TRUNCATE numbers; INSERT INTO numbers VALUES (1), (2); COMMIT");
        fixture.wait_for_keys(&["public.numbers=1"]);
        fixture.wait_for_running(1);
        fixture.node.kill();
        fixture.node.start_again();
        fixture.wait_for_keys(&["public.numbers/1=1", "public.numbers/2=1"]);
    }

    #[test]
    fn the_primary_key_is_found_with_every_replica_identity() {
        for postgres in [OLDEST, NEWEST].into_iter().filter_map(Postgres::start_version) {
            let fixture = Fixture::start();
            postgres.sql(
                "CREATE TABLE whole (a text, b int, v int, PRIMARY KEY (b, a) INCLUDE (v));
                 CREATE TABLE keyless (a text, b int, v int);
                 CREATE TABLE parted (a text, b int PRIMARY KEY, v int) PARTITION BY RANGE (b);
                 CREATE TABLE part (v int, b int NOT NULL, a text); ALTER TABLE parted ATTACH PARTITION part DEFAULT;
                 CREATE TABLE covered (a text NOT NULL, b int PRIMARY KEY, v int, CONSTRAINT i1 UNIQUE (a, b));
                 CREATE TABLE uncovered (a text NOT NULL CONSTRAINT i2 UNIQUE, b int PRIMARY KEY, v int);
                 CREATE TABLE indexed (a text NOT NULL CONSTRAINT i3 UNIQUE, b int, v int);
                 ALTER TABLE whole REPLICA IDENTITY FULL; ALTER TABLE keyless REPLICA IDENTITY FULL;
                 ALTER TABLE parted REPLICA IDENTITY FULL; ALTER TABLE part REPLICA IDENTITY FULL;
                 ALTER TABLE covered REPLICA IDENTITY USING INDEX i1;
                 ALTER TABLE uncovered REPLICA IDENTITY USING INDEX i2;
                 ALTER TABLE indexed REPLICA IDENTITY USING INDEX i3;
                 CREATE PUBLICATION p FOR TABLE whole, keyless, parted, covered, uncovered, indexed
                     WITH (publish_via_partition_root)",
            );
            publication_feed(&fixture, &postgres);
            for table in ["whole", "keyless", "parted", "covered", "uncovered", "indexed"] {
                postgres.sql(&format!(
                    "INSERT INTO {table} VALUES ('x', 1); UPDATE {table} SET v = 5; DELETE FROM {table}"
                ));
            }
            fixture.wait_for_keys(&[
                "public.covered/1=3",
                "public.indexed/x=3",
                "public.keyless=3",
                "public.parted/1=3",
                "public.uncovered=3",
                "public.whole/x,1=3",
            ]);
        }
    }

    #[test]
    fn a_toasted_key_and_column_lists_have_stable_keys() {
        let Some(postgres) = Postgres::start() else { return };
        let fixture = Fixture::start();
        postgres.sql(
            "CREATE TABLE toasted (id text PRIMARY KEY, v int); ALTER TABLE toasted ALTER id SET STORAGE EXTERNAL;
             CREATE TABLE listed (hidden int, id int PRIMARY KEY); CREATE TABLE omitted (v int, id int PRIMARY KEY);
             CREATE PUBLICATION p FOR TABLE toasted, listed (id), omitted (v)",
        );
        publication_feed(&fixture, &postgres);
        postgres.sql(
            "INSERT INTO listed VALUES (0, 1); DELETE FROM listed; INSERT INTO omitted VALUES (0, 1);
             INSERT INTO toasted VALUES (repeat('x', 2400)); UPDATE toasted SET v = 1; DELETE FROM toasted",
        );
        let row = shortened(&"x".repeat(2400), MAX_KEY_BYTES);
        let toasted = shortened(&format!("public.toasted/{row}"), MAX_KEY_BYTES);
        fixture.wait_for_keys(&["public.listed/1=2", "public.omitted=1", &format!("{toasted}=3")]);
    }
}

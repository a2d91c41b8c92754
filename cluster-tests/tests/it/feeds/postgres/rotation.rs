//! A password that changes while a feed is connected.

use cluster_tests::client_command::ClientCommand;

use super::*;

const ROTATED: &str = "rotated-7c1f";

#[test]
fn a_feed_gets_its_bindings_new_password_and_is_not_deleted_without_it() {
    let Some(postgres) = Postgres::start() else { return };
    let node = start_node();
    let (user, feed) = (ClientCommand::new(&node), TestFeed::existing(&node, node.key(), "t", FEED));
    wait::until(TIMEOUT, "the catalog", || user.run(&["action", "get", "/whisk.system/postgres/changes"]).code == 0);
    user.write("db.json", postgres.feed_parameters().to_string());
    user.ok(&["package", "bind", "/whisk.system/postgres", "db", "-P", "db.json"]);
    user.ok(&["trigger", "create", "t", "--feed", "db/changes", "-p", "pollInterval", "200"]);
    feed.wait_for_state("active");
    let slots = || postgres.admin_sql("SELECT slot_name FROM pg_replication_slots");

    postgres.admin_sql(&format!("ALTER ROLE app PASSWORD '{ROTATED}'"));
    let refusal = user.fails(1, &["trigger", "delete", "t"]);
    assert!(refusal.contains(&format!("the replication slot {} would stay", slots())), "{refusal}");

    for (name, value, cause) in
        [("password", "wrong", "authentication failed"), ("dbname", "other", "another 'dbname'")]
    {
        let failure = user.fails(1, &["package", "update", "db", "-p", name, value]);
        assert!(
            failure.contains("the feed of trigger 't' keeps its connection") && failure.contains(cause),
            "{failure}"
        );
    }
    let dbname = postgres.feed_parameters()["dbname"].take();
    user.ok(&["package", "update", "db", "-p", "dbname", dbname.as_str().unwrap()]);
    user.ok(&["package", "update", "db", "-p", "password", ROTATED]);
    assert_eq!(feed.read()["config"]["pollInterval"], 200, "the feed keeps its own value");

    feed.wait_for_status("no lag", |status| status["state"] == "active" && status["lag"] == 0);
    user.ok(&["trigger", "delete", "t"]);
    assert_eq!(slots(), "");
}

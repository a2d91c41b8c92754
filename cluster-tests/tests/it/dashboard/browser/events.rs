//! The pages of triggers, rules, feeds and gateway APIs.

use cluster_tests::{
    cluster::with_config,
    feeds::{TestFeed, dev_options},
    servers::{mosquitto::Mosquitto, postgres::Postgres},
};
use serde_json::json;

use crate::dashboard::{browser, start};

mod slow {
    use super::*;

    #[test]
    fn an_api_gets_keys_and_shows_its_usage_and_responses() {
        browser::test(|browser| {
            let mut node = start(with_config(""));
            browser.run(&node, "apis.js", json!({}));
            node.stop();
        });
    }

    #[test]
    fn feeds_show_their_lag_and_errors_and_are_released() {
        browser::test(|browser| {
            let (Some(postgres), Some(mut mosquitto)) = (Postgres::start(), Mosquitto::start()) else { return };
            // Feeds reach loopback only on a development node, whose dashboard signs in as `guest`.
            let mut node = start(dev_options());
            node.use_key(&node.command(&["user", "get", "guest"]));
            let broker = json!({ "url": format!("mqtt://{}", mosquitto.address()), "topic": "sensors/#" });
            let feed = TestFeed::create(&node, "sensors", "mqtt/feed", &broker);
            feed.wait_for_state("active");
            mosquitto.stop();

            browser.run(&node, "feeds.js", postgres.feed_parameters());
            assert_eq!(postgres.admin_sql("SELECT count(*) FROM pg_replication_slots"), "0");
            node.stop();
        });
    }

    #[test]
    fn feeds_show_their_next_fire_gaps_and_warnings() {
        browser::test(|browser| {
            let mut node = start(with_config(""));
            browser.run(&node, "feed-status.js", json!({}));
            node.stop();
        });
    }

    #[test]
    fn triggers_and_rules_are_created_fired_and_deleted() {
        browser::test(|browser| {
            let mut node = start(with_config(""));
            browser.run(&node, "triggers.js", json!({ "apiUrl": format!("http://{}", node.address()) }));
            node.stop();
        });
    }
}

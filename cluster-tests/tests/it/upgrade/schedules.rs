//! An alarm can skip overlapping runs once every replica knows how.

use cluster_tests::feeds::{HANDLER, TestFeed};

use super::*;

#[test]
fn an_alarm_skips_overlapping_runs_from_finalize_on() {
    let node = Fixture::of_level(7).opened_with(with_config(fixture::CONFIG)).start_on_data_dir();
    let feed = TestFeed::new(&node, "overlapping", "alarms/alarm");
    let folder = tempfile::tempdir().expect("a folder");
    let held = json!({ "run": { "until": folder.path().join("gate") } }).to_string();
    node.api().put_action(HANDLER, "nodejs:20", &held, ActionOptions::default());
    let parameters = json!({ "cron": "* * * * * *", "skipIfRunning": true });
    assert!(feed.fails("CREATE", &parameters).contains("run `whisp cluster finalize`"));

    finalize(&node);
    feed.succeeds("CREATE", &parameters);
    assert!(feed.wait_for_failures(1)[0].contains("previous run"));
    assert_eq!(feed.payloads().len(), 1);
}

//! A deployment keeps a feed's timing, and the client knows feeds that have no annotation.

use std::fs;

use cluster_tests::feeds::{TestFeed, dev_options};
use serde_json::json;
use whisp_base::clock::unix_ms;

use super::{changes, deploy::edit, read_feed, start};

#[test]
fn a_changed_interval_keeps_its_start_even_if_that_has_passed() {
    let (node, user) = start(dev_options());
    let (api, start_ms) = (node.api(), unix_ms() + 3_600_000);
    let trigger = |inputs: &str| {
        format!(
            "{{feed: /whisk.system/alarms/interval, inputs: {{minutes: 1440, trigger_payload: {{v: 1}}, {inputs}}}}}"
        )
    };
    let (dated, plain) = (trigger(&format!("startDate: {start_ms}")), trigger(""));
    user.write("manifest.yaml", format!("packages: {{default: {{triggers: {{dated: {dated}, plain: {plain}}}}}}}"));
    user.ok(&["deploy"]);
    let config = |name: &str| read_feed(&api, "alarms/interval", name)["config"].take();
    let default_start = config("plain")["startDate"].take();

    let passed_ms = start_ms - 7_200_000;
    edit(&user, &start_ms.to_string(), &passed_ms.to_string());
    edit(&user, "v: 1", "v: 2");
    assert!(!changes(&user, &["deploy"]).iter().any(|change| change.contains("restart")));
    user.ok(&["deploy", "--force"]);
    for (name, start) in [("dated", json!(passed_ms)), ("plain", default_start)] {
        assert_eq!(json!([config(name)["startDate"], config(name)["payload"]]), json!([start, { "v": 2 }]));
    }
}

/// The npm client `openwhisk` creates a feed in this way.
#[test]
fn a_feed_without_an_annotation_is_shown_updated_and_exported() {
    let (node, user) = start(dev_options());
    let api = node.api();
    api.put("/triggers/tick", &json!({})).expect(200);
    let feed = TestFeed::existing(&node, node.key(), "tick", "alarms/interval");
    feed.succeeds("CREATE", &json!({ "minutes": 60 }));
    let start = feed.read()["config"]["startDate"].take();
    assert!(user.ok(&["trigger", "get", "tick"]).contains("minutes"));

    user.ok(&["trigger", "update", "tick", "-p", "minutes", "90"]);
    assert_eq!(feed.read()["config"]["minutes"], 90);
    assert_eq!(api.get("/triggers/tick").expect(200)["parameters"], json!([]));

    user.ok(&["export", "copy"]);
    let manifest = fs::read_to_string(user.home().join("copy/manifest.yaml")).unwrap();
    assert!(manifest.contains("feed: /whisk.system/alarms/interval") && manifest.contains("90"), "{manifest}");
    user.ok(&["deploy", "copy"]);
    assert_eq!(feed.read()["config"]["startDate"], start);
}

//! The annotation `key-rate`.

use cluster_tests::{client::annotation, client_command::ClientCommand, wait};
use serde_json::json;

use super::calls::with_key;
use crate::retries::fixture::{TIMEOUT, put, start};

#[test]
fn a_key_keeps_to_its_rate_and_delays_no_other() {
    let mut node = start("");
    let (api, user) = (node.api(), ClientCommand::new(&node));
    put(&api, "sync", json!(null), json!({}));
    user.ok(&["action", "update", "sync", "--key-rate", "5/s"]);
    let busy = with_key(&api, "busy");
    let ids = [(); 4].map(|()| busy.fire("sync", &json!({})));
    let starts = ids.map(|id| api.record(&id, TIMEOUT)["start"].as_u64().unwrap());
    assert!(starts.windows(2).all(|pair| pair[0] + 200 <= pair[1]), "{starts:?}");

    user.ok(&["action", "update", "sync", "--key-rate", "1/h"]);
    busy.invoke("sync", &json!({})).expect(200);
    let held = busy.fire("sync", &json!({}));
    let is_held = || api.get(&format!("/lookup?id={held}")).expect(200)["waitReason"].to_string().contains("key-rate");
    wait::until(TIMEOUT, "the call to wait for the rate", is_held);
    node.kill();
    node.start_again();
    with_key(&api, "quiet").invoke("sync", &json!({})).expect(200);
    api.invoke("sync", &json!({})).expect(200);
    assert!(is_held());
    assert!(user.ok(&["activation", "active", "--by-key"]).contains("key-rate"));
}

#[test]
fn a_manifest_sets_and_removes_the_rate() {
    let node = start("");
    let user = ClientCommand::new(&node);
    let deploy = |rate: &str| {
        let action = format!("{{code: 'function main() {{}}', runtime: 'nodejs:20', {rate}}}");
        user.write("manifest.yaml", format!("packages: {{default: {{actions: {{sync: {action}}}}}}}"));
        user.run(&["deploy", "--no-check"])
    };
    let stored = || annotation(&node.api().get("/actions/sync").expect(200), "key-rate").cloned();
    assert_eq!((deploy("key-rate: 100/15m").code, stored()), (0, Some(json!("100/15m"))));
    let refused = deploy("key-rate: 5");
    assert!(refused.code != 0 && refused.stderr.contains("such as 5/s"), "{refused:?}");
    assert_eq!((deploy("").code, stored()), (0, None));
}

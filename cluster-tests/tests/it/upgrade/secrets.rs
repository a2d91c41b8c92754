//! Secrets need feature level 3, and a backup keeps them.

use cluster_tests::apps::{Visitor, deploy};

use super::*;

#[test]
fn secrets_are_refused_before_finalize() {
    let node = Fixture::of_level(2).start_on_data_dir();
    let (api, value) = (node.api(), json!({ "value": "hunter2" }));
    let named = json!({ "key": "whisp-secrets", "value": ["ANSWER"] });
    let action = json!({ "exec": { "kind": "nodejs:20", "code": "echo" }, "annotations": [named] });
    for refusal in [api.put("/secrets/ANSWER", &value), api.put("/actions/confidential", &action)] {
        assert!(refusal.status == 400 && refusal.text.contains("need feature level 3"), "{refusal:?}");
    }
    wait_for_stage(&node, 2, "finalize");
    finalize(&node);
    api.put("/secrets/ANSWER", &value).expect(200);
    api.put("/actions/confidential", &action).expect(200);
}

#[test]
fn a_restored_backup_has_the_secrets() {
    let node = TestNode::start(current(), fixture::options());
    let api = node.api();
    api.put("/secrets/ANSWER", &json!({ "value": "hunter2" })).expect(200);
    // The simulated server answers with this variable.
    let files = cluster_tests::archive::Zip::default().file("a", 0o644, "");
    let mut app =
        cluster_tests::apps::definition("nodejs:20", files, json!({ "form": "server", "command": "simulated" }));
    app["annotations"].as_array_mut().unwrap().push(json!({ "key": "whisp-secrets", "value": ["ANSWER"] }));
    deploy(&api, "shop", &app);

    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup");
    node.command(&["cluster", "backup", text(&backup)]);
    let restored = start_restored(&current(), &backup, node.key());
    assert_eq!(Visitor::new(restored.address(), "shop").get("/").text().unwrap(), "hunter2");
}

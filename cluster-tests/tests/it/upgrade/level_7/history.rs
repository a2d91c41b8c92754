//! The default history and the records of deployments, which a node of 0.7.0 must never see.

use cluster_tests::client_command::ClientCommand;

use super::*;

#[test]
fn the_default_history_and_rollbacks_of_deployments_begin_with_level_8() {
    let node = Fixture::of_level(LEVEL).opened_with(options()).start_on_data_dir();
    let (api, user) = (node.api(), ClientCommand::new(&node));
    let write_twice = || {
        for code in ["// one", "// two"] {
            api.put("/actions/plain?overwrite=true", &json!({ "exec": { "kind": "nodejs:default", "code": code } }))
                .expect(200);
            user.write(
                "manifest.yaml",
                format!("packages: {{p: {{actions: {{a: {{code: '{code}', runtime: nodejs}}}}}}}}"),
            );
            user.ok(&["deploy", "--no-check"]);
        }
        api.get("/versions/plain").expect(200).as_array().unwrap().len()
    };
    assert_eq!(write_twice(), 1);
    assert!(user.fails(1, &["rollback"]).contains("from feature level 8"));

    finalize(&node);
    wait_for_stage(&node, NEWEST, "none");
    assert_eq!(write_twice(), 3);
    user.ok(&["rollback"]);
    assert_eq!(api.get("/actions/p/a").expect(200)["exec"]["code"], "// one");
}

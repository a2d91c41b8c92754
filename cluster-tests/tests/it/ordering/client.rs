//! Ordered rules in the client and in manifests.

use cluster_tests::{client::annotation, client_command::ClientCommand};
use serde_json::{Value, json};

use crate::retries::fixture::start;

const ECHO: &str = "/whisk.system/utils/echo";

#[test]
fn an_update_keeps_the_ordering_until_it_is_turned_off() {
    let mut node = start("");
    let user = ClientCommand::new(&node);
    user.ok(&["trigger", "create", "t"]);
    let put = |verb: &str, flags: &[&str]| -> Value {
        let rule = user.json(&[&["rule", verb][..], flags, &["r", "t", ECHO][..]].concat());
        json!([annotation(&rule, "ordered"), annotation(&rule, "team")])
    };
    assert_eq!(put("create", &["--ordered"]), json!([true, null]));
    assert!(user.ok(&["rule", "list"]).ends_with("active   ordered by the source's key\n"));
    assert_eq!(put("update", &["--ordered=false"]), json!([null, null]));
    assert_eq!(put("update", &["--ordered", "-a", "team", "a"]), json!([true, "a"]));
    assert_eq!(put("update", &["-a", "team", "b"]), json!([true, "b"]));
    assert_eq!(put("update", &["--ordered=/customer/id"]), json!(["/customer/id", "b"]));
    assert_eq!(put("update", &[]), json!(["/customer/id", "b"]));
    assert!(user.ok(&["rule", "get", "r", "--summary"]).ends_with("(ordered: by /customer/id)\n"));
    assert_eq!(put("update", &["--ordered=false"]), json!([null, "b"]));

    for (flags, error) in [("--ordered=id", "a JSON pointer"), ("--ordered -a ordered false", "Use either")] {
        let arguments: Vec<&str> = ["rule", "update", "r", "t", ECHO].into_iter().chain(flags.split(' ')).collect();
        let finished = user.run(&arguments);
        assert!(finished.code != 0 && finished.stderr.contains(error), "{finished:?}");
    }
    node.stop();
}

#[test]
fn the_ordering_in_a_manifest_is_deployed_exported_and_removed() {
    let mut node = start("");
    let (user, other) = (ClientCommand::new(&node), ClientCommand::with_key(&node, &node.create_user("other")));
    let deploy = |ordered: &str| -> Value {
        let rule = format!("r: {{trigger: t, action: {ECHO}, {ordered}}}");
        user.write("manifest.yaml", format!("packages:\n  p:\n    triggers:\n      t:\n    rules:\n      {rule}\n"));
        user.json(&["deploy"])["changes"].take()
    };
    let stored = |user: &ClientCommand| annotation(&user.json(&["rule", "get", "r"]), "ordered").cloned();
    deploy("ordered: true");
    assert_eq!((stored(&user), deploy("ordered: true")), (Some(json!(true)), json!([])));
    let changes = deploy("ordered: '/$${id}'");
    assert!(changes[0]["details"].to_string().contains("ordered"), "{changes}");

    user.ok(&["export", "out"]);
    other.write("manifest.yaml", std::fs::read(user.home().join("out/manifest.yaml")).unwrap());
    other.ok(&["deploy"]);
    assert_eq!(stored(&other), Some(json!("/${id}")));

    deploy("");
    assert_eq!(stored(&user), None);
    node.stop();
}

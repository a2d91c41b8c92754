//! `whisp package`, `whisp namespace` and `whisp list`.

use cluster_tests::client_command::ClientCommand;
use serde_json::json;

use super::{start, words};

#[test]
fn packages_are_shared_bound_and_listed() {
    let (node, user) = start();
    let ok = |line: &str| user.ok(&words(line));

    assert_eq!(ok("package create tools -p level 1 -a description Tools\x1b[2J"), "ok: created package tools\n");
    ok(r#"action create tools/echo echo.js -a parameters [{"name":"text"}]"#);
    assert_eq!(
        ok("package get tools --summary"),
        "package /tester/tools: Tools\\u{1b}[2J\n   (parameters: *level)\n \
         action /tester/tools/echo: Returns a result based on parameter text\n   (parameters: text)\n"
    );
    assert_eq!(ok("package get tools publish"), "ok: got package tools, displaying field publish\nfalse\n");

    let other = ClientCommand::with_key(&node, &node.create_user("other"));
    assert!(other.fails(147, &words("package get /tester/tools")).contains("not authorized"));
    assert_eq!(ok("package update tools --shared yes"), "ok: updated package tools\n");
    assert_eq!(other.ok(&words("package list /tester")), format!("packages\n{:70} shared\n", "/tester/tools"));
    assert_eq!(other.ok(&words("package bind /tester/tools mine -p level 2")), "ok: created binding mine\n");
    assert!(other.fails(153, &words("package bind /tester/tools mine")).contains("Binding creation failed"));
    other.ok(&words("package bind /tester/tools mine -p level 3 --overwrite"));
    assert_eq!(other.json(&words("action invoke mine/echo -r")), json!({ "level": 3 }));
    assert!(other.ok(&words("action get mine/echo --url")).ends_with("/namespaces/other/actions/mine/echo\n"));

    ok("action create zebra echo.js");
    ok("trigger create tick");
    ok("rule create run tick zebra");
    let kind = user.json(&words("action get zebra exec"))["kind"].as_str().unwrap().to_owned();
    let packaged = format!("{:70} private {kind}", "/tester/tools/echo");
    assert_eq!(ok("action list tools"), format!("actions\n{packaged}\n"));
    let listed = ok("list --name-sort");
    assert_eq!(
        listed.lines().collect::<Vec<_>>(),
        [
            "Entities in namespace: default",
            "packages",
            &format!("{:70} shared", "/tester/tools"),
            "actions",
            &format!("{:70} private {kind}", "/tester/zebra"),
            &packaged,
            "triggers",
            &format!("{:70} private", "/tester/tick"),
            "rules",
            &format!("{:70} {:20} active", "/tester/run", "private"),
        ]
    );
    assert_eq!(ok("namespace get -n"), listed);
    assert_eq!(ok("namespace list"), "namespaces\ntester\n");
    assert_eq!(user.json(&words("namespace list")), json!(["tester"]));

    assert!(user.fails(1, &words("package list tools")).contains("write /NAMESPACE"));
    assert!(user.fails(153, &words("package delete tools")).contains("not empty"));
    ok("action delete tools/echo");
    assert_eq!(ok("package delete tools"), "ok: deleted package tools\n");
    assert_eq!(ok("package list"), "packages\n");
}

//! What `whisp deploy` does to a running feed whose inputs change.

use cluster_tests::{
    client_command::ClientCommand,
    feeds::{TestFeed, dev_options},
    node::{TestNode, program},
    servers::postgres::Postgres,
};
use serde_json::{Value, json};

pub(crate) fn declare(user: &ClientCommand, action: &str, inputs: &Value) {
    let trigger = json!({ "feed": format!("/whisk.system/{action}"), "inputs": inputs });
    user.write("manifest.yaml", json!({ "packages": { "default": { "triggers": { "t": trigger } } } }).to_string());
}

/// Declares the trigger `t`, runs `whisp deploy` and returns its report.
#[track_caller]
fn deploy(user: &ClientCommand, action: &str, inputs: &Value, options: &[&str]) -> Value {
    declare(user, action, inputs);
    user.json(&[&["deploy"], options].concat())
}

#[test]
fn a_webhook_keeps_its_url_and_wrong_inputs_fail_the_dry_run() {
    const ACTION: &str = "webhook/receive";
    let node = TestNode::start(program(), dev_options());
    let (user, feed) = (ClientCommand::new(&node), TestFeed::new(&node, "t", ACTION));
    deploy(&user, ACTION, &json!({ "signature": "github", "secret": "a-secret-of-some-length" }), &[]);
    let before = feed.read()["config"].take();
    deploy(&user, ACTION, &json!({ "headers": ["x-event"] }), &[]);
    let after = feed.read()["config"].take();
    assert_eq!((&after["url"], &after["signature"]), (&before["url"], &json!("none")));

    declare(&user, ACTION, &json!({ "signature": "unknown" }));
    let refused = user.run(&["deploy", "--dry-run"]);
    assert!(refused.code != 0 && refused.stderr.contains("feed t: "), "{refused:#?}");
}

mod slow {
    use super::*;

    #[test]
    fn a_new_password_keeps_the_backlog_and_a_restart_is_reported() {
        const ACTION: &str = "postgres/changes";
        let Some(postgres) = Postgres::start() else { return };
        let node = TestNode::start(program(), dev_options());
        let (user, feed) = (ClientCommand::new(&node), TestFeed::new(&node, "t", ACTION));
        let mut inputs = postgres.feed_parameters();
        inputs["operations"] = "insert".into();
        deploy(&user, ACTION, &inputs, &[]);
        feed.wait_for_state("active");
        let slot = feed.read()["config"]["slot"].as_str().unwrap().to_owned();

        postgres.rotate_password("second", &feed);
        postgres.admin_sql("INSERT INTO numbers SELECT generate_series(1, 20)");
        inputs["password"] = "second".into();
        inputs.as_object_mut().unwrap().remove("operations");
        let report = deploy(&user, ACTION, &inputs, &[]);
        assert_eq!(
            (&report["changes"][0]["details"], &report["warnings"]),
            (&json!(["inputs"]), &json!([])),
            "{report}"
        );
        assert_eq!(feed.wait_for_fires(20).len(), 20);
        let read = feed.read();
        assert_eq!((&read["config"]["slot"], &read["status"]["gaps"]), (&json!(slot), &json!(0)));
        assert_eq!(read["config"]["operations"], json!(["insert", "update", "delete", "truncate"]));

        postgres.rotate_password("third", &feed);
        (inputs["password"], inputs["host"]) = ("third".into(), "localhost".into());
        let planned = deploy(&user, ACTION, &inputs, &["--dry-run"])["warnings"].to_string();
        assert!(planned.contains("it restarts because its host changes"), "{planned}");
        assert_eq!(feed.read()["config"]["slot"], slot);
        let warnings = deploy(&user, ACTION, &inputs, &["--force"])["warnings"].to_string();
        assert!(warnings.contains(&format!("its replication slot {slot}")), "{warnings}");
        feed.wait_for_status("the gap", |status| status["gaps"] == 1);
        let shown = user.run(&["trigger", "get", "t"]);
        assert!(shown.stderr.contains("the feed has missed events (gaps: 1)"), "{shown:#?}");
        let deleted = user.run(&["trigger", "delete", "t"]);
        assert_eq!((deleted.code, deleted.stderr.as_str()), (0, "warning: trigger t: it is used by the rule t-rule\n"));
    }
}

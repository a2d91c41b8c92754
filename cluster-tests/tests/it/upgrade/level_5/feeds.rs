//! A function's paused schedule, and a webhook during the rotation of its secret.

use cluster_tests::{client_command::ClientCommand, feeds::TestFeed, node::TestNode, wait};
use serde_json::json;

use crate::{
    feeds::webhook::post_signed,
    upgrade::{TIMEOUT, words},
};

/// Returns the path of the webhook.
pub fn write(node: &TestNode) -> String {
    let user = ClientCommand::new(node);
    deploy_report(&user, "0 0 29 2 *");
    user.ok(&words("schedule pause report"));
    deploy_report(&user, "* * * * * *");

    let webhook = TestFeed::new(node, "push", "webhook/receive");
    let created = webhook.succeeds("CREATE", &json!({ "signature": "github", "secret": "new" }));
    webhook.succeeds("UPDATE", &json!({ "previousSecret": "old" }));
    let url = reqwest::Url::parse(created["url"].as_str().expect("a string")).expect("a URL");
    url.path().to_owned()
}

fn deploy_report(user: &ClientCommand, cron: &str) {
    let report = json!({ "function": "report.js", "schedule": cron, "retries": 1, "env": { "DB": "up" } });
    user.write("manifest.yaml", json!({ "packages": { "jobs": { "actions": { "report": report } } } }).to_string());
    user.write("report.js", "function main(args) { return { ...args, db: process.env.DB } }");
    user.ok(&["deploy"]);
}

pub fn assert_schedule_resumes(node: &TestNode) {
    let user = ClientCommand::new(node);
    user.ok(&words("schedule resume report"));
    let result = wait::eventually(TIMEOUT, "a scheduled run", || {
        let records = node.api().get("/activations?name=jobs/report&docs=true").expect(200);
        records.get(0).map(|record| record["response"]["result"].clone()).ok_or("there is no record")
    });
    assert!(result["db"] == "up" && result["scheduledTime"].is_string(), "{result}");
    user.ok(&words("schedule pause report"));
}

pub fn assert_webhook_takes_both_secrets(node: &TestNode, path: &str) {
    let url = format!("http://{}{path}", node.address());
    assert_eq!(["new", "old", "other"].map(|secret| post_signed(&url, secret)), [202, 202, 403]);
}

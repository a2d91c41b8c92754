//! An app with a program, a memory limit for tasks, schedules that follow its versions, and a deleted namesake.

use cluster_tests::{client::Api, client_command::ClientCommand, node::TestNode, wait};
use serde_json::json;
use whisp_testkit::channel::Channel;

use crate::{
    retries::fixture::dead_letter,
    upgrade::{TIMEOUT, words},
};

/// Returns a dead letter of the deleted namesake.
pub fn write(node: &TestNode, channel: &Channel) -> String {
    let (api, user) = (node.api(), ClientCommand::new(node));
    channel.publish_program("ffmpeg", "7.1");
    deploy(&user, "deleted");
    let task = api.post("/tasks", &json!({ "app": "bot", "command": "exit 7", "retries": 1 })).expect(202);
    let orphan = task["id"].as_str().expect("an id");
    dead_letter(&api, orphan);
    api.delete("/actions/bot").expect(200);

    deploy(&user, "first");
    deploy(&user, "second");
    user.ok(&words("schedule pause bot:leap"));
    orphan.to_owned()
}

fn deploy(user: &ClientCommand, mark: &str) {
    let schedules = json!({ "leap": { "cron": "0 0 29 2 *", "command": format!("echo {mark}") } });
    let app = json!({ "source": "bot", "programs": "ffmpeg", "task-memory": 384, "schedules": schedules });
    user.write("manifest.yaml", json!({ "apps": { "bot": app } }).to_string());
    user.write("bot/package.json", "{}");
    user.write("bot/server.js", "require('http').createServer((_, reply) => reply.end()).listen(process.env.PORT)");
    user.write("bot/mark", mark);
    user.ok(&["deploy"]);
}

pub fn assert_refuses_orphan(api: &Api, orphan: &str) {
    api.post(&format!("/dead-letters/{orphan}/redrive"), &json!({})).expect(409);
}

/// The node downloads nothing, so the program comes from the fixture.
pub fn assert_runs_and_rolls_back(node: &TestNode) {
    let user = ClientCommand::new(node);
    assert_eq!(user.ok(&words("app run bot -- ffmpeg")).trim(), "ffmpeg 7.1");
    user.ok(&words("app rollback bot"));
    wait::eventually(TIMEOUT, "the schedule of the first version", || {
        let schedules = node.api().get("/schedules/bot").expect(200);
        if schedules[0]["command"] == "echo first" { Ok(()) } else { Err(schedules) }
    });
}

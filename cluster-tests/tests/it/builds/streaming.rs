//! A build's output while it runs, and the secrets that it must not show.

use std::{
    io::{BufRead, BufReader},
    time::Duration,
};

use super::*;

const TOKEN: &str = "correct horse battery";

fn running(command: &str) -> Value {
    commanded(&zip(&[("index.js", "exports.main = () => ({ token: process.env.TOKEN ?? null });")]), command, "")
}

/// The events of a build of the action `a`, as they arrive. Dropping them disconnects.
fn stream(node: &TestNode, body: &Value) -> impl Iterator<Item = Value> + use<> {
    let agent: ureq::Agent =
        ureq::Agent::config_builder().timeout_global(Some(Duration::from_secs(120))).build().into();
    let response = agent
        .put(format!("http://{}/api/v1/namespaces/_/actions/a?overwrite=true&stream=true", node.address()))
        .header("authorization", format!("Basic {}", STANDARD.encode(node.key())))
        .header("content-type", "application/json")
        .send(body.to_string())
        .unwrap();
    assert_eq!(response.headers()["content-type"], "application/x-ndjson");
    BufReader::new(response.into_body().into_reader()).lines().map(|line| serde_json::from_str(&line.unwrap()).unwrap())
}

/// The output and the result of a build.
fn finish(events: impl Iterator<Item = Value>) -> (Vec<String>, Value) {
    let events: Vec<Value> = events.collect();
    let output = events.iter().filter_map(|event| Some(event["output"].as_str()?.to_owned())).collect();
    (output, events.last().unwrap()["result"].clone())
}

#[test]
fn output_arrives_during_the_build_and_a_disconnect_ends_it() {
    let node = TestNode::start(program(), Options::default());
    let mut endless = stream(&node, &running("while echo working >&2; do sleep 0.1; done"));
    assert!(endless.any(|event| event["output"] == "working"));

    // The node runs one build at a time.
    let mut waiting = stream(&node, &running("printf done"));
    assert_eq!(waiting.next().unwrap()["output"], "Waiting for other builds on this node");
    drop(endless);
    let (output, outcome) = finish(waiting);
    assert!(output.contains(&"done".to_owned()), "{output:?}");
    assert_eq!((&outcome["status"], &outcome["body"]["version"]), (&json!(200), &json!("0.0.1")), "{outcome}");
    assert_eq!(outcome["body"]["exec"].get("code"), None);
    cluster_tests::wait::until(Duration::from_secs(60), "the first build to be listed", || {
        history::builds(&node.api(), "").iter().any(|build| build["outcome"] == "cancelled")
    });
    let trail = node.api().get("/audit").expect(200);
    assert_eq!([&trail[0]["who"], &trail[0]["request"]], ["user:tester", "PUT actions/a"]);
}

#[test]
fn only_named_secrets_reach_a_build_and_its_output_masks_them() {
    let node = TestNode::start(program(), Options::default());
    let api = node.api();
    let command = "echo \"got [$TOKEN] [$OTHER] ${#TOKEN}\"; echo coloured $TOKEN | grep --color=always horse";
    let mut body = with_token(running(command));
    let refusal = api.put("/actions/a?stream=true", &body).expect(400);
    assert!(refusal["error"].as_str().unwrap().contains("has no secret TOKEN"), "{refusal}");

    set_secret(&api, "TOKEN", TOKEN);
    set_secret(&api, "OTHER", "for the running code");
    body["annotations"]
        .as_array_mut()
        .unwrap()
        .push(json!({ "key": protocol::annotations::SECRETS, "value": ["OTHER"] }));
    let (output, outcome) = finish(stream(&node, &body));
    assert!(output.contains(&"got [***] [] 21".to_owned()), "{output:?}");
    assert!(output.contains(&"coloured ***".to_owned()), "{output:?}");
    assert_eq!(result(&api, "a"), json!({ "token": null }));

    // A client that does not know the setting leaves it in place.
    let failure = api.put("/actions/a?overwrite=true", &running(&format!("{command}; exit 3"))).expect(400);
    assert!(failure["output"].as_array().unwrap().contains(&json!("got [***] [] 21")), "{failure}");
    assert!(!json!([outcome, failure, api.get("/actions/a").expect(200), node.log()]).to_string().contains(TOKEN));
}

mod slow {
    use super::*;

    #[test]
    fn a_crash_ends_the_build_and_keeps_the_previous_version() {
        let mut node = TestNode::start(program(), Options::default());
        finish(stream(&node, &running("true")));
        let mut endless = stream(&node, &running("echo working; sleep 600"));
        assert!(endless.any(|event| event["output"] == "working"));
        let mut processes = cluster_tests::proc::descendants(node.pid()).into_iter();
        let step = processes.find(|it| it.command_line().contains("sleep 600")).unwrap();

        node.kill();
        node.start_again();
        cluster_tests::wait::until(Duration::from_secs(60), "the step to end", || !step.is_alive());
        assert_eq!(result(&node.api(), "a"), json!({ "token": null }));
        let (_, outcome) = finish(stream(&node, &running("echo again")));
        assert_eq!(outcome["body"]["version"], "0.0.2", "{outcome}");
    }

    #[test]
    fn the_build_of_a_deleted_user_stores_nothing_for_a_later_user_of_the_name() {
        let node = TestNode::start(program(), Options::default());
        let mut endless = stream(&node, &running("while echo working; do sleep 0.1; done"));
        assert!(endless.any(|event| event["output"] == "working"));
        let waiting = stream(&node, &running("true"));

        node.command(&["user", "delete", "tester"]);
        let later = Api::new(node.address(), &node.command(&["user", "create", "tester", "--inherit"]));
        drop(endless);
        let (_, outcome) = finish(waiting);
        assert_eq!(outcome["status"], 409, "{outcome}");
        later.get("/actions/a").expect(404);
    }

    #[test]
    fn silence_has_heartbeats_and_a_flood_keeps_its_cause() {
        let node = TestNode::start(program(), Options::default());
        assert!(stream(&node, &running("sleep 600")).any(|event| event["heartbeat"] == true));

        let flood = "yes $(printf %0999d 0) | head -n 20000; printf 'the cause'; exit 3";
        let (output, outcome) = finish(stream(&node, &running(flood)));
        assert!(output.len() < 10_000 && output.last().unwrap() == "the cause", "{} lines", output.len());
        assert_eq!(outcome["status"], 400);
        assert_eq!(outcome["body"]["error"], format!("The build failed: `{flood}` failed with exit code 3"));
    }
}

//! Failures reach a webhook and the feed of incidents.

mod calls;
mod dropped_events;

use std::net::Ipv4Addr;

use cluster_tests::{
    apps,
    archive::Zip,
    client::Api,
    client_command::ClientCommand,
    cluster::Cluster,
    feeds::{HANDLER, TestFeed},
    node::{Options, TestNode, program},
    notifications::{NotificationReceiver, URL_TOKEN, label_of},
    rollouts, wait,
};
use serde_json::{Value, json};

use crate::retries::fixture::{TIMEOUT, attempts, options, put, put_failing, start};

fn add_receiver(api: &Api) -> NotificationReceiver {
    let receiver = NotificationReceiver::start(Ipv4Addr::LOCALHOST);
    api.put("/notifications", &json!({ "url": receiver.url })).expect(200);
    receiver
}

/// A step that fails with `message`. In a sequence, an echo would not do, because its argument `error` is masked as an input.
fn put_failing_step(api: &Api, name: &str, message: &str) {
    let script = json!({ "run": { "then": { "answer": { "status": 200, "body": { "error": message } } } } });
    let exec = json!({ "kind": "nodejs:20", "code": script.to_string() });
    let parameters = json!([{ "key": "key", "value": "a-bound-key" }]);
    api.put(&format!("/actions/{name}"), &json!({ "exec": exec, "parameters": parameters })).expect(200);
}

fn wait_for_refusal(api: &Api) {
    wait::until(TIMEOUT, "a refused delivery", || api.get("/notifications").json()[0]["error"].is_string());
}

/// `expected` has the kind, the name and the count of each open incident, in order.
#[track_caller]
fn wait_for_incidents(api: &Api, expected: &[&str]) {
    wait::eventually(TIMEOUT, &format!("the incidents {expected:?}"), || {
        let listed = api.get("/incidents").json();
        let label = |incident: &Value| format!("{} {}", label_of(incident), incident["count"]);
        let mut open: Vec<String> = listed.as_array().ok_or(listed.clone())?.iter().map(label).collect();
        open.sort();
        if open == expected { Ok(()) } else { Err(listed) }
    });
}

#[test]
fn a_rule_whose_action_is_gone_is_an_incident_until_either_is_mended() {
    let node = start("");
    let api = node.api();
    put(&api, "mail", Value::Null, json!({}));
    api.put("/triggers/orders", &json!({})).expect(200);
    for rule in ["deleted", "disabled", "kept"] {
        api.put_rule(rule, "orders", "mail");
    }
    api.delete("/actions/mail").expect(200);
    wait_for_incidents(&api, &["rule deleted 1", "rule disabled 1", "rule kept 1"]);
    let message = "The action /tester/mail does not exist. The rule runs nothing for the trigger orders.";
    assert_eq!(api.get("/incidents").expect(200)[0]["message"], message);

    api.delete("/rules/deleted").expect(200);
    assert_eq!(api.post("/rules/disabled", &json!({ "status": "inactive" })).status, 200);
    wait_for_incidents(&api, &["rule kept 1"]);
    put(&api, "mail", Value::Null, json!({}));
    wait_for_incidents(&api, &[]);
}

#[test]
fn final_failures_arrive_once_without_secrets_and_a_failing_handler_causes_no_loop() {
    let node = start("");
    let (api, client) = (node.api(), ClientCommand::new(&node));
    let receiver = NotificationReceiver::start(Ipv4Addr::LOCALHOST);
    client.ok(&["notify", "add", &receiver.url, "--test"]);
    assert!(receiver.messages()[0]["text"].to_string().contains("This is a test."));
    let feed = TestFeed::create(&node, "trouble", "incidents/changes", &json!({}));
    put_failing(&api, HANDLER, Value::Null);
    api.put("/secrets/DB", &json!({ "value": "hunter2" })).expect(200);
    put(&api, "charge", json!({ "max": 1, "backoff": "10ms" }), json!({ "key": "a-bound-key" }));
    put_failing_step(&api, "bill", "hunter2 and a-bound-key were declined");
    api.put_sequence("nightly", &["bill"]);

    let failure = json!({ "error": "hunter2 and a-bound-key were declined" });
    api.invoke("charge", &failure).expect(502);
    let input_of = |name| if name == "nightly" { json!({}) } else { failure.clone() };
    let calls = ["charge", "charge", "charge", "nightly"].map(|name| api.fire(name, &input_of(name)));
    assert_eq!(calls.map(|id| attempts(&api, &id).len()), [2, 2, 2, 1]);
    for name in ["charge", "nightly"] {
        assert_eq!(receiver.wait_for(&format!("failing work {name}"))["message"], "*** and *** were declined");
    }
    receiver.wait_for(&format!("failing work {HANDLER}"));
    assert!(client.ok(&["notify", "incidents"]).contains("were declined"));
    let viewer = Api::new(node.address(), &api.create_key("reader", "viewer"));
    assert_eq!(viewer.get("/incidents").expect(200)[0]["message"], "");

    api.fire("charge", &json!({}));
    client.ok(&["notify", "dismiss", "nightly"]);
    assert_eq!(receiver.wait_for("recovered work charge")["count"], 3);
    let mut fired: Vec<String> = feed.wait_for_fires(3).iter().map(label_of).collect();
    fired.sort();
    assert_eq!(fired, ["failing work charge", "failing work nightly", "recovered work charge"]);
    assert_eq!(receiver.events().len(), 4);

    receiver.answer_with(302);
    let refusal = client.fails(144, &["notify", "test"]);
    assert!(refusal.contains("the server answered 302"), "{refusal}");
    for shown in [refusal, client.ok(&["notify", "list"]), api.get("/audit").text, node.log()] {
        assert!(!shown.contains(URL_TOKEN), "{shown}");
    }
    api.delete(&format!("/actions/{HANDLER}")).expect(200);
    let has_failed_work =
        || api.get("/incidents").expect(200).as_array().unwrap().iter().any(|it| it["kind"] == "work");
    wait::until(TIMEOUT, "a deleted action's incident to end", || !has_failed_work());
}

#[test]
fn values_that_change_between_a_failure_and_its_notice_stay_masked() {
    let node = start("");
    let (api, provider) = (node.api(), Api::new(node.address(), &node.create_user("provider")));
    let receiver = add_receiver(&api);
    let bound = json!([{ "key": "key", "value": "a-bound-key" }]);
    provider.put("/packages/shared", &json!({ "publish": true, "parameters": bound })).expect(200);
    put(&provider, "shared/unshared", Value::Null, json!({}));
    api.put("/packages/bound", &json!({ "binding": { "namespace": "provider", "name": "shared" } })).expect(200);
    for name in ["deleted", "updated"] {
        put(&api, name, Value::Null, json!({ "key": "a-bound-key" }));
    }
    put_failing_step(&api, "step", "a-bound-key was declined for an-argument");
    api.put_sequence("sequence", &["step"]);
    api.put("/secrets/DB", &json!({ "value": "a-bound-key" })).expect(200);
    let exec = json!({ "kind": "nodejs:20", "code": "echo" });
    let annotations = json!([{ "key": "whisp-secrets", "value": ["DB"] }]);
    api.put("/actions/rotated", &json!({ "exec": exec, "annotations": annotations })).expect(200);

    let names = ["deleted", "updated", "sequence", "rotated", "bound/unshared"];
    let failure = json!({ "error": "a-bound-key was declined for an-argument", "card": "an-argument" });
    let input_of = |name| if name == "sequence" { json!({ "card": "an-argument" }) } else { failure.clone() };
    for id in names.map(|name| api.fire(name, &input_of(name))) {
        api.record(&id, TIMEOUT);
    }
    api.put("/secrets/DB", &json!({ "value": "another-key" })).expect(200);
    for name in ["deleted", "step"] {
        api.delete(&format!("/actions/{name}")).expect(200);
    }
    put(&api, "updated", Value::Null, json!({ "key": "another-key" }));
    provider.put("/packages/shared?overwrite=true", &json!({ "publish": false })).expect(200);

    let messages = names.map(|name| receiver.wait_for(&format!("failing work {name}"))["message"].take());
    assert_eq!(messages, ["*** was declined for ***"; 5]);
}

#[test]
fn rollouts_apps_workers_and_feeds_report_their_failure_and_recovery() {
    let node = TestNode::start(program(), Options { backend: "process", ..options("") });
    let api = node.api();
    let receiver = add_receiver(&api);
    let set = |name: &str, value: &str| {
        api.put(&format!("/secrets/{name}?force=true"), &json!({ "value": value })).expect(200)
    };
    let roll_out = |check: &str| {
        let server = "require('http').createServer((_, response) => response.end()).listen(process.env.PORT)";
        let settings = json!({ "form": "server", "command": format!("{check} && node app.js") });
        let mut app = apps::definition("nodejs:default", Zip::default().file("app.js", 0o644, server), settings);
        let processes = json!({ "workers": { "worker": format!("{check} && exec sleep 1000") } });
        let added = [
            json!({ "key": "whisp-processes", "value": processes }),
            json!({ "key": "whisp-secrets", "value": ["DB"] }),
        ];
        app["annotations"].as_array_mut().unwrap().extend(added);
        rollouts::begin(&api, "shop", &app);
        rollouts::outcome(&api, "shop")["state"].take()
    };
    set("DB", "good");
    set("HOOK", "signing");
    TestFeed::create(
        &node,
        "hook",
        "webhook/receive",
        &json!({ "signature": "github", "secret": { "secret": "HOOK" } }),
    );
    api.delete("/secrets/HOOK?force=true").expect(200);
    assert_eq!([roll_out("test $DB = good"), roll_out("false")], ["succeeded", "failed"]);
    api.put("/hosts/shop", &json!({ "action": "shop" })).expect(200);
    set("DB", "typo");
    api.put("/scales/shop", &json!({ "workers": { "worker": 1 } })).expect(200);
    assert_eq!(apps::Visitor::new(node.address(), "shop").get("/").status(), 502);

    let subjects = ["rollout shop", "app shop", "worker shop", "feed hook"];
    let messages = subjects.map(|subject| receiver.wait_for(&format!("failing {subject}"))["message"].to_string());
    for (message, cause) in messages.iter().zip(["Version 0.0.2", "does not start", "worker.1", "no secret HOOK"]) {
        assert!(message.contains(cause), "{message}");
    }
    set("DB", "good");
    set("HOOK", "signing");
    assert_eq!(roll_out("true"), "succeeded");
    for subject in subjects {
        receiver.wait_for(&format!("recovered {subject}"));
    }
    assert_eq!(receiver.events().len(), 8);
}

#[test]
fn targets_are_validated_replaced_limited_and_not_inherited() {
    let node = start("");
    let api = Api::new(node.address(), &node.create_user("leaver"));
    let url = NotificationReceiver::start(Ipv4Addr::LOCALHOST).url;
    let add = |target: Value| api.put("/notifications", &target);
    for (member, value) in [("url", &url[7..]), ("name", &url), ("format", &url), ("uri", &url)] {
        let mut target = json!({ "url": url });
        target[member] = json!(value);
        assert!(!add(target).expect(400).to_string().contains(URL_TOKEN));
    }
    let names = [0, 1, 0].map(|number| add(json!({ "url": format!("{url}{number}") })).expect(200)["name"].take());
    assert_eq!(names, ["webhook", "webhook-2", "webhook"]);
    let statuses = (0..9).map(|number| add(json!({ "url": url, "name": format!("n{number}") })).status);
    assert!(statuses.eq([200; 8].into_iter().chain([400])));
    assert_eq!(add(json!({ "url": url, "name": "n0", "format": "slack" })).expect(200)["format"], "slack");
    api.delete("/notifications?name=n0").expect(200);
    assert_eq!(api.get("/notifications").expect(200).as_array().unwrap().len(), 9);
    assert_eq!(node.api().get("/notifications").expect(200), json!([]));

    node.command(&["user", "delete", "leaver"]);
    let successor = Api::new(node.address(), &node.command(&["user", "create", "leaver", "--inherit"]));
    assert_eq!(successor.get("/notifications").expect(200), json!([]));
}

#[test]
fn a_refused_signature_is_an_incident_and_a_previous_secret_bridges_a_rotation() {
    let node = start("");
    let (api, feed) = (node.api(), TestFeed::new(&node, "push", "webhook/receive"));
    let created = feed.succeeds("CREATE", &json!({ "signature": "github", "secret": "new" }));
    let post = |secret: &str| crate::feeds::webhook::post_signed(created["url"].as_str().unwrap(), secret);
    let summary = || api.get("/incidents").expect(200)[0]["summary"].clone();
    assert_eq!(["new", "old"].map(post), [202, 403]);
    wait::until(TIMEOUT, "the incident", || summary() == "The webhook push has refused a signature.");

    feed.succeeds("UPDATE", &json!({ "previousSecret": "old" }));
    assert_eq!(["old", "new"].map(post), [202, 202]);
    wait::until(TIMEOUT, "its end", || summary().is_null());
    assert_eq!(post("other"), 403);
    feed.succeeds("UPDATE", &json!({ "previousSecret": "" }));
    assert_eq!(["old", "", "new"].map(post), [403, 403, 202]);
}

#[test]
fn a_target_that_asks_to_wait_gets_nothing_meanwhile() {
    let node = start("");
    let api = node.api();
    let (limited, other) = (add_receiver(&api), add_receiver(&api));
    limited.ask_to_wait(600);
    put_failing(&api, "import", Value::Null);
    api.fire("import", &json!({}));
    wait_for_refusal(&api);
    limited.answer_with(200);

    // A recovery takes several times as long as the first backoff.
    put(&api, "import", Value::Null, json!({}));
    api.fire("import", &json!({}));
    other.wait_for("recovered work import");
    assert_eq!(limited.messages().len(), 0);
    assert!(api.get("/notifications").text.contains("429 Too Many Requests and asked to wait 600 s"));
}

mod cluster {
    use super::*;

    #[test]
    fn a_failover_loses_no_notice_and_operators_learn_of_the_lost_node() {
        let mut cluster = Cluster::start_like(program(), 3, options(""));
        let api = cluster.nodes[0].api();
        let (owner, operator) = (add_receiver(&api), NotificationReceiver::start(Ipv4Addr::LOCALHOST));
        cluster.nodes[0].command(&["cluster", "notify", "add", &operator.url]);
        assert!(!cluster.nodes[0].log().contains(URL_TOKEN));
        owner.answer_with(503);
        put_failing(&api, "undelivered", Value::Null);
        put_failing(&api, "unannounced", Value::Null);
        api.fire("undelivered", &json!({}));
        wait_for_refusal(&api);

        let leader =
            wait::eventually(TIMEOUT, "a leader", || cluster.leader_of(&cluster.shard_of("tester")).ok_or("none"));
        api.record(&api.fire("unannounced", &json!({})), TIMEOUT);
        cluster.nodes[leader].kill();
        owner.answer_with(200);
        owner.wait_for("failing work undelivered");
        owner.wait_for("failing work unannounced");

        let problem = operator.wait_for(&format!("failing cluster node_down n{}", leader + 1));
        assert!(problem["message"].to_string().contains(&format!("n{}", leader + 1)), "{problem}");
        assert!(operator.events().iter().all(|event| event["kind"] == "cluster"));
        assert!(owner.events().iter().all(|event| event["namespace"] == "tester"));
    }

    mod slow {
        use super::*;

        #[test]
        fn every_outage_of_every_node_is_announced_with_its_end() {
            let mut cluster = Cluster::start_like(program(), 4, options(""));
            let operator = NotificationReceiver::start(Ipv4Addr::LOCALHOST);
            cluster.nodes[0].command(&["cluster", "notify", "add", &operator.url]);
            cluster.nodes[3].stop();
            let first = operator.wait_for("failing cluster node_down n4");

            cluster.nodes[3].start_again();
            cluster.settle();
            cluster.nodes[2].stop();
            operator.wait_for("recovered cluster node_down n4");
            operator.wait_for("failing cluster node_down n3");

            cluster.nodes[0].command(&["node", "remove", "n3"]);
            operator.wait_for("recovered cluster node_down n3");
            cluster.nodes[3].stop();
            wait::until(2 * TIMEOUT, "the second outage of n4", || {
                operator.events().iter().any(|event| label_of(event) == label_of(&first) && event["id"] != first["id"])
            });
        }
    }
}

mod slow {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_thousand_failures_make_one_message() {
        let node = start("");
        let api = node.api();
        let receiver = add_receiver(&api);
        put_failing(&api, "import", Value::Null);
        (0..1000).for_each(|_| drop(api.fire("import", &json!({}))));
        assert_eq!(receiver.wait_for("failing work import")["summary"], "The action import failed 1000 times.");
        assert_eq!(receiver.messages().len(), 1);
    }

    #[test]
    fn a_failing_target_is_reported_to_the_others_and_a_restored_cluster_delivers_its_notices() {
        let mut node = start("");
        let api = node.api();
        let (broken, working) = (add_receiver(&api), add_receiver(&api));
        broken.answer_with(404);
        put_failing(&api, "import", Value::Null);
        api.fire("import", &json!({}));
        working.wait_for("failing notification webhook");

        let folder = tempfile::tempdir().unwrap();
        let backup = folder.path().join("backup");
        node.command(&["cluster", "backup", backup.to_str().unwrap()]);
        node.stop();
        broken.answer_with(200);
        let _restored = TestNode::start_on(program(), options(""), |data| {
            let restore =
                Command::new(program()).args(["cluster", "restore"]).arg(&backup).arg("--data-dir").arg(data).output();
            assert!(restore.as_ref().unwrap().status.success(), "{restore:?}");
        });
        broken.wait_for("failing work import");
        working.wait_for("recovered notification webhook");
    }
}

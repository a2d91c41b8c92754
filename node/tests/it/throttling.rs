//! Rate limits on one node, and the operational routes. Sums across nodes are tested in `cluster-tests`.

use std::{fs, path::PathBuf, process::Command, thread};

use node::config::NodeConfig;
use protocol::command::{MetaCommand, MetaKey, MetaOp, MetaTxn};
use serde_json::{Value, json};
use tempfile::TempDir;
use whisp_base::clock;

use super::{
    TestNode, anonymous,
    client::{Answer, Client},
    user,
};

/// A node of its own, which the test administers through the command line.
struct Operated {
    node: TestNode,
    data: PathBuf,
}

impl Operated {
    fn start(folder: &TempDir, configure: impl FnOnce(&mut NodeConfig)) -> Self {
        let data = folder.path().join("data");
        let node = TestNode::start("throttled", |config| {
            config.data_dir.clone_from(&data);
            configure(config);
        });
        Self { node, data }
    }

    /// Exit code, stdout and stderr of `whisp COMMAND`.
    fn run(&self, command: &str) -> (Option<i32>, String, String) {
        let mut whisp = Command::new(env!("CARGO_BIN_EXE_whisp"));
        let output = whisp.args(command.split(' ')).arg("--data-dir").arg(&self.data).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap().trim_end().to_owned();
        (output.status.code(), text(output.stdout), text(output.stderr))
    }

    /// The output of a command that succeeds without a warning.
    #[track_caller]
    fn ok(&self, command: &str) -> String {
        let (code, output, errors) = self.run(command);
        assert_eq!((code, errors.as_str()), (Some(0), ""), "{command}");
        output
    }

    /// A new user who has the action `echo`.
    fn user(&self, name: &str) -> Client {
        let user = self.node.user(name);
        user.action("echo", &json!({"exec": {"kind": "nodejs:20", "code": "echo"}}));
        user
    }
}

/// Returns what `observe` saw within one wall-clock minute; it gets an unused namespace name. A run that spans a reset
/// of the counters is discarded unseen, so `observe` must leave assertions on counts to the caller.
fn within_one_minute<T>(observe: impl Fn(&str) -> T) -> T {
    let minute = || clock::unix_ms() / 60_000;
    for namespace in ["first", "second"] {
        let (before, seen) = (minute(), observe(namespace));
        if minute() == before {
            return seen;
        }
    }
    panic!("two runs in a row spanned the end of a minute");
}

fn invoke(user: &Client) -> Answer {
    user.post("actions/echo?blocking=true", &json!({}))
}

fn statuses(answers: &[Answer]) -> Vec<u16> {
    answers.iter().map(|answer| answer.status).collect()
}

#[track_caller]
fn assert_over_rate(answer: &Answer, count: u32, allowed: u32) {
    answer.refused(429, &format!("Too many requests in the last minute (count: {count}, allowed: {allowed})."));
}

#[track_caller]
fn assert_over_concurrency(answer: &Answer, count: u32, allowed: u32) {
    answer.refused(429, &format!("Too many concurrent requests in flight (count: {count}, allowed: {allowed})."));
}

/// The names of the rates that `GET …/limits` reports as enforced.
fn enforced(user: &Client) -> Vec<String> {
    let limits = user.get("limits").ok();
    let rates = limits["enforced"].as_object().unwrap();
    assert_eq!(rates.len(), 3, "{limits}");
    let mut names: Vec<String> = rates.iter().filter(|(_, on)| **on == true).map(|(name, _)| name.clone()).collect();
    names.sort();
    names
}

#[test]
fn system_rates_hold_only_while_the_switch_is_on() {
    let folder = TempDir::new().unwrap();
    let zero =
        |config: &mut NodeConfig| (config.limits.invocations_per_minute, config.limits.fires_per_minute) = (0, 0);
    let node = Operated::start(&folder, zero);
    let (user, raised) = (node.user("plain"), node.user("raised"));
    user.put("triggers/t", &json!({})).ok();
    node.ok("limits set raised --invocationsPerMinute 100");
    let both = |user: &Client| [invoke(user).status, user.post("triggers/t", &json!({})).status];
    assert_eq!(node.ok("limits enforce"), "off: only rates set with `whisp limits set` are enforced");
    assert_eq!((both(&user), enforced(&user).len()), ([200, 204], 0));

    assert_eq!(node.ok("limits enforce on"), "on: all rate limits are enforced");
    assert_over_rate(&invoke(&user), 1, 0);
    assert_over_rate(&user.post("triggers/t", &json!({})), 1, 0);
    assert_eq!(enforced(&user), ["concurrentInvocations", "firesPerMinute", "invocationsPerMinute"]);
    invoke(&raised).ok();
    user.get("actions/echo").ok();

    drop(node);
    let node = Operated::start(&folder, zero);
    let user = node.user("later");
    assert_eq!(serde_json::from_str::<Value>(&node.ok("limits enforce --json")).unwrap(), json!({"enforced": true}));
    assert_eq!(invoke(&user).status, 429);
    assert_eq!(node.run("limits enforce maybe").0, Some(2));
    node.ok("limits enforce off");
    invoke(&user).ok();
}

#[test]
fn every_attempt_of_a_key_counts_against_its_rate() {
    let folder = TempDir::new().unwrap();
    let node = Operated::start(&folder, |_| {});
    let (answers, second_key, after_delete) = within_one_minute(|namespace| {
        let user = node.user(namespace);
        let key = node.ok(&format!("user create {namespace}-colleague --namespace {namespace}"));
        node.ok(&format!("limits set {namespace} --invocationsPerMinute 4"));
        let paths =
            ["actions/echo?blocking=true", "actions/echo", "actions/none", "/api/v1/namespaces/other/actions/a"];
        let answers: Vec<Answer> = paths.iter().chain(&paths).map(|path| user.post(path, &json!({}))).collect();
        let second_key = invoke(&Client::new(node.node.addr, Some(key)));
        node.ok(&format!("limits delete {namespace}"));
        (answers, second_key, (invoke(&user).status, enforced(&user).len()))
    });
    assert_eq!(statuses(&answers[..4]), [200, 202, 404, 403]);
    for (answer, count) in answers[4..].iter().zip(5..) {
        assert_over_rate(answer, count, 4);
    }
    second_key.ok();
    assert_eq!(after_delete, (200, 0));
}

#[test]
fn fires_have_their_own_rate_and_their_rules_count_as_invocations() {
    let folder = TempDir::new().unwrap();
    let node = Operated::start(&folder, |_| {});
    let (user, fires, invocation) = within_one_minute(|namespace| {
        let user = node.user(namespace);
        user.put("triggers/t", &json!({})).ok();
        user.put("rules/r", &json!({"trigger": "/_/t", "action": "/_/echo"})).ok();
        node.ok(&format!("limits set {namespace} --invocationsPerMinute 1 --firesPerMinute 2"));
        let fires = [(); 3].map(|()| user.post("triggers/t", &json!({})));
        let invocation = invoke(&user);
        (user, fires, invocation)
    });
    assert_eq!(statuses(&fires[..2]), [202, 202]);
    assert_over_rate(&fires[2], 3, 2);
    assert_over_rate(&invocation, 3, 1);
    let log = |fire: &Answer| -> Value {
        let record = user.record(fire.json()["activationId"].as_str().unwrap());
        serde_json::from_str(record["logs"][0].as_str().unwrap()).unwrap()
    };
    assert_eq!(log(&fires[0])["success"], true);
    assert_eq!(log(&fires[1])["error"], "Too many requests in the last minute (count: 2, allowed: 1).");
}

#[test]
fn a_sequence_counts_once_and_a_web_call_counts_for_the_owner() {
    let folder = TempDir::new().unwrap();
    let node = Operated::start(&folder, |_| {});
    let answers = within_one_minute(|namespace| {
        let user = node.user(namespace);
        let exec = json!({"kind": "sequence", "components": ["/_/echo", "/_/echo", "/_/echo"]});
        user.action("three", &json!({"exec": exec, "annotations": [{"key": "web-export", "value": true}]}));
        node.ok(&format!("limits set {namespace} --invocationsPerMinute 2 --concurrentInvocations 1"));
        let web = || Client::new(node.node.addr, None).get(&format!("/api/v1/web/{namespace}/default/three.json"));
        [user.post("actions/three?blocking=true", &json!({})), web(), web()]
    });
    assert_eq!(statuses(&answers[..2]), [200, 200]);
    assert_over_rate(&answers[2], 3, 2);
}

#[test]
fn blocking_and_accepted_work_share_the_concurrency_limit() {
    let folder = TempDir::new().unwrap();
    let node = Operated::start(&folder, |_| {});
    let user = node.user("gated");
    let gate = folder.path().join("gate");
    let code = json!({"run": {"until": gate}}).to_string();
    user.action("wait", &json!({"exec": {"kind": "nodejs:20", "code": code}}));
    node.ok("limits set gated --concurrentInvocations 3");
    assert_eq!(enforced(&user), ["concurrentInvocations"]);

    let accepted = thread::scope(|scope| {
        let blocking = scope.spawn(|| user.post("actions/wait?blocking=true", &json!({})));
        user.until_metrics_have(r#"node_containers{state="busy"} 1"#);
        // The second call stops waiting and goes on as accepted work.
        let accepted =
            ["", "?blocking=true&timeout=1"].map(|query| user.post(&format!("actions/wait{query}"), &json!({})));
        let refused = [invoke(&user), user.post("actions/echo", &json!({}))];
        fs::write(&gate, "").unwrap();
        assert_eq!(statuses(&accepted), [202, 202]);
        refused.iter().for_each(|answer| assert_over_concurrency(answer, 3, 3));
        blocking.join().unwrap().ok();
        accepted
    });
    for answer in accepted {
        user.record(answer.json()["activationId"].as_str().unwrap());
    }

    // Neither finished nor failed calls keep a place, even for a moment.
    node.ok("limits set gated --concurrentInvocations 1");
    for _ in 0..10 {
        invoke(&user).ok();
        assert_eq!(user.post("actions/none", &json!({})).status, 404);
    }
    node.ok("limits set gated --concurrentInvocations 0");
    assert_over_concurrency(&invoke(&user), 0, 0);
}

#[test]
fn one_node_never_accepts_more_than_the_concurrency_limit() {
    let folder = TempDir::new().unwrap();
    let node = Operated::start(&folder, |_| {});
    let user = node.user("burst");
    let code = json!({"run": {"until": folder.path().join("never")}}).to_string();
    user.action("wait", &json!({"exec": {"kind": "nodejs:20", "code": code}}));
    node.ok("limits set burst --concurrentInvocations 10");
    let calls = || [(); 10].map(|()| user.post("actions/wait", &json!({})).status);
    let mut seen: Vec<u16> = thread::scope(|scope| {
        [(); 8].map(|()| scope.spawn(calls)).into_iter().flat_map(|client| client.join().unwrap()).collect()
    });
    // A call counts twice while it is being accepted, so the burst may have left places free.
    seen.extend(calls());
    let count = |status| seen.iter().filter(|seen| **seen == status).count();
    assert_eq!((count(202), count(429)), (10, 80));
}

#[test]
fn rates_of_the_first_release_hold_only_when_set_again_or_switched_on() {
    let folder = TempDir::new().unwrap();
    let node = Operated::start(&folder, |_| {});
    let user = node.user("early");
    node.ok("limits set early --invocationsPerMinute 0 --firesPerMinute 0");
    // That release stored no such marker.
    let ops = vec![MetaOp::Delete(MetaKey::EnforcedRates(protocol::EntityName::new("early").unwrap()))];
    let unmarked = node.node.groups.propose_meta(MetaCommand::Write(MetaTxn { conditions: Vec::new(), ops }));
    node.node.runtime.block_on(unmarked).unwrap();

    node.ok("limits set early --maxActionMemory 256");
    assert_eq!((invoke(&user).status, enforced(&user).len()), (200, 0));
    node.ok("limits set early --firesPerMinute 0");
    node.ok("limits set early --concurrentInvocations 5");
    assert_eq!(enforced(&user), ["concurrentInvocations", "firesPerMinute"]);
    assert_eq!((invoke(&user).status, &user.get("limits").ok()["invocationsPerMinute"]), (200, &json!(0)));
    node.ok("limits enforce on");
    assert_over_rate(&invoke(&user), 1, 0);
}

#[test]
fn invoker_routes_follow_the_state_of_the_node() {
    let folder = TempDir::new().unwrap();
    let node = Operated::start(&folder, |_| {});
    let nobody = Client::new(node.node.addr, None);
    let seen = || {
        let ready = nobody.get("/invokers/ready");
        json!([nobody.get("/invokers").ok(), nobody.get("/invokers/healthy/count").ok(), ready.status, ready.json()])
    };
    assert_eq!(seen(), json!([{"invoker1/throttled": "up"}, 1, 200, {"healthy": "1/1"}]));
    node.ok("node drain");
    assert_eq!(seen(), json!([{"invoker1/throttled": "unhealthy"}, 0, 500, {"unhealthy": "1/1"}]));
}

#[test]
fn running_activations_are_not_listed_to_anyone() {
    for client in [anonymous(), user("it-operations")] {
        client.get("/activation").refused(404, "The requested resource could not be found.");
    }
}

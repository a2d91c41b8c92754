//! The check of what depends on a thing, through the single commands. `project` has that of deployments.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    os::unix::fs::symlink,
    process::{Command, Stdio},
};

use cluster_tests::{
    client::Api,
    client_command::ClientCommand,
    cluster::Cluster,
    feeds::TestFeed,
    node::{TestNode, program},
    wait,
};
use serde_json::{Value, json};

use crate::{
    client::other_hosts::run as run_against,
    retries::fixture::{TIMEOUT, options, put, put_failing, start},
};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in:\n{text}");
}

#[track_caller]
fn assert_refused(user: &ClientCommand, line: &str, cause: &str) {
    let finished = user.run(&words(line));
    assert!(
        finished.code == 1 && finished.stderr.contains(cause) && finished.stderr.contains("--force"),
        "{finished:?}"
    );
}

fn delay(api: &Api, action_and_query: &str) {
    api.post(&format!("/delayed-calls/{action_and_query}"), &json!({})).expect(202);
}

/// Runs `command` on a terminal at which somebody types `answer`. Returns what the terminal shows.
fn answer_on_terminal(command: &Command, answer: &str) -> String {
    let mut python = Command::new("python3");
    python.args(["-c", "import pty, sys; pty.spawn(sys.argv[1:])"]).arg(command.get_program()).args(command.get_args());
    python.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let mut child = python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut keyboard = child.stdin.take().unwrap();
    writeln!(keyboard, "{answer}").unwrap();
    String::from_utf8(child.wait_with_output().unwrap().stdout).unwrap()
}

#[test]
fn a_deletion_that_dooms_work_is_shown_refused_and_can_be_forced() {
    let node = start("");
    let (api, user) = (node.api(), ClientCommand::new(&node));
    for line in ["package create jobs", "package create other", "package bind jobs alias"] {
        user.ok(&words(line));
    }
    put(&api, "jobs/remind", json!(null), json!({}));
    delay(&api, "jobs/remind?delay=30d");
    delay(&api, "alias/remind?delay=30d");

    let shown = user.ok(&words("action delete jobs/remind --dry-run"));
    assert_has(&shown, "loss: action jobs/remind: 1 delayed call would fail when it is due");
    assert_has(&shown, "1 delayed call of alias/remind would fail");
    assert_eq!(user.json(&words("action delete jobs/remind --dry-run"))["dependents"][0]["reason"], "delayed-calls");
    for line in ["action delete jobs/remind", "package delete alias", "package bind other alias --overwrite"] {
        assert_refused(&user, line, "delayed call");
    }
    user.ok(&words("package bind jobs alias --overwrite -p a 1"));
    user.fails(148, &words("action delete absent --dry-run"));

    // A sequence whose first step waits for its retry.
    put_failing(&api, "charge", json!({ "max": 1, "backoff": "1h" }));
    put(&api, "ship", json!(null), json!({}));
    api.put_sequence("order", &["charge", "ship"]);
    api.fire("charge", &json!({}));
    wait::until(TIMEOUT, "the backoff", || api.get("/active-activations").text.contains("backoff"));
    assert_refused(&user, "action delete charge", "1 waiting call would fail");
    user.ok(&words("action update charge -p a 1"));
    put(&api, "charge", json!(null), json!({ "simulate": { "after_ms": 200_000 } }));
    api.fire("order", &json!({}));
    assert_refused(&user, "action delete ship", "1 running sequence of order would fail");

    user.ok(&words("action update ship -a keep-versions 5"));
    user.ok(&words("action update ship -p a 1"));
    user.ok(&words("action update ship -p a 2"));
    delay(&api, "ship?delay=30d&version=0.0.2");
    user.ok(&words("action history ship --delete 0.0.3"));
    assert_refused(&user, "action history ship --clear", "of a deleted version would fail");

    api.get("/actions/alias/remind").expect(200);
    assert_has(&user.run(&words("action delete jobs/remind --force")).stderr, "delayed call");
    api.get("/actions/jobs/remind").expect(404);
    let wsk = user.home().join("wsk");
    symlink(program(), &wsk).unwrap();
    let as_whisp = user.command(&[]);
    let mut as_wsk = Command::new(wsk);
    as_wsk.envs(as_whisp.get_envs().filter_map(|(name, value)| Some((name, value?)))).args(words("action delete ship"));
    assert!(as_wsk.output().unwrap().status.success());
}

#[test]
fn a_trigger_is_kept_while_its_feed_has_unread_events() {
    let node = start("[activations]\nbacklog = 1\n");
    let (api, user) = (node.api(), ClientCommand::new(&node));
    wait::until(TIMEOUT, "the catalog", || {
        api.get("//api/v1/namespaces/whisk.system/actions/state/changes").status == 200
    });
    user.ok(&words("trigger create changes --feed /whisk.system/state/changes -p prefix a"));
    let feed = TestFeed::existing(&node, node.key(), "changes", "state/changes");
    put_failing(&api, "holder", json!({ "max": 1, "backoff": "1h" }));
    api.put_rule("on-change", "changes", "holder");
    feed.wait_for_state("active");
    assert!(!user.ok(&words("trigger delete changes --dry-run")).contains("loss"));

    api.fire("holder", &json!({}));
    user.ok(&words("state put a 1"));
    feed.wait_for_state("paused");
    assert_refused(&user, "trigger delete changes", "unread events");
    api.get("/triggers/changes").expect(200);
    assert_has(&user.ok(&words("rule delete on-change --dry-run")), "no other active rule");
    user.ok(&words("trigger delete changes --force"));
}

#[test]
fn secrets_and_the_keys_of_an_api_are_checked_too() {
    let node = start("");
    let (api, user) = (node.api(), ClientCommand::new(&node));
    api.put("/secrets/TOKEN", &json!({ "value": "a long secret" })).expect(200);
    user.write("a.js", "exports.main = () => ({})");
    for line in ["action create a a.js --web true --secret TOKEN", "api create /v1 /a get a"] {
        user.ok(&words(line));
    }
    let mut document = user.json(&words("api get /v1"));
    document["securityDefinitions"] = json!({ "key": { "type": "apiKey" } });
    user.write("keyed.json", document.to_string());
    user.ok(&words("api create -c keyed.json"));
    user.ok(&words("api key create /v1"));
    assert_has(&user.ok(&words("secret delete TOKEN --dry-run")), "loss: secret TOKEN: it is used by a");
    assert_has(&user.ok(&words("action delete a --dry-run")), "note: action a: it is used by the API /v1");
    assert_refused(&user, "api delete /v1", "1 key");
    user.ok(&words("api delete /v1 --force"));
}

#[test]
fn a_user_with_delayed_calls_can_be_blocked_but_is_deleted_only_by_force() {
    let node = start("");
    let [alice, _] = ["alice", "bobby"].map(|name| node.command(&["user", "create", name, "--namespace", "tester"]));
    let api = Api::new(node.address(), alice.trim());
    put(&api, "renew", json!(null), json!({}));
    delay(&api, "renew?delay=30d");
    let stderr = |line: &str, succeeds: bool| {
        let output = node.try_command(&words(line));
        assert_eq!(output.status.success(), succeeds, "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    let loss = "1 delayed call in tester would be dropped";
    assert_has(&node.command(&words("user delete alice --dry-run")), loss);
    assert_has(&stderr("user delete alice", false), loss);
    assert_has(&stderr("user block alice", true), loss);

    let mut deletion = Command::new(program());
    deletion.args(words("user delete bobby --data-dir")).arg(node.data_dir());
    assert_has(&answer_on_terminal(&deletion, "n"), "Nothing was changed");
    assert_has(&answer_on_terminal(&deletion, "y"), "Subject deleted");
    assert_has(&stderr("user delete alice --force", true), loss);
}

#[test]
fn records_are_counted_before_a_person_deletes_them() {
    let node = start("");
    let (api, user) = (node.api(), ClientCommand::new(&node));
    put(&api, "render", json!(null), json!({}));
    let id = api.fire("render", &json!({}));
    api.record(&id, TIMEOUT);
    let line = "activation delete render --older-than 0s";
    assert_has(&user.ok(&words(&format!("{line} --dry-run"))), "would delete 1 record of render");
    assert_has(
        &node.command(&words("user delete-records tester --all --older-than 0s --dry-run")),
        "would delete 1 record",
    );
    assert_has(&answer_on_terminal(&user.command(&words(line)), "n"), "Delete 1 record of render");
    api.get(&format!("/activations/{id}")).expect(200);
    assert_has(&answer_on_terminal(&user.command(&words(line)), "y"), "deleted 1 record");
}

#[test]
fn ctrl_c_ends_a_deletion_of_records_with_its_current_request() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let user = ClientCommand::unconfigured(program());
    user.write(".wskprops", format!("APIHOST=http://{}\nAUTH=a:b\n", listener.local_addr().unwrap()));
    let child = user.command(&words("activation delete --all --older-than 0s")).stderr(Stdio::piped()).spawn().unwrap();
    let (pid, (sender, answers)) = (child.id().to_string(), std::sync::mpsc::channel());
    // The records never end, so only the signal ends the command.
    std::thread::spawn(move || {
        for (index, stream) in listener.incoming().enumerate() {
            let mut stream = BufReader::new(stream.unwrap());
            (&mut stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).for_each(drop);
            if index == 1 {
                assert!(Command::new("sh").args(["-c", "kill -INT $0", &pid]).status().unwrap().success());
            }
            sender.send(()).unwrap();
            let body = r#"{"deleted": 500, "next": 1}"#;
            let head = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}", body.len());
            write!(stream.get_mut(), "{head}\r\n\r\n{body}").unwrap();
        }
    });
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(130), "{output:?}");
    let deleted = 500 * answers.try_iter().count();
    assert_has(&String::from_utf8_lossy(&output.stderr), &format!("interrupted: deleted {deleted} records"));
}

#[test]
fn only_a_host_without_the_check_is_not_waited_for() {
    let (absent, deleted) = (("404 Not Found", "{}"), ("200 OK", "{}"));
    let (failed, requests) = run_against("action delete a", &[("503 Service Unavailable", "{}"), deleted]);
    assert!(failed.code == 1 && failed.stderr.contains("could not tell") && requests.len() == 1, "{failed:?}");
    let (forced, _) = run_against("action delete a --force", &[("503 Service Unavailable", "{}"), deleted]);
    assert_eq!(forced.code, 0, "{forced:?}");

    let (openwhisk, _) = run_against("action delete a", &[absent, absent, deleted]);
    assert_eq!((openwhisk.code, openwhisk.stderr.as_str()), (0, ""));
    let [none, some] = [r#"{"activations": 0}"#, r#"{"activations": 2}"#].map(|count| ("200 OK", count));
    let (previous, _) = run_against("action delete a", &[absent, none, deleted]);
    assert!(previous.code == 0 && previous.stderr.contains("earlier release"), "{previous:?}");
    let (previous, _) = run_against("action delete a", &[absent, some, some, deleted]);
    assert!(previous.code == 1 && previous.stderr.contains("2 delayed calls"), "{previous:?}");
}

mod cluster {
    use super::*;

    #[test]
    fn every_node_sees_what_another_has_just_accepted() {
        let cluster = Cluster::start_like(program(), 3, options(""));
        let ask = |node: &TestNode, name: &str| -> Value {
            let changes = json!([{ "kind": "action", "name": name, "effect": "delete" }]);
            node.api().post("/dependents", &json!({ "changes": changes })).expect(200)["dependents"][0]["count"].take()
        };
        for (index, writer) in cluster.nodes.iter().enumerate() {
            let name = format!("remind{index}");
            put(&writer.api(), &name, json!(null), json!({}));
            delay(&writer.api(), &format!("{name}?delay=30d"));
            assert!(cluster.nodes.iter().all(|node| ask(node, &name) == 1));
        }
    }
}

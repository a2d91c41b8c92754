//! Actions in Go, Java, PHP, Ruby and Swift on the process backend, with the real compilers and interpreters.

mod lifecycle;
mod signatures;
mod slow;

use std::time::Duration;

use cluster_tests::{
    archive::Zip,
    client::{Api, Reply, logs},
    client_command::ClientCommand,
    node::{Options, TestNode, program},
    servers,
};
use serde_json::{Value, json};

const DEVELOPER_ERROR: &str = "action developer error";
const NO_PREWARM: &str = "[containers]\nprewarm = []\n";

const PHP: &str = r#"<?php
$calls = 0;
function main(array $args): array {
    global $calls;
    if (isset($args['fail'])) throw new RuntimeException('broken');
    echo "called\n";
    return ['name' => $args['name'], 'calls' => ++$calls, 'id' => $_ENV['__OW_ACTIVATION_ID']];
}
function other(array $args) { return ['digits' => ctype_digit('1')]; }
"#;

struct Developer {
    node: TestNode,
    api: Api,
}

impl Developer {
    /// Reports a skip unless the host has `tool`.
    fn with(tool: &str) -> Option<Self> {
        servers::program(tool).map(|_| Self::start(""))
    }

    fn start(config: &str) -> Self {
        Self::of(TestNode::start(program(), Options { config: format!("{NO_PREWARM}{config}"), ..Options::default() }))
    }

    fn of(node: TestNode) -> Self {
        Self { api: Api::with_timeout(node.address(), node.key(), Duration::from_secs(400)), node }
    }

    /// Stores the action `a` as `wsk` does, without asking for a build.
    fn put(&self, kind: &str, main: Option<&str>, code: &str) -> Reply {
        self.api.put("/actions/a?overwrite=true", &json!({ "exec": { "kind": kind, "main": main, "code": code } }))
    }

    #[track_caller]
    fn result(&self, kind: &str, main: Option<&str>, code: &str) -> Value {
        assert_eq!(self.put(kind, main, code).expect(200)["exec"]["code"], code);
        self.call()["response"]["result"].take()
    }

    /// A blocking invocation would return an array result without its record.
    fn record(&self, action: &str) -> Value {
        self.api.record(&self.api.fire(action, &json!({ "name": "Zoë" })), Duration::from_secs(120))
    }

    #[track_caller]
    fn call(&self) -> Value {
        let record = self.record("a");
        assert_eq!(record["response"]["success"], true, "{record}");
        record
    }

    #[track_caller]
    fn assert_refused(&self, kind: &str, main: Option<&str>, code: &str, cause: &str) {
        let refusal = self.put(kind, main, code).expect(400);
        assert!(refusal["error"].as_str().unwrap().contains(cause), "{refusal}");
    }

    #[track_caller]
    fn assert_fails(&self, status: &str, cause: &str) {
        let record = self.api.invoke_to_record("a", &json!({ "fail": true }));
        assert_eq!(record["response"]["status"], status, "{record}");
        assert!(record["response"]["result"]["error"].as_str().unwrap().contains(cause), "{record}");
    }

    /// Creates `a` from a file that behaves like [`PHP`]. Its exception ends an activation with `failure_status`.
    fn assert_file_runs(&self, file: &str, source: &str, failure_status: &str) {
        let user = ClientCommand::new(&self.node);
        user.write(file, source);
        user.ok(&["action", "create", "a", file]);
        for calls in [1, 2] {
            let record = self.call();
            let expected = json!({ "name": "Zoë", "calls": calls, "id": record["activationId"] });
            assert_eq!(record["response"]["result"], expected);
            assert_eq!(printed(&record), ["stdout: called"]);
        }
        self.assert_fails(failure_status, "broken");
        let exec = self.api.get("/actions/a").expect(200)["exec"].take();
        assert_eq!((&exec["code"], &exec["binary"]), (&json!(source), &json!(false)));
        user.ok(&["action", "update", "a", file]);
        user.ok(&["action", "update", "a", "--memory", "128"]);
        self.call();
        assert_eq!(self.node.log().matches("built action").count(), 1);
    }
}

/// The logs without their timestamps.
fn printed(record: &Value) -> Vec<&str> {
    logs(record).into_iter().map(|line| line.split_once(' ').unwrap().1.trim_start()).collect()
}

fn zip(files: &[(&str, &str)]) -> String {
    files.iter().fold(Zip::default(), |zip, (name, text)| zip.file(name, 0o644, text)).code()
}

#[test]
fn source_is_built_once_reads_back_and_reports_its_errors() {
    let Some(developer) = Developer::with("php") else { return };
    developer.assert_file_runs("hello.php", PHP, DEVELOPER_ERROR);
    developer.assert_refused("php:default", None, "<?php\nfunction main( {", "index.php on line 2");
    assert_eq!(developer.call()["response"]["result"]["name"], "Zoë");
    assert_eq!(developer.result("php:default", Some("other"), PHP), json!({ "digits": true }));
}

#[test]
fn the_client_prints_an_array_result() {
    let developer = Developer::start("");
    developer.put("go:default", None, "#!/bin/sh\nwhile read -r line; do echo '[5]' >&3; done").expect(200);
    let printed = ClientCommand::new(&developer.node).ok(&["action", "invoke", "a", "--result"]);
    assert_eq!(printed.split_whitespace().collect::<String>(), "[5]");
}

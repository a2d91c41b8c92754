//! An error that a launcher makes from an exception is masked, and one that the action returns is not.

use cluster_tests::{apps::TIMEOUT, client_command::ClientCommand, servers};

use super::*;

const SECRET: &str = "tk-0123/456789";

const NODEJS: &str = "function main({ how }) {
    const { TOKEN, __OW_STATE_TOKEN: state } = process.env;
    const error = Object.assign(new Error(`401 for ${encodeURIComponent(TOKEN)}`), { headers: { TOKEN, state } });
    if (how === 'throw') throw error;
    if (how === 'stream') return { body: (function* () { yield 'a'; throw error; })() };
    if (how === 'return') return { error: TOKEN };
    return Promise.reject(error);
}";

const PYTHON: &str = "import os
def fail():
    raise OSError('401 for ' + os.environ['TOKEN'])
def main(args):
    if args.get('how') == 'stream':
        return {'body': (fail() for _ in 'a')}
    if args.get('how') == 'return':
        return {'error': os.environ['TOKEN']}
    fail()";

struct Developer {
    api: Api,
    user: ClientCommand,
    _node: TestNode,
}

impl Developer {
    fn start() -> Self {
        let config = "containers.prewarm = []\n".to_owned();
        let node = TestNode::start(program(), Options { config, ..Options::default() });
        let (api, user) = (node.api(), ClientCommand::new(&node));
        api.put("/secrets/TOKEN", &json!({ "value": SECRET })).expect(200);
        Self { api, user, _node: node }
    }

    /// The action is named after its `file`.
    fn deploy(&self, file: &str, source: &str, flags: &[&str]) {
        self.user.write(file, source);
        self.user.ok(&[&["action", "update", file, file, "--secret", "TOKEN"], flags].concat());
    }

    /// The result of a call that fails.
    #[track_caller]
    fn failure(&self, name: &str, how: &str) -> Value {
        self.api.invoke(name, &json!({ "how": how })).expect(502)["response"]["result"].take()
    }

    #[track_caller]
    fn assert_only_exceptions_are_masked(&self, name: &str, ways: &[&str]) {
        for how in ways {
            assert_masked(&self.failure(name, how));
        }
        assert_eq!(self.failure(name, "return"), json!({ "error": SECRET }), "{name}");
    }
}

#[track_caller]
fn assert_masked(shown: &impl ToString) {
    let text = shown.to_string();
    assert!(text.contains("401 for ***") && !text.contains("tk-") && !text.contains("__whisp_exception"), "{text}");
}

#[test]
fn an_exception_shows_no_secret_wherever_it_goes() {
    let developer = Developer::start();
    let api = &developer.api;
    developer.deploy("a.js", NODEJS, &["-a", "retry", r#"{"max": 0}"#]);
    developer.deploy("shared.js", NODEJS, &["--concurrency", "4"]);
    developer.deploy("a.py", PYTHON, &[]);
    for name in ["a.js", "shared.js", "a.py"] {
        developer.assert_only_exceptions_are_masked(name, &["reject", "stream", "throw"]);
    }

    assert_eq!(developer.failure("a.js", "reject")["error"]["headers"], json!({ "TOKEN": "***", "state": "***" }));
    api.put_sequence("sequence", &["a.py"]);
    assert_masked(&developer.failure("sequence", "throw"));
    let id = api.fire("a.js", &json!({}));
    assert_masked(&api.record(&id, TIMEOUT)["response"]);
    assert_masked(&api.get(&format!("/dead-letters/{id}")).expect(200));

    // A launcher that shortened this error would cut a secret.
    let python = "import os\nraise OSError('401 for ' + os.environ['TOKEN'] * 200)";
    for (file, source) in [("init.js", "throw new Error(`401 for ${process.env.TOKEN}`)"), ("init.py", python)] {
        developer.deploy(file, source, &["--no-check"]);
        assert_masked(&developer.failure(file, "throw"));
    }
    assert_masked(&api.put("/checks/init.js", &json!({})).expect(200)["reason"]);
}

mod slow {
    use super::*;

    const GO: &str = r#"package main
import ("errors"; "os")
func Main(args map[string]string) (map[string]string, error) {
    token := os.Getenv("TOKEN")
    if args["how"] == "return" { return map[string]string{"error": token}, nil }
    if args["how"] == "panic" { panic("401 for " + token) }
    return nil, errors.New("401 for " + token)
}"#;

    const PHP: &str = "<?php function main(array $args): array {
        if ($args['how'] === 'return') return ['error' => getenv('TOKEN')];
        throw new RuntimeException('401 for ' . getenv('TOKEN'));
    }";

    #[test]
    fn launchers_that_a_build_adds_tell_exceptions_from_results() {
        let developer = Developer::start();
        for (tool, file, source, ways) in
            [("go", "a.go", GO, &["error", "panic"][..]), ("php", "a.php", PHP, &["throw"])]
        {
            if servers::program(tool).is_some() {
                developer.deploy(file, source, &[]);
                developer.assert_only_exceptions_are_masked(file, ways);
            }
        }
    }

    #[test]
    fn a_program_that_may_hold_another_launcher_has_every_error_masked() {
        let developer = Developer::start();
        let error = r#"echo "{\"error\": \"401 for $TOKEN\"}""#;
        let script = format!("#!/bin/sh\nwhile read -r line; do {error} >&3; done");
        developer.deploy("loop.sh", &script, &["--kind", "go:default"]);
        assert_masked(&developer.failure("loop.sh", ""));
        developer.deploy("native.sh", &format!("#!/bin/sh\n{error}"), &["--native"]);
        assert_eq!(developer.failure("native.sh", ""), json!({ "error": format!("401 for {SECRET}") }));
    }
}

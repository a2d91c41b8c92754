//! The secrets of `whisp secret`.

use std::{
    io::Write,
    process::Stdio,
    sync::atomic::{AtomicBool, Ordering},
};

use cluster_tests::{
    apps::{TIMEOUT, Visitor},
    client::logs,
    client_command::ClientCommand,
};

use super::*;

const REVERSING: &str = "function main() {
    console.log('token=' + process.env.TOKEN);
    return { token: [...process.env.TOKEN].reverse().join(''), mode: process.env.MODE };
}";

fn start() -> (TestNode, ClientCommand) {
    let node = TestNode::start(program(), Options::default());
    let user = ClientCommand::new(&node);
    user.write("reveal.js", REVERSING);
    (node, user)
}

fn set(user: &ClientCommand, name: &str, input: &str) -> bool {
    let mut child = user.command(&["secret", "set", name]).stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    child.wait().unwrap().success()
}

#[track_caller]
fn refusal(user: &ClientCommand, arguments: &[&str]) -> String {
    let finished = user.run(arguments);
    assert_ne!(finished.code, 0, "{finished:#?}");
    finished.stderr
}

#[track_caller]
fn token_of(api: &Api, action: &str) -> String {
    api.invoke(action, &json!({})).expect(200)["response"]["result"]["token"].as_str().unwrap().chars().rev().collect()
}

#[test]
fn an_action_gets_the_current_value_and_nothing_shows_it() {
    let (node, user) = start();
    let (api, create) = (node.api(), ["action", "create", "reveal", "reveal.js", "--secret", "TOKEN"]);
    assert!(refusal(&user, &create).contains("no secret TOKEN"));
    assert!(!refusal(&user, &["secret", "set", "TOKEN", PASSWORD]).contains(PASSWORD));
    assert!(!set(&user, "TOKEN", "\n") && set(&user, "TOKEN", &format!("{PASSWORD}\r\n")));
    user.ok(&[&create[..], &["--env", "MODE=1.10", "--env", "TOKEN=plain", "-a", "keep-versions", "2"]].concat());
    let record = api.invoke_to_record("reveal", &json!({}));
    assert_eq!((token_of(&api, "reveal").as_str(), &record["response"]["result"]["mode"]), (PASSWORD, &json!("1.10")));
    assert!(logs(&record)[0].ends_with("token=***"), "{record}");
    assert!(api.invoke("reveal", &json!({ "MODE": "2" })).text.contains("cannot set its variable 'MODE'"));

    println!("an update that replaces the parameters keeps the secret");
    user.ok(&["action", "update", "reveal", "-p", "a", "1", "--replace-params"]);
    println!("a change fails no call, and applies to every later one");
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::SeqCst) {
                token_of(&api, "reveal");
            }
        });
        let changes = scope.spawn(|| {
            for value in ["second", TOKEN] {
                api.put("/secrets/TOKEN", &json!({ "value": value })).expect(200);
                assert_eq!(token_of(&api, "reveal"), value);
                let pinned = api.post("/actions/reveal?blocking=true&result=true&version=0.0.1", &json!({}));
                assert_eq!(pinned.expect(200)["token"], value.chars().rev().collect::<String>());
            }
        });
        let outcome = changes.join();
        is_done.store(true, Ordering::SeqCst);
        outcome.unwrap();
    });

    user.ok(&["export", "exported"]);
    let shown =
        [user.ok(&["secret", "list", "--json"]), api.get("/actions/reveal").text, json!(api.all_records()).to_string()];
    for value in [PASSWORD, TOKEN] {
        assert!(shown.iter().all(|text| !text.contains(value)) && !node.log().contains(value));
        assert_eq!(
            [files_with(&node.data_dir().join("store"), value), files_with(user.home(), value)].concat(),
            [""; 0]
        );
    }
    assert_eq!(api.get("/secrets/TOKEN").status, 404);

    println!("a secret in use is deleted only by force");
    assert!(refusal(&user, &["secret", "delete", "TOKEN"]).contains("used by reveal"));
    user.ok(&["secret", "delete", "TOKEN", "--force"]);
    assert!(api.invoke("reveal", &json!({})).text.contains("no secret TOKEN"));
    assert!(refusal(&user, &["deploy", "-p", "exported"]).contains("no secret TOKEN"));
    assert!(refusal(&user, &["action", "update", "reveal", "reveal.js"]).contains("no secret TOKEN"));
    user.ok(&["action", "update", "reveal", "--unset-secret", "TOKEN"]);
    assert!(refusal(&user, &["action", "rollback", "reveal"]).contains("no secret TOKEN"));
}

#[test]
fn a_canary_moves_no_calls_to_a_version_whose_secret_is_gone() {
    let (node, user) = start();
    let api = node.api();
    api.put("/secrets/TOKEN", &json!({ "value": TOKEN })).expect(200);
    user.ok(&["action", "create", "old", "reveal.js", "--secret", "TOKEN"]);
    user.ok(&["action", "update", "old", "reveal.js", "--unset-secret", "TOKEN", "--canary", "50"]);
    user.ok(&["action", "create", "new", "reveal.js"]);
    user.ok(&["action", "update", "new", "reveal.js", "--secret", "TOKEN", "--canary", "50"]);
    user.ok(&["secret", "delete", "TOKEN", "--force"]);
    let words = |command: &'static str| ["action"].into_iter().chain(command.split(' ')).collect::<Vec<_>>();
    for command in ["canary abort old", "rollback old", "canary set old 40", "canary promote new", "canary set new 60"]
    {
        let error = refusal(&user, &words(command));
        assert!(error.contains("cannot run") && error.contains("no secret TOKEN"), "{command}: {error}");
    }
    for command in ["canary set old 60", "canary promote old", "canary set new 40", "canary abort new"] {
        user.ok(&words(command));
    }
}

#[test]
fn a_shared_action_has_its_owners_secrets_and_no_binding_changes_its_environment() {
    let (node, user) = start();
    let (api, other) = (node.api(), Api::new(node.address(), &node.create_user("stranger")));
    api.put("/secrets/TOKEN", &json!({ "value": TOKEN })).expect(200);
    user.ok(&["package", "create", "shared", "--shared", "yes"]);
    user.ok(&["action", "create", "shared/reveal", "reveal.js", "--secret", "TOKEN"]);

    let copy = json!({
        "exec": { "kind": "nodejs:default", "code": REVERSING },
        "annotations": [{ "key": "whisp-secrets", "value": ["TOKEN"] }],
    });
    assert!(other.put("/actions/copy", &copy).expect(400).to_string().contains("no secret TOKEN"));
    assert_eq!(other.get("/secrets").expect(200), json!([]));
    other.put("/secrets/TOKEN", &json!({ "value": PASSWORD })).expect(200);
    let bind = |parameters: Value| {
        let binding = json!({ "binding": { "namespace": "tester", "name": "shared" }, "parameters": parameters });
        other.put("/packages/bound?overwrite=true", &binding).expect(200);
    };
    bind(json!([{ "key": "TOKEN", "value": "argument" }]));
    assert_eq!(token_of(&other, "bound/reveal"), TOKEN);
    for variable in ["TOKEN", "HTTPS_PROXY"] {
        bind(json!([{ "key": variable, "value": "http://127.0.0.1:1", "init": true }]));
        let refused = other.invoke("bound/reveal", &json!({})).text;
        assert!(refused.contains(&format!("binding cannot set its variable '{variable}'")), "{refused}");
    }
}

#[test]
fn a_manifest_and_an_app_get_imported_secrets() {
    let (node, user) = start();
    let server = "console.log('token=' + process.env.TOKEN);
        if (process.env.FAIL) process.exit(1);
        require('http').createServer((_, response) => response.end(process.env.TOKEN)).listen(process.env.PORT);";
    user.write("shop/api/server.js", server);
    user.write("shop/reveal.js", REVERSING);
    let manifest = "packages:\n  p:\n    actions:\n      reveal: {function: reveal.js, secrets: TOKEN}\n    \
                    apps:\n      api: {source: api, hosts: api, secrets: [TOKEN, EMPTY]}\n";
    user.write("shop/manifest.yaml", manifest);
    assert!(refusal(&user, &["deploy", "-p", "shop"]).contains("no secret EMPTY"));
    assert_eq!(user.json(&["package", "list"]), json!([]));
    user.write("values.env", format!("\u{feff}# values\r\nexport TOKEN=\"{TOKEN}\" # c\r\nEMPTY=\r\n"));
    user.ok(&["secret", "import", "values.env"]);
    user.ok(&["deploy", "-p", "shop"]);
    let (api, visitor) = (node.api(), Visitor::new(node.address(), "api"));
    assert_eq!([token_of(&api, "p/reveal"), visitor.get("/").text().unwrap()], [TOKEN; 2]);

    assert!(set(&user, "TOKEN", PASSWORD));
    assert_eq!(visitor.get("/").text().unwrap(), PASSWORD);
    wait::eventually(TIMEOUT, "the output of both servers and the trial", || {
        let printed = user.ok(&["app", "logs", "p/api"]);
        if printed.matches("token=***").count() == 3 { Ok(()) } else { Err(printed) }
    });
    let failed = refusal(&user, &["app", "deploy", "p/api", "shop/api", "--env", "FAIL=1", "--unset-secret", "EMPTY"]);
    assert!(failed.contains("token=***") && !failed.contains(PASSWORD), "{failed}");
    assert_eq!(user.json(&["app", "get", "p/api"])["secrets"], json!(["TOKEN", "EMPTY"]));
    user.write("site/index.html", "hello");
    assert!(refusal(&user, &["app", "deploy", "site", "site", "--secret", "TOKEN"]).contains("cannot have secrets"));
}

#[test]
fn queued_work_gets_the_secret_as_it_is_at_its_start() {
    let options = Options { memory: "256MB", config: "containers.prewarm = []\n".to_owned(), ..Options::default() };
    let node = TestNode::start(program(), options);
    let (api, user) = (node.api(), ClientCommand::new(&node));
    let main = "async function main({ hold }) { if (hold) await gate(); return { token: process.env.TOKEN } }";
    user.write("held.js", format!("{}{main}", gate::NODEJS));
    let put = |value: &str| drop(api.put("/secrets/TOKEN", &json!({ "value": value })).expect(200));
    put("first");
    user.ok(&["action", "create", "held", "held.js", "--secret", "TOKEN"]);
    let results_across = |change: &dyn Fn()| {
        let running = api.fire("held", &json!({ "hold": true }));
        gate::wait_for(&node, 1);
        let queued = api.fire("held", &json!({}));
        change();
        gate::open(&node);
        [running, queued].map(|id| api.record(&id, TIMEOUT)["response"]["result"].take())
    };
    assert_eq!(results_across(&|| put("second")), [json!({ "token": "first" }), json!({ "token": "second" })]);
    let [running, queued] = results_across(&|| drop(api.delete("/secrets/TOKEN?force=true").expect(200)));
    assert_eq!(running["token"], "second");
    assert!(queued["error"].as_str().is_some_and(|error| error.contains("no secret TOKEN")), "{queued}");
}

#[test]
fn the_prompt_hides_the_value_and_restores_the_terminal_after_ctrl_c() {
    const TYPIST: &str = "import os, pty, sys, termios
for keys in [b'typed\\n', b'half\\x03']:
    pid, terminal = pty.fork()
    if not pid: os.execv(sys.argv[1], ['whisp', 'secret', 'set', 'TOKEN'])
    os.read(terminal, 100)
    os.write(terminal, keys)
    status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    print(status == 0, bool(termios.tcgetattr(terminal)[3] & termios.ECHO), keys[:4] in os.read(terminal, 1000))";
    let (node, user) = start();
    let whisp = user.command(&[]);
    let mut typist = Command::new("python3");
    typist.args(["-c", TYPIST]).arg(whisp.get_program());
    typist.envs(whisp.get_envs().filter_map(|(name, value)| Some((name, value?))).filter(|(name, _)| *name != "PATH"));
    let output = typist.output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "True True False\nFalse True False\n", "{output:?}");
    user.ok(&["action", "create", "reveal", "reveal.js", "--secret", "TOKEN"]);
    assert_eq!(token_of(&node.api(), "reveal"), "typed");
}

mod slow {
    use cluster_tests::cluster::{Cluster, RELAXED};

    use super::*;

    #[test]
    fn every_node_has_a_changed_secret_a_revocation_and_their_audit_entries_at_once() {
        let options = Options { config: format!("containers.prewarm = []\n{RELAXED}"), ..Options::default() };
        let cluster = Cluster::start_like(program(), 3, options);
        let user = ClientCommand::new(&cluster.nodes[0]);
        user.write("reveal.js", REVERSING);
        assert!(set(&user, "TOKEN", "first"));
        user.ok(&["action", "create", "reveal", "reveal.js", "--secret", "TOKEN"]);
        let key = user.ok(&["key", "create", "caller", "--role", "invoker"]);
        let callers: Vec<Api> = cluster.nodes.iter().map(|node| Api::new(node.address(), key.trim())).collect();
        for (index, node) in cluster.nodes.iter().enumerate() {
            let value = format!("value {index}");
            node.api().put("/secrets/TOKEN", &json!({ "value": value })).expect(200);
            callers.iter().for_each(|caller| assert_eq!(token_of(caller, "reveal"), value));
        }
        user.ok(&["key", "revoke", "caller"]);
        for (node, caller) in cluster.nodes.iter().zip(&callers) {
            assert_eq!(caller.invoke("reveal", &json!({})).status, 401);
            assert_eq!(node.api().get("/audit?limit=1").expect(200)[0]["request"], "DELETE keys/caller");
        }
    }
}

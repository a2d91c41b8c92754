//! What the client adds to `wsk` for people: tables, units, suggestions and the failed step of a sequence.

use std::{os::unix::fs::symlink, process::Command};

use cluster_tests::{
    apps::Visitor,
    client_command::ClientCommand,
    feeds::TIMEOUT,
    node::{Options, program},
    wait,
};
use serde_json::json;

use super::{start, start_with, words};

/// What Bash prints for `script` on a terminal, with single spaces between the columns.
pub(super) fn on_terminal(user: &ClientCommand, script: &str) -> String {
    let programs = tempfile::tempdir().unwrap();
    for name in ["whisp", "wsk"] {
        symlink(program(), programs.path().join(name)).unwrap();
    }
    let path = format!("{}:{}", programs.path().display(), std::env::var("PATH").unwrap());
    let mut command = Command::new("python3");
    command.env_clear().env("HOME", user.home()).env("PATH", path).env("NO_COLOR", "1");
    let output =
        command.args(["-c", "import pty, sys; pty.spawn(sys.argv[1:])", "bash", "-c", script]).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ") + "\n").collect()
}

#[track_caller]
pub(super) fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}

fn await_catalog(user: &ClientCommand) {
    for action in ["alarms/alarm", "webhook/receive", "samples/greeting"] {
        wait::until(TIMEOUT, action, || user.run(&["action", "get", &format!("/whisk.system/{action}")]).code == 0);
    }
}

#[test]
fn lists_say_what_is_public_and_are_tables_on_a_terminal() {
    let (node, user) = start();
    await_catalog(&user);
    user.write("site/index.html", "home");
    for line in [
        "action create plain echo.js",
        "action create open echo.js --web true",
        "action create locked echo.js --web true --web-secure word",
        "package create tools --shared yes",
        "action create tools/echo echo.js",
        "app deploy wiki site --access team",
        "trigger create tick --feed /whisk.system/alarms/interval -p minutes 90",
        "rule create run tick tools/echo",
    ] {
        let done = user.run(&words(line));
        assert_eq!(done.code, 0, "{done:?}");
    }
    let created = on_terminal(&user, "whisp trigger create hook --feed /whisk.system/webhook/receive");
    assert!(created.contains("webhook URL: ") && created.lines().count() < 12, "{created}");

    let tables = [
        "NAME KIND VERSION ACCESS URL\n",
        "plain nodejs:20 0.0.1 private -\n",
        &format!("open nodejs:20 0.0.1 public http://{}/api/v1/web/tester/default/open\n", node.address()),
        "locked nodejs:20 0.0.1 web-secret ",
        "tools/echo nodejs:20 0.0.1 shared -\n",
        "wiki app 0.0.1 team http://wiki.localhost",
        "hook webhook /whisk.system/webhook/receive ",
        " every 90 minutes 2",
        "run active tick tools/echo -\n",
    ];
    assert_has(&on_terminal(&user, "whisp list"), &tables);
    assert_has(&on_terminal(&user, "whisp action list /whisk.system/samples"), &["\n/whisk.system/samples/greeting "]);
    let piped = ["/plain private nodejs:20\n", "/open private nodejs:20 public\n", "/hook private webhook\n"];
    assert_has(&on_terminal(&user, "whisp list | cat"), &piped);
    assert_has(&on_terminal(&user, "wsk list"), &["/open private nodejs:20\n", "/hook private\n"]);

    for (line, shows_key) in [
        ("whisp property get", false),
        ("whisp property get --auth", true),
        ("whisp property get | cat", true),
        ("wsk property get", true),
    ] {
        assert_eq!(on_terminal(&user, line).contains(node.key()), shows_key, "{line}");
    }
    let complete = "source <(whisp completions bash); COMP_WORDS=(whisp action invoke to) COMP_CWORD=3
                    _whisp whisp to invoke; echo ${COMPREPLY[*]}";
    assert_eq!(on_terminal(&user, complete), "tools/echo\n");
}

#[test]
fn mistakes_lead_to_what_was_meant() {
    let (node, user) = start();
    await_catalog(&user);
    user.write("report/main.py", "");
    for line in [
        "package create mail",
        "action create mail/send echo.js",
        "trigger create signup",
        "action invoke /whisk.system/samples/greeting -r",
    ] {
        user.ok(&words(line));
    }
    wait::until(TIMEOUT, "the record", || user.ok(&words("activation list")).contains("greeting"));
    for (code, line, meant) in [
        (148, "action invoke mail/sned", "mail/send"),
        (148, "action delete send", "mail/send"),
        (148, "action list mial", "mail"),
        (148, "trigger fire singup", "signup"),
        (144, "rule create r signup send", "/tester/mail/send"),
        (144, "action create both --sequence mail/send,sned", "/tester/mail/send"),
        (147, "package bind /whisk.system/alarm mine", "/whisk.system/alarms"),
        (147, "trigger create t --feed /whisk.system/alarm/once", "/whisk.system/alarms/once"),
        (148, "trigger create t --feed webhook", "/whisk.system/webhook/receive"),
        (0, "logs greeting", "samples/greeting"),
        (2, "invoke mail/send", "whisp action invoke"),
    ] {
        let done = user.run(&words(line));
        assert!(done.code == code && done.stderr.contains(&format!("did you mean `{meant}`?")), "{done:#?}");
    }
    for line in ["whisp action get banana", "whisp action get mail/send --version 9.9.9", "wsk action get send"] {
        let text = on_terminal(&user, line);
        assert!(text.contains("error: ") && !text.contains("did you mean"), "{line}: {text}");
    }
    assert_has(&user.fails(2, &words("action create report report")), &["__main__.py, so rename main.py"]);

    let visitor = Visitor::new(node.address(), "shpo");
    let home = |accept: &str| {
        visitor.request(reqwest::Method::GET, "/").header("accept", accept).send().unwrap().status().as_u16()
    };
    assert_eq!(["text/html", "*/*", "application/json"].map(home), [404, 404, 200]);
}

#[test]
fn limits_take_units_in_flags_and_manifests() {
    let (_node, user) = start();
    let action = "{function: echo.js, limits: {timeout: 1m30s, memorySize: 0.5GB, logSize: 2}}";
    user.write("manifest.yaml", format!("project: {{name: s, packages: {{p: {{actions: {{a: {action}}}}}}}}}\n"));
    user.json(&["deploy"]);
    user.ok(&words("action create b echo.js --timeout 90s --memory 512 --logsize 2MB"));
    for name in ["p/a", "b"] {
        let limits = json!({ "timeout": 90_000, "memory": 512, "logs": 2, "concurrency": 1 });
        assert_eq!(user.json(&["action", "get", name, "limits"]), limits);
    }
}

#[test]
fn the_http_status_of_a_call_is_shown_only_on_a_terminal() {
    let (node, user) = start();
    user.ok(&words("action create site echo.js --web true"));
    assert_eq!(node.api().get("//api/v1/web/tester/default/site?statusCode=503").status, 503);
    wait::until(TIMEOUT, "the record", || node.api().all_activations().len() == 1);
    let shown = on_terminal(&user, "whisp activation list; whisp logs");
    assert_has(&shown, &[" STATUS HTTP DURATION\n", " site 0.0.1 success 503 ", ", HTTP 503\n"]);
    let plain = on_terminal(&user, "whisp activation list | cat; whisp logs | cat; wsk activation list");
    assert!(plain.matches("success").count() == 3 && !plain.contains("HTTP"), "{plain}");
}

#[test]
fn a_failed_sequence_names_its_step_and_shows_its_logs() {
    let (_node, user) = start_with(Options::default());
    user.write("charge.js", "function main() { console.log('card\\x1b[2J expired'); return {error: 'declined'} }");
    for line in ["echo echo.js", "charge charge.js", "pay --sequence charge,echo", "order --sequence echo,pay,echo"] {
        user.ok(&words(&format!("action create {line}")));
    }
    let cause = ["step 2 of order failed: pay ", "step 1 of pay failed: charge ", r"card\u{1b}[2J expired"];
    assert_has(&user.run(&words("action invoke order -r")).stderr, &cause);

    let list = |flags: &str| user.json(&words(&format!("activation list {flags}"))).as_array().unwrap().clone();
    wait::until(TIMEOUT, "the records", || list("--since 1h").len() == 4);
    let filters = ["--status failure", "--status failure -s 2", "--status success --full", "--upto 1h"];
    assert_eq!(filters.map(|flags| list(flags).len()), [3, 1, 1, 0]);

    let id = list("order")[0]["activationId"].as_str().unwrap().to_owned();
    assert_has(&user.ok(&words("logs order")), &cause);
    assert_has(&user.run(&["activation", "get", &id, "--summary"]).stderr, &cause);
    let piped = user.run(&["activation", "logs", &id]);
    assert_has(&piped.stderr, &cause);
    assert_eq!(piped.stdout.lines().map(str::len).collect::<Vec<_>>(), [32, 32]);
    assert_has(&on_terminal(&user, &format!("whisp activation logs {id}")), &[" echo ", " pay ", cause[1], cause[2]]);
    assert_eq!(on_terminal(&user, &format!("wsk activation logs {id}")), piped.stdout);
}

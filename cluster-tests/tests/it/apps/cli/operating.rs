//! The client's side of rollouts: release commands, versions, variables and lost connections.

use rustix::process::Signal;

use super::*;

const DEPLOY: [&str; 4] = ["app", "deploy", "shop", "shop"];

fn deploy_with<'a>(flags: &[&'a str]) -> Vec<&'a str> {
    [&DEPLOY[..], flags].concat()
}

/// Runs a command that must succeed, and returns its stderr.
#[track_caller]
fn notes(user: &ClientCommand, arguments: &[&str]) -> String {
    let finished = user.run(arguments);
    assert_eq!(finished.code, 0, "{finished:#?}");
    finished.stderr
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    parts.iter().for_each(|part| assert!(text.contains(part), "no `{part}` in:\n{text}"));
}

/// The app's mark, and its variables `A` and `B`.
#[track_caller]
fn served(url: &str) -> Value {
    let answer = answer(url);
    json!([answer["mark"], answer["a"], answer["b"]])
}

#[test]
fn an_app_is_released_changed_and_rolled_back() {
    let (node, user) = start();
    let url = url_of(&node, "shop");
    user.write("shop/server.js", server("one"));
    user.write("shop/Procfile", "web: node server.js\nrelease: echo migrated $A\nmail: sleep 600");
    let said = notes(&user, &deploy_with(&["--env", "A=1", "--commit", "abcdef0123"]));
    assert_has(&said, &["migrated 1\n", "Workers begin at 0", "`whisp app scale shop mail=1`"]);

    assert_eq!(notes(&user, &["app", "env", "set", "shop", "B=a=b"]), "");
    assert_eq!(served(&url), json!(["one", "1", "a=b"]));
    user.write("shop/server.js", server("two"));
    user.ok(&DEPLOY);
    assert_eq!(served(&url), json!(["two", "1", "a=b"]));

    let error = refusal(&user, &deploy_with(&["--release", "echo no table $A; exit 7"]));
    assert_has(&error, &["no table 1\n", "code 7", "the previous one keeps serving"]);
    assert_eq!(notes(&user, &["app", "restart", "shop"]), "");
    assert_eq!(user.ok(&["app", "rollback", "shop"]), "ok: restored version 0.0.2 of app shop as version 0.0.6\n");
    assert_eq!(served(&url), json!(["one", "1", "a=b"]));
    let table = user.ok(&["app", "versions", "shop"]);
    let rows: Vec<&str> = table.lines().collect();
    assert_has(rows[1], &["0.0.6", "serving", "rollback to 0.0.2", "abcdef0"]);
    assert_has(rows[3], &["0.0.4", "failed"]);

    user.ok(&["app", "env", "unset", "shop", "A"]);
    assert_eq!(user.json(&["app", "env", "list", "shop"]), json!([{ "name": "B", "value": "a=b", "source": "app" }]));
}

#[test]
fn dev_reads_the_env_file_and_runs_the_release_command_and_workers() {
    let mut user = ClientCommand::unconfigured(program());
    user.write("hello/server.js", server("one"));
    user.write("hello/Procfile", "release: echo migrated $C\nmail: echo working $C; exec sleep 600");
    user.write("hello/manifest.yaml", "apps: {hello: {env: {A: 'x${C}'}, secrets: B}}");
    user.write("hello/.env", "B=first secret\nC=1");
    let (mut dev, url) = develop(&mut user);
    assert_eq!(served(&url), json!(["one", "x1", "first secret"]));
    dev.wait_for("working 1");
    fs::rename(user.write("saved", "B=second secret\nC=2"), user.home().join("hello/.env")).unwrap();
    dev.wait_for("working 2");
    assert_eq!(served(&url), json!(["one", "x2", "second secret"]));
    let printed = dev.output();
    assert!(printed.matches("migrated 1").count() == 1 && !printed.contains("lacks .env"), "{printed}");
    assert!(dev.end_with(Signal::INT).success());
}

#[test]
fn an_app_may_have_only_workers() {
    let (node, user) = start();
    user.write("shop/Procfile", "bot: echo working $((1 + 1)); exec sleep 600");
    assert_eq!(user.json(&DEPLOY)["urls"], json!([]));
    user.ok(&["export", "exported"]);
    user.ok(&["deploy", "-p", "exported"]);
    user.ok(&["app", "scale", "shop", "bot=1"]);
    Background::start(&mut user.command(&["app", "logs", "shop", "-f"])).wait_for("working 2");

    println!("a site stops serving only on request");
    // The export has made the app part of this project.
    user.write("manifest.yaml", "project: {name: tester}");
    user.write("shop/site.txt", server("one"));
    user.ok(&deploy_with(&["--command", "node site.txt", "--host", "shop", "--always-on", "--min-warm", "1"]));
    assert_has(&refusal(&user, &deploy_with(&["--unset-flag", "command"])), &["--no-web"]);
    assert_eq!(visit(&url_of(&node, "shop")).0, 200);
    user.ok(&deploy_with(&["--no-web"]));
    assert_eq!(visit(&url_of(&node, "shop")).0, 404);
}

mod slow {
    use std::{
        io::{Read, Write},
        net::{Shutdown, TcpListener, TcpStream},
        thread,
        time::Duration,
    };

    use cluster_tests::wait;

    use super::*;

    fn wait_for_page(url: &str, text: &str) {
        wait::until(Duration::from_secs(60), "the version serves", || visit(url).1.contains(text));
    }

    fn processes(user: &ClientCommand) -> Value {
        let action = user.json(&["action", "get", "shop"]);
        let found = action["annotations"].as_array().unwrap().iter().find(|it| it["key"] == "whisp-processes");
        found.map_or(Value::Null, |annotation| annotation["value"].clone())
    }

    #[test]
    fn a_rollout_outlives_its_command_and_the_command_outlives_its_node() {
        let (mut node, user) = start();
        let run = |arguments: &[&str]| Background::start(&mut user.command(arguments));
        user.write("shop/server.js", server("one"));
        node.command(&["domain", "grant", "www.shop.test", "tester"]);
        let mut first = run(&deploy_with(&[
            "--host",
            "shop",
            "--domain",
            "www.shop.test",
            "--build",
            "echo step $((1 + 1)); sleep 2",
        ]));
        first.wait_for("step 2");
        drop(first);
        wait_for_page(&format!("http://www.shop.test:{}", node.address().port()), "one");

        let hanging = deploy_with(&["--drop-flags", "--release", "echo step $((1 + 1)); sleep 600"]);
        let mut interrupted = run(&hanging);
        interrupted.wait_for("step 2");
        assert_eq!(interrupted.end_with(Signal::INT).code(), Some(130));
        interrupted.wait_for("it still rolls that out");
        assert_has(&user.ok(&["app", "versions", "shop"]), &["releasing"]);
        let mut waiting = run(&["app", "env", "set", "shop", "A=1"]);
        waiting.wait_for("Waiting for the rollout of shop 0.0.2");
        user.ok(&["app", "abort", "shop"]);
        assert!(waiting.wait().success(), "{}", waiting.output());

        let mut watching = run(&hanging);
        watching.wait_for("step 2");
        node.kill();
        watching.wait_for("Retrying");
        node.start_again();
        watching.wait_for("the previous one keeps serving");
        assert_eq!(served(&url_of(&node, "shop")), json!(["one", "1", null]));
    }

    /// Returns the URL of a proxy that turns the response to a rollout's request into 504.
    fn proxy_that_times_out(node: &TestNode) -> String {
        let (listener, address) = (TcpListener::bind("127.0.0.1:0").unwrap(), node.address());
        let url = format!("http://{}", listener.local_addr().unwrap());
        let serve = move |mut client: TcpStream| -> std::io::Result<()> {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                let mut byte = [0];
                client.read_exact(&mut byte)?;
                head.extend(byte);
            }
            let head = String::from_utf8(head).unwrap();
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let mut server = TcpStream::connect(address)?;
            server.write_all(head.replacen("\r\n", "\r\nconnection: close\r\n", 1).as_bytes())?;
            std::io::copy(&mut (&client).take(length.unwrap_or(0)), &mut server)?;
            if head.contains("rollout=true") {
                server.read_exact(&mut [0])?;
                client.write_all(b"HTTP/1.1 504 Gateway Timeout\r\nconnection: close\r\n\r\n")?;
            } else {
                std::io::copy(&mut server, &mut client)?;
            }
            client.shutdown(Shutdown::Both)
        };
        thread::spawn(move || listener.incoming().for_each(|client| drop(serve(client.unwrap()))));
        url
    }

    #[test]
    fn a_proxys_timeout_is_not_taken_for_a_failure() {
        let (node, user) = start();
        let proxy = proxy_that_times_out(&node);
        user.write("shop/server.js", server("one"));
        assert_eq!(user.json(&deploy_with(&["--apihost", &proxy]))["version"], "0.0.1");
        let error = refusal(&user, &["app", "deploy", "late", "shop", "--apihost", &proxy, "--build", "sleep 600"]);
        assert_has(&error, &["may still be rolled out", "504"]);
        assert_has(&user.ok(&["app", "host", "list"]), &["late"]);
    }

    #[test]
    fn commands_belong_to_a_version_and_other_settings_stay_also_in_an_export() {
        let (_node, user) = start();
        user.write("shop/server.js", server("one"));
        user.write("shop/Procfile", "release: exit 1\nmail: ./mail\nclock: ./tick");
        let flags = "--no-release --no-worker clock --worker extra=true --always-on --close-streams --stop-grace 1500ms --task-timeout 2h";
        user.ok(&deploy_with(&flags.split(' ').collect::<Vec<_>>()));
        let expected = json!({
            "workers": { "mail": "./mail", "extra": "true" },
            "alwaysOn": true, "closeStreams": true, "stopGraceMs": 1500, "taskTimeoutMs": 7_200_000,
        });
        assert_eq!(processes(&user), expected);
        user.ok(&["export", "exported"]);
        user.ok(&["app", "delete", "shop"]);
        assert_has(&notes(&user, &["deploy", "-p", "exported"]), &["scale shop extra=1 mail=1"]);
        assert_eq!(processes(&user), expected);
        assert_eq!(user.json(&["deploy", "-p", "exported"])["changes"], json!([]));

        user.write("shop/Procfile", "");
        let flags = ["--no-close-streams", "--unset-flag", "worker=extra", "--force"];
        assert_has(&notes(&user, &deploy_with(&flags)), &["`mail` process is removed"]);
        assert_eq!(processes(&user), json!({ "alwaysOn": true, "stopGraceMs": 1500, "taskTimeoutMs": 7_200_000 }));
        user.write("manifest.yaml", "apps: {shop: {source: shop}}");
        user.ok(&["deploy", "--force"]);
        assert_eq!(processes(&user), Value::Null);
    }

    #[test]
    fn a_manifest_removes_only_its_own_variables() {
        let (node, user) = start();
        let deploy = |keys: &str| {
            user.write("manifest.yaml", format!("apps: {{shop: {{source: shop, {keys}}}}}"));
            user.json(&["deploy"])["changes"].clone()
        };
        let url = url_of(&node, "shop");
        node.api().put("/secrets/B", &json!({ "value": "secret" })).expect(200);
        user.write("shop/server.js", server("one"));
        deploy("env: {C: 1}");
        assert_eq!(notes(&user, &["app", "env", "set", "shop", "A=1", "--secret", "B"]), "");
        assert_eq!(deploy("env: {C: 1}"), json!([]));
        assert_has(&notes(&user, &["app", "env", "set", "shop", "C=2"]), &["also change C in the manifest"]);
        assert_eq!(deploy("")[0]["details"], json!(["input C"]));
        assert_eq!(served(&url), json!(["one", "1", "secret"]));
        assert_eq!(
            user.json(&["app", "env", "list", "shop"])[1],
            json!({ "name": "B", "value": null, "source": "secret" })
        );
        deploy("env: {A: 1}, secrets: B");
        deploy("");
        assert_eq!((served(&url), deploy("")), (json!(["one", null, null]), json!([])));
    }

    #[test]
    fn a_commit_selects_its_newest_version_that_served() {
        let (_node, user) = start();
        user.write("shop/server.js", server("one"));
        for commit in ["abcdef01", "abcdef01", "abcdef01-dirty"] {
            user.ok(&deploy_with(&["--commit", commit]));
        }
        refusal(&user, &deploy_with(&["--commit", "abcdef01", "--release", "false"]));
        assert_eq!(user.json(&["app", "rollback", "shop", "abcdef0"])["source"], "0.0.2");
        assert_has(&refusal(&user, &["app", "rollback", "shop", "1234567"]), &["no kept version"]);
    }

    #[test]
    fn a_400_whose_cause_cannot_be_told_gets_a_warning() {
        let (_node, user) = start();
        let handler = "(q, r) => r.writeHead(q.headers.host.startsWith('shop.') ? 200 : 400).end()";
        user.write("shop/server.js", format!("require('http').createServer({handler}).listen(process.env.PORT)"));
        assert!(!notes(&user, &DEPLOY).contains("400"));
        assert_has(&notes(&user, &["app", "deploy", "other", "shop"]), &["answered 400 to GET /", "ALLOWED_HOSTS"]);
    }
}

//! `whisp app`, and apps in `whisp deploy`, `export` and `dev`. Detection has unit tests.

mod flags;
mod operating;
mod recipe;
mod tags;
mod temporary_data;
mod variable_files;

use std::fs;

use cluster_tests::{
    background::Background,
    client::Api,
    client_command::ClientCommand,
    node::{Options, TestNode, program},
};
use serde_json::{Value, json};

/// Answers with `mark`, its variables and its files.
fn server(mark: &str) -> String {
    format!(
        "require('http').createServer((request, response) => response.end(JSON.stringify({{
            mark: '{mark}', a: process.env.A, b: process.env.B, files: require('fs').readdirSync('.').sort(),
        }}))).listen(process.env.PORT);"
    )
}

const BROKEN: &str = "console.error('no database'); process.exit(3); server.listen(process.env.PORT);";

fn start() -> (TestNode, ClientCommand) {
    let node = TestNode::start(program(), Options::default());
    let user = ClientCommand::new(&node);
    (node, user)
}

/// The status and body of `/` at `url`, which is like `http://shop.localhost:1234`.
fn visit(url: &str) -> (u16, String) {
    let host = url.strip_prefix("http://").unwrap();
    let address = format!("127.0.0.1:{}", host.split_once(':').unwrap().1).parse().unwrap();
    let reply = Api::new(address, "").with_header("host", host).get("//");
    (reply.status, reply.text)
}

#[track_caller]
fn answer(url: &str) -> Value {
    let (status, body) = visit(url);
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).unwrap()
}

fn url_of(node: &TestNode, label: &str) -> String {
    format!("http://{label}.localhost:{}", node.address().port())
}

/// Runs a command that must fail, and returns its stderr.
#[track_caller]
fn refusal(user: &ClientCommand, arguments: &[&str]) -> String {
    let finished = user.run(arguments);
    assert!(finished.code != 0 && finished.stdout.is_empty(), "{finished:#?}");
    finished.stderr
}

#[test]
fn a_folder_becomes_a_url_and_a_broken_version_changes_nothing() {
    let (node, user) = start();
    let (url, deploy) = (url_of(&node, "shop"), ["app", "deploy", "shop", "shop"]);
    user.write("shop/.env", "A=1\nB=2\n");
    user.write("shop/node_modules/left.js", "");

    println!("a first version that cannot start leaves nothing");
    user.write("shop/server.js", BROKEN);
    assert!(refusal(&user, &deploy).contains("  no database\n"));
    assert_eq!([user.json(&["action", "list"]), user.json(&["app", "host", "list"])], [json!([]), json!([])]);

    user.write("shop/server.js", server("one"));
    let finished = user.run(&[&deploy[..], &["--env-file", "shop/.env", "--memory", "300"]].concat());
    assert_eq!(finished.stdout, format!("ok: deployed version 0.0.1 of app shop\n{url}\n"), "{finished:#?}");
    for said in ["a server (`node server.js`), because server.js starts", "lacks .env", "`http.apps_domain`"] {
        assert!(finished.stderr.contains(said), "{finished:#?}");
    }
    assert_eq!(answer(&url), json!({ "mark": "one", "a": "1", "b": "2", "files": ["server.js"] }));

    println!("a later one leaves the previous version");
    user.write("shop/server.js", BROKEN);
    let error = refusal(&user, &[&deploy[..], &["--host", "other", "--env", "A=lost"]].concat());
    assert!(error.contains("no database") && error.contains("the previous one keeps serving"), "{error}");
    assert_eq!(answer(&url)["mark"], "one");

    println!("variables, limits and host names stay");
    user.write("shop/server.js", server("two"));
    let deployed = user.json(&[&deploy[..], &["--env", "B=3"]].concat());
    assert_eq!(
        (&deployed["url"], &deployed["urls"], &deployed["form"]),
        (&json!(url), &json!([url]), &json!("server"))
    );
    assert_eq!(answer(&url), json!({ "mark": "two", "a": "1", "b": "3", "files": ["server.js"] }));
    let app = user.json(&["app", "get", "shop"]);
    assert_eq!((&app["limits"]["memory"], &app["environment"]), (&json!(300), &json!(["A", "B"])));
    assert!(user.ok(&["app", "get", "shop"]).contains("COLD STARTS"));
    assert!(user.ok(&["app", "list"]).contains(&url));

    println!("a canary is counted by requests, not by records");
    user.write("shop/server.js", server("three"));
    user.ok(&[&deploy[..], &["--canary", "100"]].concat());
    (0..7).for_each(|_| assert_eq!(answer(&url)["mark"], "three"));
    assert_eq!(user.json(&["action", "canary", "show", "shop"])["versions"][0]["stats"]["activations"], 7);

    assert!(user.ok(&["app", "delete", "shop"]).contains("shop stays reserved"));
    assert_eq!(visit(&url).0, 404);
    user.ok(&deploy);
    user.ok(&["app", "delete", "shop", "--release-hosts"]);
    assert_eq!(user.json(&["app", "host", "list"]), json!([]));
}

#[test]
fn a_build_that_writes_a_server_is_a_site_only_on_request() {
    let (node, user) = start();
    let build = "mkdir -p dist/server && printf home > dist/index.html && touch dist/server/entry.mjs";
    let package = json!({ "scripts": { "build": build }, "devDependencies": { "astro": "file:astro" } });
    user.write("site/package.json", package.to_string());
    user.write("site/astro/package.json", r#"{"name": "astro", "version": "1.0.0"}"#);
    user.write("manifest.yaml", "apps: {site: {source: site}}");
    for command in [&["app", "deploy", "site", "site"][..], &["deploy"]] {
        let refused = refusal(&user, command);
        assert!(refused.contains("`dist/server/entry.mjs`, which is a sign of a server"), "{refused}");
        node.api().get("/actions/site").expect(404);
    }
    let finished =
        user.run(&["app", "deploy", "site", "site", "--static", "dist", "--memory", "512", "--min-warm", "1"]);
    assert!(finished.code == 0 && finished.stderr.contains("takes no limits or min-warm"), "{finished:#?}");
    assert_eq!(visit(&url_of(&node, "site")), (200, "home".to_owned()));
}

#[test]
fn a_variable_that_a_secret_would_replace_is_refused() {
    let (node, user) = start();
    node.api().put("/secrets/A", &json!({ "value": "secret" })).expect(200);
    user.write("shop/server.js", server("one") + "function main() {}");
    let warns = |arguments: &[&str]| {
        let finished = user.run(arguments);
        assert_eq!(finished.code, 0, "{finished:#?}");
        finished.stderr.contains("the secret A replaces the variable A")
    };
    for command in [["app", "deploy", "shop", "shop"], ["action", "update", "plain", "shop/server.js"]] {
        assert!(!warns(&[&command[..], &["--secret", "A"]].concat()));
        for (flags, cause) in [
            (["--env", "A=1"], "the secret A would replace the variable A"),
            (["--unset-env", "A"], "--unset-secret A"),
            (["--unset-secret", "a"], "did you mean `A`?"),
            (["--env", "__OW_NAMESPACE=x"], "the host sets __OW_NAMESPACE"),
        ] {
            let refused = user.run(&[&command[..], &flags].concat());
            assert!(refused.code != 0 && refused.stderr.contains(cause), "{refused:#?}");
        }
        assert!(warns(&[&command[..], &["--env", "A=1", "--secret", "A"]].concat()));
        assert!(!warns(&[&command[..], &["--env", "A=1", "--unset-secret", "A"]].concat()));
    }
    user.write("manifest.yaml", "apps: {shop: {source: shop, env: {A: 1}, secrets: A}}");
    assert!(warns(&["deploy", "--dry-run"]));
}

#[test]
fn nothing_is_taken_from_an_action_another_app_or_another_namespace() {
    let (node, user) = start();
    let stranger = ClientCommand::with_key(&node, &node.create_user("stranger"));
    for client in [&user, &stranger] {
        client.write("site/index.html", "hello");
    }
    user.ok(&["app", "deploy", "site", "site"]);
    assert_eq!(visit(&url_of(&node, "site")), (200, "hello".to_owned()));
    assert!(refusal(&stranger, &["app", "deploy", "site", "site"]).contains("belongs to another namespace"));
    assert_eq!(stranger.json(&["action", "list"]), json!([]));

    user.write("plain.js", "function main() { return {}; }");
    user.ok(&["action", "create", "plain", "plain.js"]);
    for (arguments, cause) in [
        (&["deploy", "plain", "site"][..], "is a plain action"),
        (&["delete", "plain"], "is a plain action"),
        (&["deploy", "copy", "site", "--host", "site"], "leads to the app `site`"),
        (&["deploy", "site", "site", "--no-host"], "whisp app host remove site"),
        (&["deploy", "new", "site", "--canary", "5"], "needs an earlier version"),
        (&["deploy", "nowhere/new", "site"], "no package `nowhere`"),
        (&["deploy", "site", "site", "--memory", "256"], "runs no container"),
        (&["host", "add", "typo", "label"], "no app `typo`"),
    ] {
        let error = refusal(&user, &[&["app"], arguments].concat());
        assert!(error.contains(cause), "{error}");
    }
    assert_eq!(user.json(&["app", "get", "site"])["version"], "0.0.1");

    println!("an app without a host name stays without one");
    for flags in [&["--no-host"][..], &[]] {
        assert_eq!(user.json(&[&["app", "deploy", "copy", "site"], flags].concat())["url"], Value::Null);
    }
    assert!(refusal(&user, &["app", "host", "add", "copy", "site"]).contains("--force"));
    user.ok(&["app", "host", "add", "copy", "site", "--force"]);
    assert_eq!(user.json(&["app", "get", "copy"])["url"], url_of(&node, "site"));
}

/// Starts `whisp dev` in the folder `hello`, and returns the URL that it prints.
fn develop(user: &mut ClientCommand) -> (Background, String) {
    let temporary = user.home().join("tmp");
    fs::create_dir(&temporary).unwrap();
    user.set_variable("TMPDIR", temporary);
    let mut dev = Background::start(&mut user.command(&["dev", "-p", "hello", "--port", "0", "--dashboard-port", "0"]));
    let printed = dev.wait_for("ok: deployed hello in ");
    let url = printed.split_whitespace().find(|word| word.starts_with("http://hello.localhost:"));
    (dev, url.unwrap_or_else(|| panic!("{printed}")).to_owned())
}

#[test]
fn dev_runs_a_folder_without_a_manifest() {
    let mut user = ClientCommand::unconfigured(program());
    // Two versions cannot both listen there.
    let server = |mark| server(mark).replace("process.env.PORT", "3000");
    user.write("hello/server.js", server("one"));
    let (mut dev, url) = develop(&mut user);
    assert_eq!(answer(&url)["mark"], "one");
    let save = |text: &str| fs::rename(user.write("saved", text), user.home().join("hello/server.js")).unwrap();
    save(BROKEN);
    assert!(dev.wait_for("Waiting for a fix").contains("no database"));
    assert_eq!(answer(&url)["mark"], "one");
    save(&server("two"));
    dev.wait_for("ok: deployed hello in ");
    assert_eq!(answer(&url)["mark"], "two");
    assert!(dev.end_with(rustix::process::Signal::INT).success());
}

#[test]
fn an_app_that_its_manifest_restricts_is_not_published_by_the_other_command() {
    let (_node, user) = start();
    user.write("manifest.yaml", "apps: {admin: {source: admin, access: team}}");
    user.write("admin/index.html", "hello");
    assert!(refusal(&user, &["app", "deploy", "admin", "admin"]).contains("restricts the access"));
    assert_eq!(user.json(&["app", "list"]), json!([]));
    user.ok(&["app", "deploy", "admin", "admin", "--access", "public"]);
}

#[test]
fn a_version_that_answers_500_does_not_replace_one_that_works() {
    let (node, user) = start();
    let code = "require('http').createServer((q, r) => {
        console.log('serving with', process.env.STATUS);
        r.writeHead(q.url == '/' ? +process.env.STATUS : 200).end();
    }).listen(process.env.PORT);";
    user.write("shop/server.js", code);
    user.ok(&["app", "deploy", "shop", "shop", "--env", "STATUS=200"]);
    let refused = refusal(&user, &["app", "env", "set", "shop", "STATUS=500"]);
    assert!(refused.contains("answered 500 to GET /") && refused.contains("serving with 500"), "{refused}");
    assert_eq!(visit(&url_of(&node, "shop")).0, 200);
    user.ok(&["app", "env", "set", "shop", "STATUS=503"]);
    assert_eq!(visit(&url_of(&node, "shop")).0, 503);
}

mod slow {
    use std::process::Command;

    use super::*;

    #[test]
    fn every_template_runs() {
        let (node, user) = start();
        for template in ["hono", "fastapi", "go", "static"] {
            if template == "go" && Command::new("go").arg("version").output().is_err() {
                whisp_testkit::skip("the Go template needs `go`".to_owned());
                continue;
            }
            user.ok(&["init", template, "--template", template]);
            user.ok(&["deploy", "-p", template]);
            let (status, body) = visit(&url_of(&node, template));
            assert!(status == 200 && body.contains("Hello, world!"), "{template}: {status} {body}");
            assert_eq!(user.json(&["deploy", "-p", template])["changes"], json!([]), "{template}");
        }
    }

    #[test]
    fn a_manifest_deploys_apps_and_their_export_deploys_again() {
        let (node, user) = start();
        let manifest = "project:\n  name: shop\n  apps:\n    site: {source: site, spa: true}\n  packages:\n    \
                    back:\n      inputs: {SHARED: 1}\n      apps:\n        api:\n          source: api\n          command: B=${PORT:+set} node server.js\n          \
                    env: {A: 1.10}\n          hosts: api\n          limits: {memorySize: 300}\n";
        user.write("shop/manifest.yaml", manifest);
        user.write("shop/site/index.html", "hello");
        user.write("shop/api/server.js", server("one"));
        let (api, deploy) = (url_of(&node, "api"), ["deploy", "-p", "shop"]);
        let changed = |arguments: &[&str]| -> Value {
            let changes = user.json(arguments)["changes"].as_array().unwrap().clone();
            changes.iter().map(|change| (change["name"].as_str().unwrap(), change["details"].clone())).collect()
        };

        let printed = user.ok(&[&deploy[..], &["--dry-run"]].concat());
        assert!(printed.contains("would create app site (a static site"), "{printed}");
        assert_eq!(user.json(&["app", "host", "list"]), json!([]));
        assert!(user.ok(&deploy).contains(&api));
        let expected = json!({ "mark": "one", "a": "1.10", "b": "set", "files": ["server.js"] });
        assert_eq!(answer(&api), expected);
        assert_eq!(changed(&deploy), json!({}));

        user.write("shop/api/server.js", BROKEN);
        assert!(refusal(&user, &deploy).contains("no database"));
        assert_eq!(answer(&api), expected);
        user.write("shop/api/server.js", server("one"));
        user.write("shop/manifest.yaml", manifest.replace("hosts: api", "hosts: [api, second]"));
        assert_eq!(changed(&deploy), json!({ "back/api": ["host second"] }));
        user.write("shop/deployment.yaml", "packages: {back: {apps: {api: {env: {A: no}}}}}");
        assert_eq!(changed(&deploy), json!({ "back/api": ["input A"] }));

        user.ok(&["export", "exported"]);
        let exported = fs::read_to_string(user.home().join("exported/manifest.yaml")).unwrap();
        assert_eq!(exported.matches("SHARED").count(), 1, "{exported}");
        let undeployed = user.json(&["undeploy", "-p", "shop"]);
        assert!(undeployed["warnings"].to_string().contains("second stays reserved"), "{undeployed}");
        assert_eq!(user.json(&["app", "list"]), json!([]));
        user.ok(&["app", "host", "remove", "second"]);
        user.ok(&["deploy", "-p", "exported"]);
        assert_eq!(answer(&url_of(&node, "second"))["a"], "no");
        assert_eq!(visit(&url_of(&node, "site")), (200, "hello".to_owned()));
        assert_eq!(user.json(&["app", "get", "back/api"])["limits"]["memory"], 300);
        assert_eq!(changed(&["deploy", "-p", "exported"]), json!({}));

        user.write("other/manifest.yaml", "packages: {default: {actions: {site: {code: x, runtime: nodejs}}}}");
        assert!(refusal(&user, &["deploy", "-p", "other"]).contains("`site` is an app on the host"));
    }
}

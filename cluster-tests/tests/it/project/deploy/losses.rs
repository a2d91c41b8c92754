//! A deployment destroys no work, no other project's entity and no manual change, unless it is forced.

use std::process::Command;

use cluster_tests::{
    background::Background,
    client::Api,
    client_command::ClientCommand,
    feeds::{TestFeed, dev_options},
};
use serde_json::json;

use super::edit;
use crate::project::{changes, encrypting, object, snapshot, start};

const SHOP: &str = "project:
  name: shop
  packages:
    shop:
      inputs: {currency: EUR}
      actions:
        remind: {code: 'first()', runtime: nodejs, inputs: {days: 14}, limits: {timeout: 5000}}
      triggers:
        nightly: {feed: /whisk.system/alarms/alarm, inputs: {cron: 0 0 1 jan *}}
      rules:
        run: {trigger: nightly, action: remind}
";

/// The command must fail, name each of the `causes`, and change nothing.
#[track_caller]
fn assert_refused(user: &ClientCommand, api: &Api, arguments: &[&str], causes: &[&str]) {
    let before = snapshot(api);
    let finished = user.run(arguments);
    let is_explained = causes.iter().chain(&["--force"]).all(|cause| finished.stderr.contains(cause));
    assert!(finished.code == 1 && is_explained, "{finished:#?}");
    assert_eq!(snapshot(api), before);
}

#[test]
fn delayed_calls_and_unread_events_stop_a_deployment() {
    let (node, user) = start(dev_options());
    let api = node.api();
    let watch = "      triggers:\n        changed: {feed: /whisk.system/state/changes, inputs: {prefix: a}}";
    user.write("manifest.yaml", SHOP.replace("      triggers:", watch));
    user.ok(&["deploy"]);
    user.ok(&["action", "invoke", "shop/remind", "--delay", "14d"]);
    assert_refused(&user, &api, &["undeploy"], &["action shop/remind: 1 delayed call"]);

    edit(&user, "remind", "notify");
    assert!(user.ok(&["deploy", "--prune", "--dry-run"]).contains("loss: action shop/remind: 1 delayed call"));
    assert_eq!(user.json(&["deploy", "--prune", "--dry-run"])["dependents"][0]["reason"], "delayed-calls");
    assert_refused(&user, &api, &["deploy", "--prune"], &["action shop/remind: 1 delayed call"]);
    user.ok(&["deploy", "--prune", "--force"]);
    api.get("/actions/shop/remind").expect(404);

    user.ok(&["rule", "create", "copy", "changed", "shop/notify"]);
    node.command(&["limits", "set", "tester", "--firesPerMinute", "0"]);
    user.ok(&["state", "put", "a.1", "paid"]);
    TestFeed::existing(&node, node.key(), "changed", "state/changes").wait_for_state("paused");
    edit(&user, "prefix: a", "prefix: b");
    assert_refused(&user, &api, &["deploy"], &["trigger changed: "]);
}

#[test]
fn projects_share_a_package_but_take_nothing_over() {
    let (node, user) = start(dev_options());
    let api = node.api();
    let with_route = SHOP.replace("inputs: {days", "web: true, inputs: {days")
        + "      apis: {A: {base: {path: {remind: {method: get}}}}}\n";
    user.write("manifest.yaml", &with_route);
    user.ok(&["deploy"]);

    let blog = with_route.replace("name: shop", "name: blog").replace("remind", "publish");
    user.write("manifest.yaml", &blog);
    assert_refused(
        &user,
        &api,
        &["deploy"],
        &["trigger nightly: ", "rule run: ", "API GET /base/path: ", "project shop"],
    );
    user.write("manifest.yaml", blog.replace("nightly", "weekly").replace("run:", "post:").replace("path:", "other:"));
    assert!(changes(&user, &["deploy"]).iter().all(|change| change.starts_with("create")));
    edit(&user, "EUR", "USD");
    assert_refused(&user, &api, &["deploy"], &["package shop: "]);

    user.write("manifest.yaml", SHOP.replace("  name: shop\n", ""));
    for command in ["deploy", "undeploy"] {
        assert_refused(&user, &api, &[command], &["action shop/remind: it belongs to the project shop"]);
    }
}

#[test]
fn a_manual_change_is_kept_or_stops_the_deployment() {
    let (node, user) = start(encrypting());
    let api = node.api();
    user.write("manifest.yaml", SHOP);
    user.ok(&["deploy"]);

    println!("what the manifest does not name is kept");
    user.ok(&["action", "update", "shop/remind", "-p", "days", "14", "-p", "token", "t", "--no-check"]);
    user.ok(&["package", "update", "shop", "-p", "currency", "EUR", "-p", "region", "eu"]);
    user.ok(&["rule", "disable", "run"]);
    assert_eq!(changes(&user, &["deploy"]), [""; 0]);
    edit(&user, "days: 14", "days: 7");
    edit(&user, "EUR", "USD");
    let colleague = ["deploy", "--auth", &api.create_key("colleague", "deployer")];
    assert_eq!(
        changes(&user, &colleague),
        ["update package shop (input currency)", "update action shop/remind (input days)"]
    );
    let arguments = api.invoke("shop/remind", &json!({})).expect(200)["response"]["result"].take();
    assert_eq!(arguments, json!({ "currency": "USD", "region": "eu", "days": 7, "token": "t" }));
    assert_eq!(api.get("/rules/run").expect(200)["status"], "inactive");

    println!("what it names is not undone");
    let fix = json!({ "exec": { "kind": "nodejs:default", "code": "fixed()" }, "limits": { "timeout": 9000 } });
    api.put("/actions/shop/remind?overwrite=true", &fix).expect(200);
    user.ok(&["package", "update", "shop", "-p", "currency", "CHF", "-p", "region", "eu"]);
    user.ok(&["trigger", "update", "nightly", "-p", "cron", "0 0 1 feb *"]);
    assert_refused(&user, &api, &["deploy"], &["(input currency)", "(code, timeout)", "trigger nightly: "]);

    println!("the manifest catches up, and its later edits are ordinary");
    for [first, fixed] in [["first()", "fixed()"], ["5000", "9000"], ["USD", "CHF"], ["jan", "feb"]] {
        edit(&user, first, fixed);
    }
    user.ok(&["deploy"]);
    assert_eq!(changes(&user, &["deploy"]), [""; 0]);
    edit(&user, "fixed()", "second()");
    edit(&user, "inputs: {currency: CHF}", "inputs: {}");
    user.ok(&["deploy"]);
    assert_eq!(object(&api.get("/packages/shop").expect(200)["parameters"]).as_object().unwrap().len(), 1);

    println!("a viewer gets no fingerprint to test guesses with");
    let viewer = Api::new(node.address(), &api.create_key("viewer", "viewer"));
    let marker = object(&viewer.get("/actions/shop/remind").expect(200)["annotations"])["whisp-project"].take();
    assert_eq!(marker["written"]["input days"], "(hidden)");
}

#[test]
fn a_first_deployment_keeps_the_inputs_that_it_does_not_name() {
    let (node, user) = start(encrypting());
    let api = node.api();
    user.ok(&["package", "create", "shop", "-p", "currency", "CHF", "-p", "password", "p", "-a", "team", "t"]);
    // Its parameter `_actions` is no input.
    user.ok(&["action", "create", "shop/remind", "--sequence", "/whisk.system/utils/echo"]);
    user.write("manifest.yaml", SHOP);
    user.ok(&["deploy"]);
    let arguments = api.invoke("shop/remind", &json!({})).expect(200)["response"]["result"].take();
    assert_eq!(arguments, json!({ "currency": "EUR", "password": "p", "days": 14 }));
    assert_eq!(object(&api.get("/packages/shop").expect(200)["annotations"])["team"], "t");
    assert_eq!(changes(&user, &["deploy"]), [""; 0]);
}

#[test]
fn a_feed_that_is_only_written_again_does_not_stop_a_rollback() {
    let (_node, user) = start(dev_options());
    user.write("manifest.yaml", SHOP);
    user.ok(&["deploy"]);
    edit(&user, "days: 14", "days: 7");
    user.ok(&["deploy", "--force"]);
    user.ok(&["rollback"]);
    edit(&user, "jan", "feb");
    user.ok(&["deploy", "--force"]);
    assert!(user.run(&["rollback"]).stderr.contains("also updated feed nightly"));
}

#[test]
fn a_terminal_asks_before_an_app_is_deleted() {
    let (node, user) = start(dev_options());
    let api = node.api();
    user.write("site/index.html", "Home");
    user.write("manifest.yaml", "apps: {home: {source: site}}");
    user.ok(&["deploy"]);
    for (arguments, answer, status) in
        [("app delete home", "n", 200), ("undeploy", "\x03", 200), ("app delete home", "y", 404)]
    {
        let whisp = user.command(&Vec::from_iter(arguments.split(' ')));
        let mut python = Command::new("python3");
        python.args(["-c", "import pty, sys; sys.exit(pty.spawn(sys.argv[1:]) != 0)"]).arg(whisp.get_program());
        python.args(whisp.get_args()).env("HOME", user.home()).env_remove("WSK_CONFIG_FILE").current_dir(user.home());
        let mut terminal = Background::start(&mut python);
        terminal.wait_for("Delete the app home");
        terminal.type_line(answer);
        assert_eq!(terminal.wait().success(), status == 404, "{}", terminal.output());
        api.get("/actions/home").expect(status);
    }
}

mod slow {
    use super::*;

    #[test]
    fn an_apps_variables_and_schedules_are_not_undone() {
        let (node, user) = start(dev_options());
        let api = node.api();
        user.write("web/app.js", "");
        let app = "{source: web, kind: nodejs, command: node app.js, env: {LEVEL: info}, schedules: {a: {cron: '@yearly', command: x}}}";
        user.write("manifest.yaml", format!("project: {{name: shop, apps: {{web: {app}}}}}"));
        user.ok(&["deploy"]);
        user.ok(&["app", "env", "set", "web", "LEVEL=debug", "EXTRA=1"]);
        user.ok(&["app", "schedule", "set", "web", "a", "--cron", "@monthly"]);
        assert_refused(&user, &api, &["deploy"], &["(input LEVEL)", "its schedule a"]);

        edit(&user, "info", "debug");
        edit(&user, "@yearly", "@monthly");
        user.ok(&["deploy"]);
        edit(&user, "debug", "warn");
        edit(&user, "@monthly", "@yearly");
        user.ok(&["deploy"]);
        user.ok(&["app", "rollback", "web"]);
        edit(&user, "warn", "error");
        user.ok(&["deploy"]);
        assert_refused(&user, &api, &["app", "schedule", "remove", "web", "a"], &["would add it again"]);

        let elsewhere = ClientCommand::new(&node);
        elsewhere.write("site/index.html", "Home");
        assert_refused(&elsewhere, &api, &["app", "deploy", "web", "site"], &["it belongs to the project shop"]);
    }

    #[test]
    fn a_pause_is_not_lost_with_its_feed_and_stops_no_other_function() {
        let (node, user) = start(dev_options());
        let api = node.api();
        user.write("manifest.yaml", SHOP);
        user.ok(&["deploy"]);
        user.ok(&["rule", "create", "other", "nightly", "/whisk.system/utils/echo"]);
        assert!(user.fails(1, &["schedule", "pause", "shop/remind"]).contains("runs several functions"));
        let feed = TestFeed::existing(&node, node.key(), "nightly", "alarms/alarm");
        assert_eq!(feed.read()["status"]["active"], true);

        user.ok(&["schedule", "pause", "nightly"]);
        edit(&user, "alarms/alarm, inputs: {cron: 0 0 1 jan *}", "alarms/interval, inputs: {minutes: 60}");
        assert_refused(&user, &api, &["deploy"], &["its schedule is paused"]);
    }

    #[test]
    fn a_deployment_file_that_would_not_apply_is_refused() {
        let (_node, user) = start(dev_options());
        user.write("app/manifest.yaml", "packages: {p: {inputs: {a: 1}}}");
        user.write("deployment.yaml", "packages: {p: {inputs: {a: 2}}}");
        assert!(user.fails(1, &["deploy", "-m", "app/manifest.yaml"]).contains("--deployment"));
        user.ok(&["deploy", "--project", "app"]);
        // Now the file has a manifest of its own.
        user.write("manifest.yaml", "packages: {p: }");
        assert_eq!(changes(&user, &["deploy", "-m", "app/manifest.yaml"]), [""; 0]);
    }
}

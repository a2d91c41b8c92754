//! `whisp deploy` and `whisp undeploy`.

mod locks;
mod losses;
mod renames;

use std::process::Stdio;

use cluster_tests::{
    client::Api,
    client_command::ClientCommand,
    feeds::{TestFeed, dev_options},
};
use serde_json::{Value, json};

use super::{changes, encrypting, object, program, read_feed, snapshot, start};

const MANIFEST: &str = r#"
project:
  name: shop
  packages:
    default:
      actions:
        top: {code: "function main(a) { return a }", runtime: nodejs}
    shop:
      version: 1.10
      public: true
      inputs: {currency: EUR, rate: 0.30000000000000004}
      dependencies:
        tools: {location: /whisk.system/utils, inputs: {separator: "-"}}
      actions:
        order:
          function: order.js
          web: true
          limits: {timeout: 5000, memorySize: 128}
          annotations: {require-whisk-auth: $SECRET, web-strict: false, note: first}
          inputs:
            currency: EUR
            TOKEN: {value: $SECRET, init: true}
        packed: {function: packed, main: run, conductor: true}
        script: {function: script.sh, native: true}
        image: {docker: "example/image:1"}
      sequences:
        outer: {actions: "inner, tools/echo"}
        inner: {actions: "order, default/top", annotations: {web-strict: false}, web: raw}
      triggers:
        plain: {inputs: {n: 1}}
        yearly: {feed: /whisk.system/alarms/alarm, inputs: {cron: 0 0 1 jan *}}
      rules:
        live: {trigger: yearly, action: outer}
        paused: {trigger: plain, action: default/top, status: inactive}
      apis:
        Shop:
          store:
            orders/{id}:
              order: {method: get}
            orders:
              order: {method: post, response: json}
"#;

pub(super) fn write_project(user: &mut ClientCommand) {
    user.set_variable("SECRET", "s3cr3t-value");
    user.write("manifest.yaml", MANIFEST);
    user.write("order.js", "function main(a) { return a }");
    user.write("packed/index.js", "exports.run = (a) => a");
    user.write("script.sh", "#!/bin/sh\necho {}\n");
}

pub(super) fn edit(user: &ClientCommand, from: &str, to: &str) {
    let manifest = std::fs::read_to_string(user.home().join("manifest.yaml")).unwrap();
    assert!(manifest.contains(from), "{from}");
    user.write("manifest.yaml", manifest.replace(from, to));
}

#[test]
fn a_project_is_stored_once_and_removed_again() {
    let (node, mut user) = start(dev_options());
    let api = node.api();
    write_project(&mut user);
    let planned = changes(&user, &["deploy", "--dry-run"]);
    assert_eq!(snapshot(&api), json!({}));
    assert!(user.ok(&["deploy", "--dry-run"]).starts_with("would create package shop\n"));

    let finished = user.run(&["deploy"]);
    assert_eq!((finished.code, finished.stderr.as_str()), (0, ""));
    let printed: Vec<String> = finished.stdout.lines().map(|line| line.replacen("created", "create", 1)).collect();
    assert_eq!((planned.len(), &printed[..16]), (16, &planned[..]), "{finished:#?}");
    assert!(printed[16].starts_with("ok: 16 create in namespace tester on http://"), "{finished:#?}");
    assert!(finished.stdout.contains(&format!("http://{}/api/tester/store/orders/{{id}}\n", node.address())));
    assert!(!finished.stdout.contains("s3cr3t"));

    let stored = snapshot(&api);
    let (package, order) = (&stored["packages/shop"], &stored["actions/shop/order"]);
    assert_eq!((&package["version"], &package["publish"]), (&json!("1.10.0"), &json!(true)));
    assert_eq!(order["limits"], json!({ "timeout": 5000, "memory": 128, "logs": 10, "concurrency": 1 }));
    assert!(
        order["parameters"]
            .as_array()
            .unwrap()
            .contains(&json!({ "key": "TOKEN", "value": "s3cr3t-value", "init": true }))
    );
    assert_eq!(stored["packages/tools"]["binding"], json!({ "namespace": "whisk.system", "name": "utils" }));
    assert_eq!(stored["actions/shop/inner"]["exec"]["components"], json!(["/tester/shop/order", "/tester/top"]));
    assert_eq!(object(&stored["actions/shop/inner"]["annotations"])["raw-http"], true);
    assert_eq!(object(&stored["actions/shop/packed"]["annotations"])["conductor"], true);
    assert_eq!(stored["actions/shop/packed"]["exec"]["binary"], true);
    assert_eq!(stored["actions/shop/script"]["exec"]["image"], "openwhisk/dockerskeleton");
    assert_eq!([&stored["rules/live"]["status"], &stored["rules/paused"]["status"]], ["active", "inactive"]);
    assert_eq!(read_feed(&api, "alarms/alarm", "yearly")["config"]["cron"], "0 0 1 jan *");
    // The gateway passes the action's secret, without which its own URL refuses.
    assert_eq!(api.post("//api/tester/store/orders", &json!({ "item": 7 })).expect(200)["item"], 7);
    api.get("//api/v1/web/tester/shop/order.json").expect(401);

    let second = user.run(&["deploy", "-v"]);
    assert!(second.stdout.starts_with("ok: nothing to do, 16 unchanged"), "{second:#?}");
    assert_eq!(user.json(&["deploy"])["unchanged"], 15, "JSON counts a feed with its trigger");
    let removal = user.ok(&["undeploy", "--dry-run"]);
    assert!(removal.contains("would delete feed yearly\nwould delete trigger yearly\n"), "{removal}");
    let is_read = |line: &str| line.starts_with("GET ") || line.contains("/deployment-locks:");
    assert!(second.stderr.lines().count() > 15 && second.stderr.lines().all(is_read), "{second:#?}");
    assert_eq!(snapshot(&api), stored);

    // Neither the code nor the variable is needed to remove the project.
    let other = ClientCommand::new(&node);
    other.write("manifest.yaml", MANIFEST);
    assert_eq!(changes(&other, &["undeploy", "--dry-run"]).len(), 15);
    assert_eq!(snapshot(&api), stored);
    assert_eq!(changes(&other, &["undeploy"]).len(), 15);
    assert_eq!((snapshot(&api), api.get("/feeds").expect(200)), (json!({}), json!([])));
    assert_eq!(changes(&other, &["undeploy"]), [""; 0]);
}

#[test]
fn only_what_differs_is_written() {
    let (node, mut user) = start(dev_options());
    let api = node.api();
    write_project(&mut user);
    user.ok(&["deploy"]);
    let redeploy = |user: &ClientCommand, expected: &[&str]| {
        assert_eq!(changes(user, &["deploy"]), expected);
        assert_eq!(changes(user, &["deploy"]), [""; 0]);
    };

    user.write("packed/lib.js", "");
    edit(&user, "timeout: 5000", "timeout: 6000");
    redeploy(&user, &["update action shop/order (timeout)", "update action shop/packed (code)"]);

    user.set_variable("SECRET", "rotated");
    let action = "update action shop/order (input TOKEN, annotation require-whisk-auth)";
    redeploy(
        &user,
        &[action, "update route GET /store/orders/{id} (secret)", "update route POST /store/orders (secret)"],
    );
    api.post("//api/tester/store/orders", &json!({})).expect(200);

    // The package has an equal value.
    edit(&user, "            currency: EUR\n", "");
    redeploy(&user, &["update action shop/order (input currency)"]);
    user.write("deployment.yaml", "packages:\n  shop:\n    inputs: {currency: CHF}\n");
    redeploy(&user, &["update package shop (input currency)"]);
    assert_eq!(api.invoke("shop/order", &json!({})).expect(200)["response"]["result"]["currency"], "CHF");
    assert_eq!(changes(&user, &["deploy", "--dry-run", "--param", "n", "2"]), ["update trigger plain (input n)"]);

    // An annotation from elsewhere stays, and one that the manifest drops goes.
    let by_hand = json!({ "annotations": [{ "key": "owner", "value": "ops" }] });
    api.put("/actions/shop/order?overwrite=true", &by_hand).expect(200);
    edit(&user, ", note: first", "");
    edit(&user, ", web: raw", "");
    let sequence = "update sequence shop/inner (annotation final, annotation protect-parameters, annotation raw-http, annotation web-export)";
    redeploy(&user, &["update action shop/order (annotation note)", sequence]);
    let annotations = object(&api.get("/actions/shop/order").expect(200)["annotations"]);
    assert_eq!((&annotations["owner"], annotations.get("note")), (&json!("ops"), None));

    // What was deleted comes back, and its rule is not mistaken for a disabled one.
    api.delete("/triggers/plain").expect(200);
    redeploy(&user, &["create trigger plain", "update rule paused (trigger)"]);
    user.ok(&["trigger", "delete", "yearly", "--force"]);
    let feed = "create feed yearly (/whisk.system/alarms/alarm)";
    redeploy(&user, &["create trigger yearly", "update rule live (trigger, enable)", feed]);

    let code = json!({ "exec": { "kind": "nodejs:default", "code": "// edited" } });
    api.put("/actions/top?overwrite=true", &code).expect(200);
    let forced = changes(&user, &["deploy", "--force"]);
    assert!(forced.len() == 16 && forced.contains(&"update action top (code)".to_owned()), "{forced:?}");
}

#[test]
fn problems_in_the_manifest_and_on_the_host_are_reported_together() {
    let (node, user) = start(dev_options());
    let api = node.api();
    api.put("/triggers/taken", &json!({})).expect(200);
    api.put("/packages/plain", &json!({})).expect(200);
    let before = snapshot(&api);
    user.write(
        "manifest.yaml",
        "packages:
  fine:
    namespace: production
    dependencies:
      plain: {location: /whisk.system/utils}
      lost: {location: /whisk.system/nothing}
    actions:
      good: {code: x, runtime: nodejs}
      old: {code: x, runtime: 'nodejs:x', limits: {memorySize: 99999}}
      typo: {code: x, runtim: nodejs, inputs: {a: $UNSET}}
    sequences:
      steps: {actions: 'goood, plain/nothing'}
    triggers:
      tick: {feed: /whisk.system/alarms/cron}
  taken:
",
    );
    let finished = user.run(&["deploy", "--json"]);
    let expected = [
        "error: the project has 11 problems, so nothing was changed:",
        "manifest.yaml:3:16: this is for the namespace `production`, but the key is for `tester`",
        "manifest.yaml:5:7: `plain` is a package on the host",
        "manifest.yaml:6:24: the host has no package `/whisk.system/nothing`",
        "manifest.yaml:9:31: the host has no runtime `nodejs:x`; it has ",
        "manifest.yaml:9:64: `memorySize` is 99999 MB, and the namespace allows ",
        "manifest.yaml:10:23: unsupported key `runtim` in an action; did you mean `runtime`?",
        "manifest.yaml:10:51: the variable `UNSET` is not set",
        "manifest.yaml:12:24: neither the manifest nor the host has the action `fine/goood`; did you mean `fine/good`?",
        "manifest.yaml:12:24: neither the manifest nor the host has the action `plain/nothing`",
        "manifest.yaml:14:20: the host has no action `/whisk.system/alarms/cron`",
        "manifest.yaml:15:3: another kind of entity on the host is named `taken`",
    ];
    assert_eq!(
        (finished.code, finished.stdout.as_str(), finished.stderr.lines().count()),
        (1, "", 12),
        "{finished:#?}"
    );
    for (line, start) in finished.stderr.lines().zip(expected) {
        assert!(line.starts_with(start), "{line}");
    }
    assert_eq!(snapshot(&api), before);

    user.write("manifest.yaml", "packages:\n  fine:\n");
    assert!(user.fails(1, &["deploy", "--prune"]).contains("give that a `name`"));
    assert!(user.fails(145, &["deploy", "--auth", "00000000-0000-4000-8000-000000000000:wrong"]).contains("key"));
    assert!(user.fails(1, &["deploy", "-p", "elsewhere"]).contains("`whisp init`"));
    assert!(user.fails(1, &["deploy", "-d", "missing.yaml"]).contains("does not exist"));
    let closed = format!("http://{}", cluster_tests::node::free_address());
    assert!(
        ClientCommand::unconfigured(program())
            .fails(1, &["undeploy", "--apihost", &closed])
            .contains("no manifest.yaml")
    );
    assert!(user.fails(3, &["deploy", "--apihost", &closed]).contains(&closed));
}

#[test]
fn a_feed_is_updated_only_when_its_inputs_change() {
    let (node, user) = start(dev_options());
    let api = node.api();
    user.write(
        "manifest.yaml",
        "packages:
  default:
    triggers:
      hook: {feed: /whisk.system/webhook/receive, annotations: {note: a}}
      tick: {feed: /whisk.system/alarms/alarm, inputs: {cron: wrong}}
",
    );
    let failed = user.run(&["deploy"]);
    assert!(
        failed.code != 0 && failed.stderr.contains("after 3 of 4 changes, unable to create feed tick"),
        "{failed:#?}"
    );
    let url = |api: &Api| read_feed(api, "webhook/receive", "hook")["config"]["url"].as_str().unwrap().to_owned();
    let cron = |api: &Api| read_feed(api, "alarms/alarm", "tick")["config"]["cron"].clone();
    assert_eq!((snapshot(&api), api.get("/feeds").expect(200)), (json!({}), json!([])));

    edit(&user, "wrong", "0 0 1 feb *");
    let (printed, first_url) = (user.ok(&["deploy"]), url(&api));
    assert!(printed.contains(&format!("  hook  {first_url}")), "{printed}");

    edit(&user, "feb", "jan");
    edit(&user, "note: a", "note: b");
    assert_eq!(changes(&user, &["deploy"]), ["update trigger hook (annotation note)", "update feed tick (inputs)"]);
    assert_eq!((url(&api), cron(&api)), (first_url, json!("0 0 1 jan *")));

    // A rejected change leaves the old schedule running.
    edit(&user, "jan", "never");
    assert_ne!(user.run(&["deploy"]).code, 0);
    edit(&user, "never", "jan");
    assert_eq!((changes(&user, &["deploy"]).len(), cron(&api)), (0, json!("0 0 1 jan *")));

    edit(&user, "feed: /whisk.system/webhook/receive, ", "");
    assert_eq!(changes(&user, &["deploy"]), ["update trigger hook (annotation feed, annotation protect-parameters)"]);
    assert_eq!(api.get("/feeds").expect(200).as_array().unwrap().len(), 1);
}

#[test]
fn a_feed_action_of_the_project_gets_each_lifecycle_event() {
    let (node, user) = start(dev_options());
    user.write(
        "manifest.yaml",
        "packages:
  lib:
    inputs: {server: one}
    actions:
      changes: {code: x, runtime: nodejs, annotations: {feed: true}}
    triggers:
      changed: {feed: lib/changes, inputs: {table: a}}
",
    );
    user.ok(&["deploy"]);
    user.ok(&["deploy"]);
    edit(&user, "one", "two");
    assert_eq!(changes(&user, &["deploy"]), ["update package lib (input server)", "update feed changed (restart)"]);
    user.ok(&["undeploy"]);
    let records = cluster_tests::wait::eventually(cluster_tests::feeds::TIMEOUT, "four records", || {
        Some(node.api().all_records()).filter(|records| records.len() >= 4).ok_or("fewer")
    });
    let mut calls: Vec<&Value> = records.iter().collect();
    calls.sort_by_key(|record| record["start"].as_u64());
    let calls = calls.iter().map(|record| &record["response"]["result"]);
    let calls: Value = calls.map(|call| json!([call["lifecycleEvent"], call["triggerName"], call["table"]])).collect();
    let (create, delete) = (json!(["CREATE", "/tester/changed", "a"]), json!(["DELETE", "/tester/changed", null]));
    assert_eq!(calls, json!([create, delete, create, delete]));
}

#[test]
fn pruning_and_undeploying_spare_what_is_not_the_projects() {
    let (node, mut user) = start(dev_options());
    let api = node.api();
    write_project(&mut user);
    user.ok(&["deploy"]);
    let action = json!({ "exec": { "kind": "nodejs:default", "code": "x" } });
    api.put("/actions/shop/manual", &action).expect(200);
    user.write("other.yaml", "project:\n  name: other\n  packages:\n    default:\n      triggers: {plain: , own: }\n");
    let taken = "update trigger plain (input n, taken over from the project shop)";
    assert_eq!(changes(&user, &["deploy", "-m", "other.yaml", "--force"]), [taken, "create trigger own"]);

    let smaller = "project:
  name: shop
  packages:
    default:
      sequences:
        kept: {actions: top}
";
    user.write("smaller.yaml", smaller);
    let refused = user.fails(1, &["deploy", "-m", "smaller.yaml", "--prune"]);
    assert!(refused.contains("smaller.yaml:6:25: the action `top` would be deleted"), "{refused}");
    assert_eq!(changes(&user, &["deploy", "-m", "smaller.yaml"]), ["create sequence kept"]);
    let pruned = changes(&user, &["deploy", "--prune", "--dry-run"]);
    assert_eq!(pruned, ["update trigger plain (input n, taken over from the project other)", "delete sequence kept"]);

    let warnings = user.json(&["undeploy", "--dry-run"])["warnings"].clone();
    let kept = [
        "the trigger plain is kept, because the project other deployed it last",
        "the package shop is kept, because it still has the action shop/manual",
    ];
    assert_eq!(warnings, json!(kept));

    user.write("smaller.yaml", smaller.replace("top", "shop/manual"));
    user.ok(&["deploy", "-m", "smaller.yaml", "--prune"]);
    let left: Vec<String> = snapshot(&api).as_object().unwrap().keys().cloned().collect();
    assert_eq!(left, ["actions/kept", "actions/shop/manual", "packages/shop", "triggers/own", "triggers/plain"]);
    assert_eq!(api.get("/feeds").expect(200), json!([]));
}

#[test]
fn inputs_are_compared_with_the_stored_values_whoever_deploys() {
    for options in [dev_options(), encrypting()] {
        let (node, mut user) = start(options);
        let api = node.api();
        write_project(&mut user);
        user.ok(&["deploy"]);
        let colleague = ["deploy", "--auth", &api.create_key("colleague", "deployer")];
        assert_eq!(changes(&user, &colleague), [""; 0]);
        user.ok(&["package", "update", "tools", "-p", "separator", "+"]);
        assert!(user.fails(1, &colleague).contains("would be undone (input separator)"));
        user.ok(&["deploy", "--force"]);
        assert_eq!(changes(&user, &["deploy", "--param", "rate", "2"]), ["update package shop (input rate)"]);

        println!("neither a viewer nor another namespace gets a digest to test guesses with");
        let viewer_key = api.create_key("viewer", "viewer");
        let viewer = Api::new(node.address(), &viewer_key);
        let stranger = Api::new(node.address(), &node.create_user("stranger"));
        for path in ["packages/shop", "actions/shop/order"] {
            let path = format!("//api/v1/namespaces/tester/{path}?digests=true");
            assert_eq!(object(&viewer.get(&path).expect(200)["parameters"])["currency"], "(hidden)");
            stranger.get(&path).expect(403);
        }
        let binding = json!({ "binding": { "namespace": "tester", "name": "shop" } });
        stranger.put("/packages/bound", &binding).expect(200);
        assert!(!stranger.get("/packages/bound?digests=true").expect(200).to_string().contains("sha256"));
        let annotations = object(&api.get("/triggers/yearly").expect(200)["annotations"]);
        let digest = annotations["whisp-project"]["digest"].as_str().unwrap();
        for path in ["/triggers", "/triggers/yearly"] {
            assert!(!viewer.get(path).expect(200).to_string().contains(digest), "{path}");
        }
    }
}

#[test]
fn a_missing_or_changed_feed_is_repaired_and_an_ended_one_is_not() {
    let (node, user) = start(dev_options());
    user.write(
        "manifest.yaml",
        "packages:
  default:
    triggers:
      ended: {feed: /whisk.system/alarms/alarm, inputs: {cron: '* * * * * *', maxTriggers: 1}}
      tick: {feed: /whisk.system/alarms/alarm, inputs: {cron: 0 0 1 jan *}}
",
    );
    user.ok(&["deploy"]);
    let [ended, tick] = ["ended", "tick"].map(|name| TestFeed::existing(&node, node.key(), name, "alarms/alarm"));
    ended.wait_for_state("disabled");
    tick.succeeds("DELETE", &json!({}));
    assert_eq!(changes(&user, &["deploy"]), ["create feed tick (/whisk.system/alarms/alarm)"]);
    tick.succeeds("UPDATE", &json!({ "cron": "0 0 1 feb *" }));
    assert_eq!(changes(&user, &["deploy", "--dry-run"]), ["update feed tick (inputs)"]);
    assert!(user.fails(1, &["deploy"]).contains("a change of its feed's inputs"));
    edit(&user, "      ended:", "      # ended:");
    user.ok(&["deploy", "--force"]);
    assert_eq!(tick.read()["config"]["cron"], "0 0 1 jan *");
    assert_eq!(changes(&user, &["deploy"]), [""; 0]);
}

#[test]
fn code_that_the_host_has_lost_is_uploaded_again() {
    let (node, user) = start(dev_options());
    user.write("manifest.yaml", "packages: {default: {actions: {large: {function: large.js}}}}");
    let code = "// Large enough for a file of its own.\n".repeat(4000);
    user.write("large.js", &code);
    user.ok(&["deploy"]);
    std::fs::remove_dir_all(node.data_dir().join("blobs")).unwrap();
    assert_eq!(changes(&user, &["deploy"]), ["update action large (code)"]);
    assert_eq!(node.api().get("/actions/large").expect(200)["exec"]["code"], code);
}

#[test]
fn files_from_windows_and_a_closed_pipe_change_nothing() {
    let (node, mut user) = start(dev_options());
    write_project(&mut user);
    let manifest = MANIFEST.replace(
        r#"{code: "function main(a) { return a }", runtime: nodejs}"#,
        "\n          runtime: nodejs\n          code: |\n            // one\n            // two",
    );
    user.write("manifest.yaml", &manifest);
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    assert!(user.command(&["deploy"]).stdout(writer).stderr(Stdio::inherit()).status().unwrap().success());
    assert_eq!(node.api().get("/actions/top").expect(200)["exec"]["code"], "// one\n// two\n");

    let windows = format!("\u{feff}{}", manifest.replace('\n', "\r\n"));
    user.write("deployment.yaml", "\u{feff}packages:\r\n  shop:\r\n    inputs: {currency: EUR}\r\n");
    user.write("params.json", "\u{feff}{\r\n\t\"n\": 1\r\n}\r\n");
    user.write("order.js", "\u{feff}function main(a) { return a }");
    for bytes in [windows.encode_utf16().flat_map(u16::to_le_bytes).collect(), windows.into_bytes()] {
        user.write("manifest.yaml", bytes);
        assert_eq!(changes(&user, &["deploy", "-P", "params.json"]), [""; 0]);
    }
}

//! `whisp trigger` and `whisp rule`.

use cluster_tests::{client::rule_activations, feeds::TIMEOUT, wait};
use serde_json::{Value, json};

use super::{object, start, words};

#[test]
fn rules_connect_triggers_to_actions() {
    let (node, user) = start();
    let ok = |line: &str| user.ok(&words(line));
    ok("action create echo echo.js");
    assert_eq!(ok("trigger update tick -p a 1"), "ok: created trigger tick\n");
    assert_eq!(ok("trigger update tick -T a 2"), "ok: updated trigger tick\n");
    assert_eq!(ok("rule create run tick echo -a owner ops"), "ok: created rule run\n");
    assert_eq!(ok("rule status run"), "ok: rule run is active\n");

    let fired = ok("trigger fire tick -p b 3");
    let id = fired.strip_prefix("ok: triggered /_/tick with id ").unwrap().trim_end();
    let started = rule_activations(&node.api().record(id, TIMEOUT)).into_values().next().unwrap();
    let result = node.api().record(&started, TIMEOUT)["response"]["result"].take();
    assert_eq!((&result["a"], &result["b"]), (&json!(2), &json!(3)));

    assert_eq!(ok("rule disable run"), "ok: disabled rule run\n");
    assert_eq!(ok("rule get run -s"), "rule /tester/run\n   (status: inactive)\n");
    let idle = user.run(&words("trigger fire tick"));
    assert_eq!((idle.code, idle.stdout.as_str()), (0, "ok: triggered /_/tick\n"));
    assert!(idle.stderr.contains("no active rule"), "{idle:?}");
    assert_eq!(user.json(&words("rule enable run")), json!({ "name": "run", "status": "active" }));
    assert_eq!(user.json(&words("rule list"))[0]["status"], "active");

    ok("action create other echo.js");
    assert_eq!(ok("rule update run /tester/tick other"), "ok: updated rule run\n");
    assert_eq!(user.json(&words("rule get run action"))["name"], "other");
    assert_eq!(object(&user.json(&words("rule get run annotations"))), json!({ "owner": "ops" }));
    assert!(user.fails(144, &words("rule create bad missing echo")).contains("Unable to create rule 'bad'"));
    assert!(user.fails(149, &words("trigger update tick -F a 1")).contains("without a feed"));
    assert!(user.fails(149, &words("trigger create both -p a 1 -T b 2")).contains("Cannot combine"));
    assert_eq!(ok("rule delete run --disable"), "ok: deleted rule run\n");
    assert_eq!(ok("trigger delete tick"), "ok: deleted trigger tick\n");
    assert!(user.fails(148, &words("rule status run")).contains("Unable to get status of rule 'run'"));
}

#[test]
fn feeds_follow_the_life_of_their_trigger() {
    let (node, user) = start();
    let alarm = "//api/v1/namespaces/whisk.system/actions/alarms/alarm";
    wait::until(TIMEOUT, "the alarm feed", || node.api().get(alarm).status == 200);
    let with_cron = |line: &'static str, cron: &'static str| [words(line), vec!["cron", cron]].concat();
    let create = "trigger create yearly --feed /whisk.system/alarms/alarm -T own 1 -F";
    let feed_exists = || {
        let read = json!({ "lifecycleEvent": "READ", "triggerName": "/_/yearly", "authKey": node.key() });
        node.api().post(&format!("{alarm}?blocking=true"), &read).status == 200
    };

    let error = user.fails(246, &with_cron(create, "never"));
    assert!(error.starts_with("error: Unable to create trigger 'yearly': feed ") && error.contains("never"), "{error}");
    user.fails(148, &words("trigger create yearly --feed missing"));
    assert_eq!(user.ok(&words("trigger list")), "triggers\n");

    let created = user.ok(&with_cron(create, "0 0 1 jan *"));
    assert!(created.starts_with("ok: invoked /whisk.system/alarms/alarm with id "), "{created}");
    assert!(created.contains("}\nnext fires: ") && created.ends_with("Z\nok: created trigger yearly\n"), "{created}");
    let record: Value = serde_json::from_str(&user.ok(&words("trigger get yearly"))).unwrap();
    assert_eq!(record["response"]["result"]["config"]["cron"], "0 0 1 jan *");

    user.ok(&with_cron("trigger update yearly -a note x -p", "0 0 2 jan *"));
    user.fails(246, &with_cron("trigger update yearly -T own 2 -F", "never"));
    let trigger = user.json(&words("trigger get yearly"));
    assert_eq!(trigger["feed"]["config"]["cron"], "0 0 2 jan *");
    assert_eq!(object(&trigger["parameters"]), json!({ "own": 1 }));
    assert_eq!(object(&trigger["annotations"]), json!({ "feed": "/whisk.system/alarms/alarm", "note": "x" }));

    assert!(feed_exists());
    assert_eq!(user.json(&words("trigger delete yearly"))["name"], "yearly");
    assert!(!feed_exists());

    // A trigger outlives its feed action.
    user.ok(&words("action create own echo.js"));
    user.ok(&words("trigger create custom --feed own"));
    user.ok(&words("action delete own"));
    assert!(user.ok(&words("trigger get custom")).starts_with("ok: got trigger custom\n"));
    let deleted = user.run(&words("trigger delete custom"));
    assert!(deleted.code == 0 && deleted.stderr.starts_with("warning: unable to stop feed /_/own"), "{deleted:?}");
}

#[test]
fn a_webhook_shows_its_url_and_whether_it_is_signed() {
    let (node, user) = start();
    let feed = "//api/v1/namespaces/whisk.system/actions/webhook/receive";
    wait::until(TIMEOUT, "the webhook feed", || node.api().get(feed).status == 200);
    for line in [
        "trigger create hook --feed /whisk.system/webhook/receive",
        "trigger update hook -p token abcdef0123456789abcdef0123456789",
    ] {
        let printed = user.ok(&words(line));
        let record: Value = serde_json::from_str(&user.ok(&words("trigger get hook"))).unwrap();
        let url = record["response"]["result"]["config"]["url"].as_str().unwrap();
        assert!(printed.contains(&format!("}}\nwebhook URL: {url}\nthe webhook is unsigned: ")), "{printed}");
    }
    assert_eq!(user.json(&words("trigger update hook -p rawBody true"))["name"], "hook");
    let signed = user.ok(&words("trigger update hook -p signature github -p secret hush"));
    assert!(signed.contains("the webhook is signed: requests need a github signature\n"), "{signed}");
    user.write("manifest.yaml", "packages: {default: {triggers: {declared: {feed: /whisk.system/webhook/receive}}}}");
    let deployed = user.ok(&["deploy"]);
    assert!(deployed.contains("created feed declared (/whisk.system/webhook/receive, unsigned: "), "{deployed}");
}

#[test]
fn misspelled_settings_are_refused_with_a_suggestion_and_without_their_value() {
    let (node, user) = start();
    let feed = "//api/v1/namespaces/whisk.system/actions/webhook/receive";
    wait::until(TIMEOUT, "the webhook feed", || node.api().get(feed).status == 200);
    let trigger = "{declared: {feed: /whisk.system/webhook/receive, inputs: {secert: hush}}}";
    user.write("manifest.yaml", format!("packages: {{default: {{triggers: {trigger}}}}}"));
    user.ok(&words("trigger create hook --feed /whisk.system/webhook/receive"));
    user.ok(&words("action create echo echo.js"));
    let stored = || ["/triggers", "/feeds", "/rules", "/actions"].map(|path| node.api().get(path).expect(200));
    let before = stored();
    for (line, meant) in [
        ("trigger create other --feed /whisk.system/webhook/receive -p signingSecret hush", "secret"),
        ("trigger update hook -p rawBody true -p Secret hush", "secret"),
        ("deploy", "secret"),
        ("action create other echo.js -a retries hush", "retry"),
        ("rule create run hook echo -a orderd hush", "ordered"),
        ("action update echo -a provideState hush", "provide-state"),
    ] {
        let done = user.run(&words(line));
        assert!(done.code != 0 && done.stderr.contains(&format!("did you mean `{meant}`?")), "{done:#?}");
        assert!(!done.stdout.contains("hush") && !done.stderr.contains("hush"), "{done:#?}");
    }
    assert_eq!(stored(), before);
    assert_eq!(user.run(&words("trigger update hook -p rawBody false -a owner ops")).stderr, "");
    for flag in ["--secret", "--build-secret"] {
        let refused = user.run(&["action", "update", "echo", flag, "PASSWORD=hush"]);
        assert!(refused.code != 0 && refused.stderr.contains(flag) && !refused.stderr.contains("hush"), "{refused:#?}");
    }
}

//! Alarms on a real node. Calendars, clock changes and long outages are tested in simulated time, in `whisp-feeds`.

use cluster_tests::{
    client_command::ClientCommand,
    feeds::{TIMEOUT, TestFeed, dev_options},
    node::{TestNode, program},
    wait,
};
use serde_json::{Value, json};

fn start() -> TestNode {
    TestNode::start(program(), dev_options())
}

fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

/// Creates the feed with `parameters` of a date in the near future, and returns it. A busy machine needs a later one.
fn create_soon(feed: &TestFeed, parameters: impl Fn(i64) -> Value) -> i64 {
    for delay_ms in [1500, 6000, 30_000] {
        let date = now_ms() + delay_ms;
        let reply = feed.invoke("CREATE", &parameters(date));
        if !reply.text.contains("must be in the future") {
            let result = reply.expect(200);
            assert!(result["status"] == "success" && result["nextFires"][0].is_string(), "{result}");
            return date;
        }
    }
    panic!("each date had passed when the node read it");
}

fn reason_when_disabled(feed: &TestFeed) -> Value {
    let status = feed.wait_for_state("disabled");
    assert_eq!((&status["active"], &status["reason"]["kind"]), (&json!(false), &json!("AUTO")));
    assert_eq!(status.get("nextFire"), None);
    status["reason"]["message"].clone()
}

#[test]
fn each_kind_of_alarm_fires_and_ends() {
    let node = start();
    let api = node.api();

    let cron = TestFeed::new(&node, "cron", "alarms/alarm");
    let refused = cron.invoke("CREATE", &json!({ "cron": "0 0 1 12 *" })).expect(502);
    let cause = refused["error"]["error"].as_str().unwrap();
    assert!(cause.starts_with("cron pattern '0 0 1 12 *' is not valid: the month field takes 0 to 11"), "{cause}");
    let parameters =
        json!({ "cron": "* * * * * *", "timezone": "Asia/Kathmandu", "maxTriggers": 2, "trigger_payload": { "n": 1 } });
    cron.succeeds("CREATE", &parameters);

    let interval = TestFeed::new(&node, "interval", "alarms/interval");
    let first = create_soon(&interval, |date| json!({ "minutes": 1, "startDate": date, "stopDate": date + 59_999 }));
    let [kept, deleted, with_rules] =
        [("kept", "false"), ("deleted", "true"), ("gone", "rules")].map(|(name, delete)| {
            let feed = TestFeed::new(&node, name, "alarms/once");
            create_soon(&feed, |date| json!({ "date": date, "deleteAfterFire": delete, "trigger_payload": name }));
            feed
        });

    assert_eq!(reason_when_disabled(&cron), "Automatically disabled after reaching max triggers");
    assert_eq!(cron.payloads(), [json!({ "n": 1 }), json!({ "n": 1 })]);
    let config = json!({
        "name": "cron", "namespace": "tester", "payload": { "n": 1 }, "strict": false,
        "cron": "* * * * * *", "timezone": "Asia/Kathmandu", "maxTriggers": 2,
    });
    assert_eq!(cron.read()["config"], config);
    assert_eq!(cron.fails("UPDATE", &json!({})), "no updatable parameters were specified");
    cron.succeeds("UPDATE", &json!({ "trigger_payload": { "n": 2 } }));
    assert_eq!(cron.wait_for_fires(4)[2..], [json!({ "n": 2 }), json!({ "n": 2 })]);

    assert_eq!(reason_when_disabled(&interval), "Automatically disabled after firing last scheduled interval trigger");
    assert_eq!(interval.payloads(), [json!({ "payload": "" })]);
    assert!(interval.records()[0]["start"].as_i64().unwrap() >= first, "an alarm never fires early");

    assert_eq!(reason_when_disabled(&kept), "Automatically disabled after firing once");
    for path in ["/triggers/deleted", "/triggers/gone", "/rules/gone-rule"] {
        wait::until(TIMEOUT, &format!("{path} to be deleted"), || api.get(path).status == 404);
    }
    api.get("/rules/deleted-rule").expect(200);
    for (feed, name) in [(kept, "kept"), (deleted, "deleted"), (with_rules, "gone")] {
        assert_eq!(feed.payloads(), [json!({ "payload": name })]);
    }
}

#[test]
fn ticks_that_fall_into_an_outage_fire_after_it() {
    let mut node = start();
    let (once, cron) = (TestFeed::new(&node, "once", "alarms/once"), TestFeed::new(&node, "cron", "alarms/alarm"));
    // Any span of 3000 ms holds three whole seconds.
    let first = create_soon(&cron, |date| json!({ "cron": "* * * * * *", "startDate": date, "stopDate": date + 2999 }));
    let date = create_soon(&once, |date| json!({ "date": date }));
    node.kill();
    wait::until(TIMEOUT, "all ticks to have passed", || now_ms() > date.max(first + 3000));
    node.start_again();
    for (feed, fires) in [(once.through(&node), 1), (cron.through(&node), 3)] {
        feed.wait_for_state("disabled");
        assert_eq!((feed.payloads().len(), feed.failures().len()), (fires, 0));
    }
}

#[test]
fn a_schedule_is_explained_and_survives_update_export_and_deploy() {
    let node = start();
    let user = ClientCommand::new(&node);
    let alarm = "/whisk.system/alarms/alarm";
    let daily = TestFeed::create(&node, "daily", "alarms/alarm", &json!({ "cron": "@daily" }));
    let read = || user.json(&["trigger", "get", "yearly"])["feed"].take();
    let warning = "the cron pattern's month '1' means feb";

    let inputs = ["-p", "cron", "0 9 2 1 *", "-p", "timezone", "Asia/Tokyo", "-p", "startDate", "2100-01-01"];
    let create = [&["trigger", "create", "yearly", "--feed", alarm], &inputs[..]].concat();
    assert!(user.fails(2, &create).contains(warning));
    let created = user.run(&[&create[..], &["-p", "cronDialect", "openwhisk"]].concat());
    assert!(user.fails(2, &["trigger", "update", "daily", "-p", "cron", "0 9 3 1 *"]).contains(warning));
    let fires = "next fires: 2100-02-02T09:00:00+09:00, 2101-02-02T09:00:00+09:00, 2102-02-02T09:00:00+09:00\n";
    assert!(created.stdout.contains(fires) && created.stderr.is_empty(), "{created:#?}");
    assert_eq!(read()["status"]["nextFire"], "2100-02-02T00:00:00Z");
    let updated = user.run(&["trigger", "update", "yearly", "-p", "cronDialect", "standard"]);
    assert!(updated.stdout.contains("next fires: 2100-01-02T09") && updated.stderr.is_empty(), "{updated:#?}");
    user.ok(&["trigger", "update", "yearly", "-p", "cron", "0 9 25 12 *"]);

    let configs = || [read()["config"].take(), daily.read()["config"].take()];
    let before = configs();
    assert_eq!(before[1]["cron"], "@daily");
    user.ok(&["export", "exported"]);
    for trigger in ["daily", "yearly"] {
        user.ok(&["trigger", "delete", trigger]);
    }
    let deploy = || user.json(&["deploy", "-p", "exported"]);
    deploy();
    assert_eq!((configs(), deploy()["changes"].take()), (before, json!([])));
    let listed = node.api().get("/feeds").expect(200);
    assert_eq!(listed[1]["status"]["nextFire"], "2100-12-25T00:00:00Z");

    let triggers = json!({ "numeric": { "feed": alarm, "inputs": { "cron": "0 0 1 1 *" } } });
    user.write("manifest.yaml", json!({ "packages": { "default": { "triggers": triggers } } }).to_string());
    let deployed = user.run(&["deploy"]);
    assert!(deployed.code == 1 && deployed.stderr.contains(warning), "{deployed:#?}");
    node.api().get("/triggers/numeric").expect(404);
}

#[test]
fn a_paused_alarm_shows_its_next_tick() {
    let node = start();
    let feed = TestFeed::new(&node, "tick", "alarms/alarm");
    node.command(&["limits", "set", "tester", "--firesPerMinute", "0"]);
    feed.succeeds("CREATE", &json!({ "cron": "* * * * * *" }));
    feed.wait_for_state("paused");
    let before = now_ms();
    let next: jiff::Timestamp = feed.read()["status"]["nextFire"].as_str().unwrap().parse().unwrap();
    assert!((before..=now_ms() + 1000).contains(&next.as_millisecond()), "{next}");
}

#[test]
fn a_binding_or_the_package_limits_cron_fields() {
    let node = start();
    let feed = TestFeed::create(&node, "tick", "alarms/alarm", &json!({ "cron": "@yearly" }));
    let user = ClientCommand::new(&node);
    let message = "cron pattern is limited to 5 fields with 1 minute as the finest granularity";
    let assert_refused = |action| {
        let error = user.fails(246, &["trigger", "create", "fast", "--feed", action, "-p", "cron", "* * * * * *"]);
        assert!(error.contains(message), "{error}");
        node.api().get("/triggers/fast").expect(404);
    };
    user.ok(&["package", "bind", "/whisk.system/alarms", "coarse", "-p", "limitCronFields", "true"]);
    assert_refused("coarse/alarm");

    let operator = ClientCommand::with_key(&node, &node.create_user("whisk.system"));
    operator.ok(&["package", "update", "alarms", "--shared", "yes", "-p", "limitCronFields", "true"]);
    assert_refused("/whisk.system/alarms/alarm");
    assert_eq!(feed.fails("UPDATE", &json!({ "cron": "*/5 * * * * *" })), message);
    feed.succeeds("UPDATE", &json!({ "cron": "0 0 9 * * *" }));
}

mod slow {
    use std::{fs, os::unix::fs::symlink};

    use cluster_tests::packages;
    use whisp_testkit::skip;

    use super::*;
    use crate::clients::{User, stdout};

    const MANIFEST: &str = "
service: clock
frameworkVersion: '3'
provider: { name: openwhisk, runtime: 'nodejs:default' }
plugins: [serverless-openwhisk, ./keep-feeds.js]
package: { excludeDevDependencies: false, patterns: ['!**', handler.js] }
functions:
  tick:
    handler: handler.tick
    events:
      - schedule: { rate: 'cron(* * * * *)', max: 5, params: { job: report } }
";

    /// The workaround for a bug in `serverless-openwhisk`: the only JavaScript block of the manual's page.
    fn keep_feeds_plugin() -> &'static str {
        let (_, rest) = include_str!("../../../../docs/events/alarms.md").split_once("```js\n").unwrap();
        rest.split_once("```").unwrap().0
    }

    #[test]
    fn the_serverless_frameworks_schedule_event_is_deployed_twice_fires_and_is_removed() {
        let tools = match packages::deployment_tools() {
            Ok(folder) => folder,
            Err(why) => return skip(&why),
        };
        let (user, project) = (User::start(), tempfile::tempdir().unwrap());
        let api = user.node.api();
        fs::write(project.path().join("serverless.yml"), MANIFEST).unwrap();
        fs::write(project.path().join("handler.js"), "exports.tick = (event) => JSON.parse(event.payload);").unwrap();
        fs::write(project.path().join("keep-feeds.js"), keep_feeds_plugin()).unwrap();
        symlink(tools.join("node_modules"), project.path().join("node_modules")).unwrap();
        let serverless = |command| {
            let mut serverless = user.command(tools.join("node_modules/.bin/serverless"));
            serverless.arg(command).current_dir(project.path());
            serverless.env("OW_APIHOST", user.host()).env("OW_AUTH", user.node.key());
            stdout(serverless.env("SLS_TELEMETRY_DISABLED", "1").env("SLS_NOTIFICATIONS_MODE", "off"))
        };

        serverless("deploy");
        serverless("deploy");
        assert_eq!(api.get("/feeds").expect(200).as_array().unwrap().len(), 1);
        let record = wait::eventually(TIMEOUT, "the next full minute", || {
            let records = api.get("/activations?name=clock-dev-tick&docs=true").expect(200);
            records.get(0).cloned().ok_or("the action has not run")
        });
        assert_eq!(record["response"]["result"], json!({ "job": "report" }));

        serverless("remove");
        user.assert_namespace_is_empty();
        assert_eq!(api.get("/feeds").expect(200), json!([]));
    }
}

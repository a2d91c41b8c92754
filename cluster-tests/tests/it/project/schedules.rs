//! A function's `schedule`, and `whisp schedule` for alarms.

use std::time::Duration;

use cluster_tests::{client::Api, client_command::ClientCommand, feeds::dev_options, node::Options, wait};
use serde_json::{Value, json};

use super::start;

const TIMEOUT: Duration = Duration::from_secs(60);
const REPORT: &str = "function main(args) { return process.env.DB === 'up' ? args : { error: 'no database' }; }";

fn write(user: &ClientCommand, keys: &str) {
    user.write("report.js", REPORT);
    let action = format!("report: {{function: report.js, {keys}}}");
    user.write(
        "manifest.yaml",
        format!("project:\n  name: p\n  packages:\n    jobs:\n      actions:\n        {action}\n"),
    );
}

fn deploy(user: &ClientCommand, keys: &str) -> Value {
    write(user, keys);
    user.json(&["deploy"])
}

fn listed(api: &Api) -> Value {
    api.get("/schedules").expect(200)[0].take()
}

#[track_caller]
fn wait_for_run(api: &Api, is_wanted: impl Fn(&Value) -> bool) -> Value {
    wait::eventually(TIMEOUT, "a run", || {
        let run = listed(api)["lastRun"].take();
        if is_wanted(&run) { Ok(run) } else { Err(run) }
    })
}

#[track_caller]
fn assert_no_schedule(api: &Api) {
    for collection in ["/schedules", "/triggers", "/rules"] {
        assert_eq!(api.get(collection).expect(200), json!([]));
    }
}

#[test]
fn one_line_schedules_a_function_and_the_list_shows_its_outcome() {
    let (node, user) = start(Options::default());
    let api = node.api();
    deploy(&user, "schedule: '@yearly', retries: 1, env: {DB: down}");
    assert!(user.fails(1, &["schedule", "run", "jobs/report"]).contains("no database"));
    let failed = wait_for_run(&api, |run| run["state"] == "failed");
    assert_eq!(json!([failed["attempt"], failed["error"]]), json!([2, "no database"]));
    assert!(user.ok(&["schedule", "list"]).contains(" failed "));
    let viewer = Api::new(node.address(), &api.create_key("viewer", "viewer"));
    assert_eq!(wait_for_run(&viewer, |run| run["state"] == "failed")["error"], Value::Null);

    user.ok(&["schedule", "pause", "report"]);
    let repaired = "schedule: '*/2 * * * * *', env: {DB: up}";
    deploy(&user, repaired);
    let paused = listed(&api);
    assert_eq!(json!([paused["state"], paused["cron"], paused["nextRun"]]), json!(["paused", "*/2 * * * * *", null]));
    let manual = user.json(&["schedule", "run", "report"]);

    user.ok(&["schedule", "resume", "report"]);
    let tick = wait_for_run(&api, |run| run["state"] == "succeeded" && run["id"] != manual["id"]);
    let record = api.get(&format!("/activations/{}", tick["id"].as_str().unwrap())).expect(200);
    let planned = record["response"]["result"]["scheduledTime"].as_str().unwrap();
    assert!(planned.strip_suffix('Z').unwrap().ends_with(['0', '2', '4', '6', '8']), "{planned}");
    assert_eq!(deploy(&user, repaired)["changes"], json!([]));

    deploy(&user, "env: {DB: up}");
    assert_no_schedule(&api);
}

#[test]
fn a_schedule_can_skip_its_ticks_until_the_last_run_and_its_retries_have_ended() {
    let (node, user) = start(Options::default());
    let api = node.api();
    let schedule = "schedule: {cron: '* * * * * *', skip-if-running: true}";
    deploy(&user, &format!("{schedule}, env: {{DB: down}}, annotations: {{retry: {{max: 1, backoff: 1h}}}}"));
    let failed = wait_for_run(&api, |run| run["state"] == "retrying");
    let count = |name: &str| api.get(&format!("/activations?name={name}&count=true")).json()["activations"].as_u64();
    let fires = count("jobs.report.schedule").unwrap();
    wait::until(TIMEOUT, "two more ticks", || count("jobs.report.schedule") >= Some(fires + 2));
    assert!(user.fails(1, &["schedule", "run", "report"]).contains("the run was skipped"));
    assert_eq!(count("jobs/report"), Some(1));
    assert_eq!(api.get("/activationstats?type=trigger").expect(200)["total"]["errors"], 0);

    user.ok(&["activation", "cancel", failed["id"].as_str().unwrap()]);
    wait_for_run(&api, |run| run["state"] == "retrying" && run["id"] != failed["id"]);
}

mod slow {
    use std::fs;

    use whisp_base::clock::unix_ms;

    use super::*;

    #[test]
    fn a_schedule_is_exported_as_its_key_and_undeployed_even_without_it() {
        let (node, user) = start(Options::default());
        let api = node.api();
        let export = |folder: &str| {
            assert!(user.run(&["export", folder]).stderr.contains("`--omit pauses`"));
            user.ok(&["export", folder, "--omit", "pauses"]);
            fs::read_to_string(user.home().join(folder).join("manifest.yaml")).unwrap()
        };
        deploy(
            &user,
            "schedule: {cron: 0 0 1 1 *, timezone: Asia/Tokyo, skip-if-running: true}, retries: 2, env: {DB: up}",
        );
        let before = listed(&api);
        user.ok(&["schedule", "pause", "report"]);
        let manifest = export("copy");
        assert!(manifest.contains("cannot hold the pause") && !manifest.contains("rules:"), "{manifest}");
        assert!(manifest.contains("skip-if-running"), "{manifest}");

        user.ok(&["trigger", "update", "jobs.report.schedule", "-p", "trigger_payload", r#"{"full": true}"#]);
        let manifest = export("changed");
        assert!(manifest.contains("full") && manifest.contains("rules:"), "{manifest}");

        write(&user, "retries: 2");
        user.ok(&["undeploy"]);
        assert_no_schedule(&api);
        user.ok(&["deploy", "--manifest", "copy/manifest.yaml"]);
        assert_eq!(listed(&api), before);
        user.ok(&["schedule", "run", "report"]);
    }

    #[test]
    fn a_paused_alarm_stays_paused_when_it_changes_and_a_missed_once_still_fires() {
        let (node, user) = start(dev_options());
        let api = node.api();
        user.ok(&[
            "trigger",
            "create",
            "launch",
            "--feed",
            "/whisk.system/alarms/once",
            "-p",
            "date",
            "2090-01-01T00:00:00Z",
        ]);
        assert!(user.run(&["schedule", "run", "launch"]).stderr.contains("no active rule"));
        for rule in ["on", "off"] {
            user.ok(&["rule", "create", rule, "launch", "/whisk.system/utils/echo"]);
        }
        user.ok(&["rule", "disable", "off"]);
        user.ok(&["schedule", "pause", "launch"]);
        let date_ms = unix_ms() + 5000;
        user.ok(&["trigger", "update", "launch", "-p", "date", &date_ms.to_string()]);
        wait::until(TIMEOUT, "the date to pass", || unix_ms() > date_ms + 1000);
        let paused = listed(&api);
        assert_eq!(json!([paused["state"], paused["lastRun"]]), json!(["paused", null]));

        let other = Api::new(node.address(), &node.create_user("other"));
        assert_no_schedule(&other);
        for name in ["launch", "tester/launch", "/tester/launch", "launch:launch"] {
            other.post(&format!("/schedules?name={name}&operation=resume"), &json!({})).expect(404);
        }
        user.ok(&["schedule", "resume", "launch"]);
        wait_for_run(&api, |run| run["state"] == "succeeded");
        wait::until(TIMEOUT, "the alarm to end", || listed(&api)["state"] == "ended");
        api.post("/schedules?name=launch&operation=resume", &json!({})).expect(409);
    }
}

//! Schedules: commands of an app that alarms run as tasks.

use std::{fs, time::Duration};

use cluster_tests::{
    apps,
    client::{Api, Reply},
    client_command::ClientCommand,
    feeds::dev_options,
    node::{Options, TestNode, program},
    rollouts, wait,
};
use serde_json::{Value, json};
use whisp_base::clock::unix_ms;

const TIMEOUT: Duration = Duration::from_secs(60);
const EVERY_SECOND: &str = "* * * * * *";

fn put(api: &Api, app: &str, name: &str, cron: &str) -> Reply {
    api.put(&format!("/schedules/{app}?name={name}"), &json!({ "command": "exit 0", "cron": cron }))
}

fn names(api: &Api, app: &str) -> Value {
    api.get(&format!("/schedules/{app}")).expect(200).as_array().unwrap().iter().map(|it| it["name"].clone()).collect()
}

fn tasks(api: &Api, app: &str, schedule: &str) -> Vec<Value> {
    let listed = api.get(&format!("/tasks?app={app}&process=schedule.{schedule}&limit=200")).expect(200);
    listed.as_array().unwrap().clone()
}

#[track_caller]
fn wait_for_task(api: &Api, app: &str, schedule: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    wait::eventually(TIMEOUT, "a scheduled task", || {
        let tasks = tasks(api, app, schedule);
        tasks.iter().find(|task| is_wanted(task)).cloned().ok_or_else(|| json!(tasks))
    })
}

/// Waits until the schedule `clock` of `app` has ticked twice more, in which time any other would have ticked too.
fn wait_for_ticks(api: &Api, app: &str) {
    let before = tasks(api, app, "clock").len();
    put(api, app, "clock", EVERY_SECOND).expect(200);
    wait::until(TIMEOUT, "two ticks", || tasks(api, app, "clock").len() >= before + 2);
}

/// A node without real containers, with the app `shop`.
fn simulated() -> (TestNode, Api) {
    let node = TestNode::start(program(), dev_options());
    let api = node.api();
    apps::deploy(&api, "shop", &apps::server(&[]));
    (node, api)
}

#[test]
fn a_schedule_runs_its_command_and_skips_ticks_while_it_runs() {
    let node = TestNode::start(program(), Options::default());
    let (api, user) = (node.api(), ClientCommand::new(&node));
    apps::deploy(&api, "shop", &apps::server(&[("CODE", "7")]));
    let set = |more: &[&str]| user.ok(&[&["app", "schedule", "set", "shop", "job"], more].concat());

    let added = set(&["--cron", EVERY_SECOND, "--timeout", "10m", "--", "sleep", "600"]);
    assert!(added.contains("added the schedule job of app shop; its next run is at"), "{added}");
    let running = wait_for_task(&api, "shop", "job", |task| task["state"] == "running");
    wait_for_task(&api, "shop", "job", |task| task["state"] == "skipped");
    assert_eq!(tasks(&api, "shop", "job").iter().filter(|task| task["state"] != "skipped").count(), 1);
    assert_eq!(user.json(&["app", "schedule", "list", "shop"])[0]["lastRun"]["id"], running["id"]);

    set(&["--", "test -f app.js && exit $CODE"]);
    assert!(api.post(&format!("/activations/{}/cancel", running["id"].as_str().unwrap()), &json!({})).status < 300);
    let failed = wait_for_task(&api, "shop", "job", |task| task["state"] == "failed");
    assert_eq!((&failed["exitCode"], &failed["timeoutMs"]), (&json!(7), &json!(600_000)));

    user.ok(&["app", "schedule", "remove", "shop", "job"]);
    assert!(user.ok(&["app", "schedule", "list", "shop"]).contains("no schedules"));
}

#[test]
fn schedules_follow_a_promotion_without_its_client_and_a_rollback() {
    let (node, api) = simulated();
    let user = ClientCommand::new(&node);
    let write = |release: &str, schedules: &[(&str, &str)]| {
        let entry =
            |(name, command): &(&str, &str)| (name.to_string(), json!({ "cron": "@yearly", "command": command }));
        let schedules: Value = schedules.iter().map(entry).collect();
        user.write("web/app.js", "");
        user.write("web/Procfile", format!("web: node app.js\nrelease: {release}\n"));
        user.write(
            "manifest.yaml",
            format!("apps:\n  web:\n    source: web\n    kind: nodejs\n    schedules: {schedules}\n"),
        );
    };
    let commands = || -> Value {
        let listed = api.get("/schedules/web").expect(200);
        listed.as_array().unwrap().iter().map(|it| (it["name"].as_str().unwrap(), it["command"].clone())).collect()
    };
    // The second deployment makes no version.
    for command in ["typo", "old"] {
        write("exit 0", &[("a", command), ("b", "dropped")]);
        user.ok(&["deploy"]);
    }
    put(&api, "web", "manual", "@yearly").expect(200);
    user.ok(&["schedule", "pause", "web:a"]);
    let old = json!({ "a": "old", "b": "dropped", "manual": "exit 0" });

    write("exit 1", &[("a", "failed")]);
    assert!(user.run(&["deploy"]).stderr.contains("The release command failed"));
    assert_eq!(commands(), old);

    let gate = user.home().join("gate");
    write(&format!("until {}", gate.display()), &[("a", "new"), ("c", "added")]);
    let mut client = user.command(&["deploy"]).spawn().unwrap();
    wait::until(TIMEOUT, "the release", || api.get("/rollouts/web").expect(200)["state"] == "releasing");
    client.kill().unwrap();
    client.wait().unwrap();
    assert_eq!(commands(), old);
    fs::write(gate, "").unwrap();
    rollouts::wait_for_state(&api, "web", "succeeded");
    assert_eq!(commands(), json!({ "a": "new", "c": "added", "manual": "exit 0" }));

    user.ok(&["app", "rollback", "web"]);
    assert_eq!(commands(), old);
    assert_eq!(api.get("/schedules").expect(200)[0]["state"], "paused");
}

#[test]
fn retries_keep_their_planned_time_and_end_when_the_command_changes() {
    let (node, api) = simulated();
    let user = ClientCommand::new(&node);
    let notes = user.home().join("notes");
    let set = |command: &str| {
        let schedule = json!({ "command": command, "cron": EVERY_SECOND, "retries": 100 });
        api.put("/schedules/shop?name=job", &schedule).expect(200);
    };
    set(&format!("note {} at $WHISP_SCHEDULED_TIME; exit 1", notes.display()));
    wait_for_task(&api, "shop", "job", |task| task["attempt"] == 2 && task["state"] == "failed");
    let text = fs::read_to_string(notes).unwrap();
    let times: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("at ")).collect();
    assert!(times[0].ends_with('Z') && times[0] == times[1], "{text}");
    assert_eq!(api.get("/schedules").expect(200)[0]["lastRun"]["state"], "retrying");
    assert!(user.fails(1, &["schedule", "run", "shop"]).contains("skipped"));

    // The new command runs only if the old one's retries have ended. It is replaced in turn while it runs.
    let gate = user.home().join("gate");
    let held = format!("until {}; exit 7", gate.display());
    set(&held);
    wait_for_task(&api, "shop", "job", |task| task["command"] == held.as_str() && task["state"] == "running");
    set("exit 0");
    fs::write(gate, "").unwrap();
    wait_for_task(&api, "shop", "job", |task| task["exitCode"] == 7 && task["state"] == "failed");
    wait_for_task(&api, "shop", "job", |task| task["state"] == "succeeded");
}

mod slow {
    use super::*;

    #[test]
    fn a_paused_schedule_does_not_tick_or_catch_up() {
        let (mut node, api) = simulated();
        put(&api, "shop", "job", "@yearly").expect(200);
        api.post("/schedules?name=shop:job&operation=pause", &json!({})).expect(200);
        assert_eq!(put(&api, "shop", "job", EVERY_SECOND).expect(200)["paused"], true);
        node.kill();
        node.start_again();
        let api = node.api();
        wait_for_ticks(&api, "shop");
        wait_for_ticks(&api, "shop");
        assert!(tasks(&api, "shop", "job").is_empty());

        let resumed_ms = unix_ms();
        api.post("/schedules?name=shop:job&operation=resume", &json!({})).expect(200);
        wait_for_task(&api, "shop", "job", |task| task["state"] == "succeeded");
        let count = tasks(&api, "shop", "job").len() as u64;
        assert!(count <= unix_ms() / 1000 - resumed_ms / 1000, "{count} tasks");
    }

    #[test]
    fn declared_schedules_wait_for_a_canary_and_survive_a_backup() {
        let (mut old, api) = simulated();
        let version = |deployment: &str, cron: &str| {
            let schedules = json!([{ "name": deployment, "command": "exit 0", "cron": cron, "managed": true }]);
            let value = json!({ "deployment": deployment, "schedules": schedules });
            let mut definition = apps::server(&[]);
            definition["annotations"].as_array_mut().unwrap().push(json!({ "key": "whisp-schedules", "value": value }));
            definition
        };
        api.put("/actions/shop?overwrite=true", &version("one", "never")).expect(400);
        api.put("/actions/shop?overwrite=true", &version("one", "@yearly")).expect(200);
        api.put("/schedules/shop?name=added", &json!({ "command": "x", "cron": "@yearly", "managed": true }))
            .expect(200);
        api.put("/actions/shop?overwrite=true&canary=50", &version("two", "@yearly")).expect(200);
        assert_eq!(names(&api, "shop"), json!(["added", "one"]));
        let user = ClientCommand::new(&old);
        user.ok(&["action", "canary", "promote", "shop"]);
        assert_eq!(names(&api, "shop"), json!(["two"]));
        user.ok(&["schedule", "pause", "shop"]);

        let backup = user.home().join("backup").display().to_string();
        old.command(&["cluster", "backup", &backup]);
        old.kill();
        let mut new = TestNode::start_on(program(), dev_options(), |data_dir| {
            user.ok(&["cluster", "restore", &backup, "--data-dir", data_dir.to_str().unwrap()]);
        });
        new.use_key(old.key());
        let api = new.api();
        assert_eq!(api.get("/schedules").expect(200)[0]["state"], "paused");
        ClientCommand::new(&new).ok(&["app", "rollback", "shop"]);
        assert_eq!(names(&api, "shop"), json!(["added", "one"]));

        api.delete("/actions/shop").expect(200);
        api.put("/actions/shop", &version("one", "@yearly")).expect(200);
        assert_eq!(names(&api, "shop"), json!(["one"]));
    }

    #[test]
    fn a_tick_runs_in_the_version_that_serves() {
        let (node, api) = simulated();
        let (user, directory) = (ClientCommand::new(&node), tempfile::tempdir().unwrap());
        let notes = directory.path().join("notes");
        let command = format!("note {} start $ANSWER", notes.display());
        api.put("/schedules/shop?name=job", &json!({ "command": command, "cron": EVERY_SECOND })).expect(200);
        // Runs do not overlap, so the second from now was decided after this call began.
        let next_run = || {
            let read = || fs::read_to_string(&notes).unwrap_or_default();
            let before = read().matches("start ").count();
            wait::eventually(TIMEOUT, "two runs", || {
                let text = read();
                let mut answers = text.lines().filter_map(|line| line.strip_prefix("start "));
                answers.nth(before + 1).map(str::to_owned).ok_or("too few")
            })
        };
        for answer in ["one", "two"] {
            user.ok(&["app", "env", "set", "shop", &format!("ANSWER={answer}")]);
            assert_eq!(next_run(), answer);
        }
        user.ok(&["app", "rollback", "shop"]);
        assert_eq!(next_run(), "one");
        api.put("/actions/shop?overwrite=true&canary=100", &apps::server(&[("ANSWER", "canary")])).expect(200);
        assert_eq!(next_run(), "one");
    }

    #[test]
    fn ticks_are_skipped_until_the_first_release_has_succeeded() {
        let (_node, api) = simulated();
        let directory = tempfile::tempdir().unwrap();
        let (mut definition, gate) = (apps::server(&[]), directory.path().join("gate"));
        let release = format!("until {}", gate.display());
        let processes = json!({ "key": "whisp-processes", "value": { "release": release } });
        definition["annotations"].as_array_mut().unwrap().push(processes);
        api.put("/actions/new?rollout=true", &definition).expect(200);
        wait_for_ticks(&api, "new");
        assert!(tasks(&api, "new", "clock").iter().all(|task| task["state"] == "skipped"));
        fs::write(gate, "").unwrap();
        wait_for_task(&api, "new", "clock", |task| task["state"] == "succeeded");
    }

    #[test]
    fn a_run_that_times_out_is_retried_before_the_next_one_starts() {
        let (_node, api) = simulated();
        let never_ends = json!({ "command": "sleep infinity", "cron": EVERY_SECOND, "timeoutMs": 1000, "retries": 1 });
        api.put("/schedules/shop?name=job", &never_ends).expect(200);
        let retry = wait_for_task(&api, "shop", "job", |task| task["attempt"] == 2 && task["state"] == "timed-out");
        let mut earlier = tasks(&api, "shop", "job");
        earlier.retain(|task| task["state"] != "skipped" && task["start"].as_u64() < retry["start"].as_u64());
        assert!(matches!(&earlier[..], [first] if first["nextAttempt"] == retry["id"]), "{earlier:?}");
    }

    #[test]
    fn schedules_end_when_they_or_their_app_are_deleted() {
        let (node, api) = simulated();
        let create = |app: &str| {
            api.put("/packages/team?overwrite=true", &json!({})).expect(200);
            apps::roll_out(&api, app, &apps::server(&[])).expect(200);
        };
        let cases = [("a", "/schedules/a?name=job"), ("b", "/actions/b"), ("team/c", "/packages/team?force=true")];
        for (app, deleted) in cases {
            create(app);
            put(&api, app, "job", EVERY_SECOND).expect(200);
            wait_for_task(&api, app, "job", |task| task["state"] == "succeeded");
            api.delete(deleted).expect(200);
            create(app);
            assert_eq!(names(&api, app), json!([]));
            let count = tasks(&api, app, "job").len();
            wait_for_ticks(&api, "shop");
            assert_eq!(tasks(&api, app, "job").len(), count, "{deleted}");
        }
        // A feed that would not tick for months is removed too.
        put(&api, "shop", "rare", "@yearly").expect(200);
        let feeds = |state| node.metric(&format!(r#"whisp_feeds{{source="schedules",state="{state}"}}"#));
        wait::until(TIMEOUT, "two feeds", || feeds("active") == 2.0);
        api.delete("/actions/shop").expect(200);
        wait::until(TIMEOUT, "no feeds", || feeds("active") + feeds("suspended") == 0.0);
    }

    #[test]
    fn schedules_belong_to_the_namespace_and_end_with_its_last_user() {
        let (node, api) = simulated();
        let add_user = |name| {
            Api::new(node.address(), &node.command(&["user", "create", name, "--namespace", "tester", "--inherit"]))
        };
        put(&api, "shop", "job", EVERY_SECOND).expect(200);
        let colleague = add_user("colleague");
        node.command(&["user", "delete", "tester", "--force"]);
        wait_for_task(&colleague, "shop", "job", |task| task["subject"] == "colleague" && task["state"] == "succeeded");

        let warnings = String::from_utf8(node.try_command(&["user", "delete", "colleague"]).stderr).unwrap();
        assert!(warnings.contains("the schedules of tester/shop"), "{warnings}");
        let successor = add_user("successor");
        assert_eq!(names(&successor, "shop"), json!([]));
        wait_for_ticks(&successor, "shop");
        assert!(tasks(&successor, "shop", "job").iter().all(|task| task["subject"] != "successor"));

        node.command(&["user", "delete", "successor", "--force"]);
        node.command(&["user", "purge", "tester", "--yes"]);
        assert!(node.command(&["user", "purge", "tester"]).contains("nothing to purge"));
    }

    #[test]
    fn only_a_deployer_of_the_namespace_chooses_a_command() {
        let (node, api) = simulated();
        let with_role = |role| Api::new(node.address(), &api.create_key(role, role));
        let (deployer, invoker) = (with_role("deployer"), with_role("invoker"));
        put(&deployer, "shop", "job", "@yearly").expect(200);
        assert_eq!(api.get("/audit").text.matches("PUT schedules/shop?name=job").count(), 1);
        let before = invoker.get("/schedules/shop").expect(200);

        let other = Api::new(node.address(), &node.create_user("other"));
        let path = "//api/v1/namespaces/tester/schedules/shop?name=job";
        for client in [&invoker, &other] {
            client.put(path, &json!({ "command": "env", "cron": EVERY_SECOND })).expect(403);
            client.delete(path).expect(403);
        }
        other.get(path).expect(403);
        // There is no trigger to fire with a payload, and no feed for a feed action to update.
        for collection in ["/triggers", "/rules", "/feeds"] {
            assert_eq!(api.get(collection).expect(200), json!([]));
        }
        apps::roll_out(&other, "shop", &apps::server(&[])).expect(200);
        assert_eq!(names(&other, "shop"), json!([]));
        assert_eq!(api.get("/schedules/shop").expect(200), before);
    }

    #[test]
    fn wrong_requests_change_nothing_and_concurrent_ones_keep_the_limit() {
        let (_node, api) = simulated();
        put(&api, "shop", "job", "@yearly").expect(200);
        api.put_action("plain", "nodejs:20", "echo", Default::default());
        let misspelled = json!({ "command": "exit 0", "cron": "@daily", "retry": 1 });
        for (reply, status, text) in [
            (put(&api, "shop", "job", "61 * * * *"), 400, "cron pattern '61 * * * *' is not valid"),
            (api.put("/schedules/shop?name=job", &misspelled), 400, "unknown field `retry`"),
            (put(&api, "plain", "job", "@daily"), 400, "Only apps"),
            (put(&api, "missing", "job", "@daily"), 404, "does not exist"),
            (api.delete("/schedules/shop"), 400, "must name the schedule"),
            (api.delete("/schedules/shop?name=other"), 404, "no schedule 'other'"),
        ] {
            assert!(reply.status == status && reply.text.contains(text), "{text}: {}", reply.text);
        }
        assert_eq!(api.get("/schedules/shop").expect(200)[0]["cron"], "@yearly");

        let api = &api;
        let add_many =
            |client| (0..30).filter(|n| put(api, "shop", &format!("{client}{n}"), "@yearly").status == 200).count();
        let added: usize = std::thread::scope(|scope| {
            let clients = ["a", "b", "c", "d"].map(|client| scope.spawn(move || add_many(client)));
            clients.into_iter().map(|client| client.join().unwrap()).sum()
        });
        assert_eq!((added, names(api, "shop").as_array().unwrap().len()), (99, 100));
        assert!(put(api, "shop", "more", "@daily").text.contains("An app may have 100 schedules."));
        put(api, "shop", "job", "@daily").expect(200);
    }

    #[test]
    fn a_manifest_adds_changes_removes_and_exports_schedules() {
        let (node, api) = simulated();
        let user = ClientCommand::new(&node);
        user.write("web/app.js", "");
        let write = |schedules: &str| {
            let app = "apps:\n  web:\n    source: web\n    kind: nodejs\n    command: node app.js\n";
            user.write("manifest.yaml", format!("{app}    {schedules}\nproject: {{name: tester}}\n"));
        };
        let deploy = |schedules: &str| {
            write(schedules);
            user.json(&["deploy"])["changes"][0]["details"].clone()
        };
        let full =
            "schedules: {a: {cron: 0 0 1 1 *, command: echo $HOME, timezone: Asia/Tokyo, timeout: 90s, retries: 2}}";
        deploy(full);
        let stored = api.get("/schedules/web").expect(200);
        let settings = ["command", "timezone", "timeoutMs", "retries"].map(|member| &stored[0][member]);
        assert_eq!(json!(settings), json!(["echo $HOME", "Asia/Tokyo", 90_000, 2]));
        assert_eq!(deploy(full), Value::Null);

        user.ok(&["export", "copy"]);
        api.delete("/actions/web").expect(200);
        user.ok(&["deploy", "--manifest", "copy/manifest.yaml"]);
        assert_eq!(api.get("/schedules/web").expect(200), stored);

        deploy(full);
        let version = api.get("/apps/web").expect(200)["version"].take();
        write("schedules: {b: {cron: daily, command: x}}");
        let error = user.fails(1, &["deploy"]);
        assert!(error.contains("manifest.yaml:6") && error.contains("cron pattern 'daily'"), "{error}");
        put(&api, "web", "manual", "@yearly").expect(200);
        assert_eq!(deploy("schedules: {a: {cron: '@yearly', command: x}}"), json!(["schedule a"]));
        assert_eq!(api.get("/schedules/web").expect(200)[0]["retries"], 0);
        assert_eq!(deploy(""), json!(["schedule a removed"]));
        assert_eq!(names(&api, "web"), json!(["manual"]));
        assert_eq!(api.get("/apps/web").expect(200)["version"], version);
    }

    mod cluster {
        use cluster_tests::cluster::{Cluster, USUAL, with_config};

        use super::*;

        /// Waits until the schedule has as many tasks as ticks, which is never again after a lost or repeated one.
        fn assert_one_task_per_tick(api: &Api, first_ms: u64) {
            let ticks = || ((unix_ms() + 1000).saturating_sub(first_ms) / 1000) as usize;
            let at_least = ticks() + 2;
            wait::eventually(TIMEOUT, "one task per tick", || {
                let reply = api.get("/tasks?app=shop&process=schedule.job&limit=200");
                let count = reply.json().as_array().map(Vec::len).ok_or(reply.text)?;
                let ticks = ticks();
                assert!(count <= ticks, "{count} tasks for {ticks} ticks");
                (count == ticks && count >= at_least).then_some(()).ok_or(format!("{count} tasks for {ticks} ticks"))
            });
        }

        #[test]
        fn every_tick_becomes_one_task_when_any_node_is_killed() {
            let mut cluster = Cluster::start_like(program(), 3, with_config(USUAL));
            let api = cluster.nodes[0].api();
            apps::deploy(&api, "shop", &apps::server(&[]));
            let first_ms = put(&api, "shop", "job", EVERY_SECOND).expect(200)["nextRun"].as_u64().unwrap();
            for victim in 0..3 {
                let survivor = cluster.nodes[(victim + 1) % 3].api();
                cluster.nodes[victim].kill();
                let killed_ms = Some(unix_ms());
                assert_one_task_per_tick(&survivor, first_ms);
                let ran_since = |task: &Value| task["state"] == "succeeded" && task["start"].as_u64() > killed_ms;
                wait_for_task(&survivor, "shop", "job", ran_since);
                cluster.nodes[victim].start_again();
                cluster.settle();
            }
            assert_one_task_per_tick(&cluster.nodes[0].api(), first_ms);
        }
    }
}

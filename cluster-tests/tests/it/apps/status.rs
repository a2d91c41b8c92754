//! What the owner and the operator see of an app that fails.

use cluster_tests::{
    apps::{self, TIMEOUT, Visitor},
    client::Api,
    client_command::ClientCommand,
    cluster::{Cluster, RELAXED},
    node::{Options, TestNode, program},
    rollouts, wait,
};
use serde_json::{Value, json};

use super::logs::logging_app;

/// The app `shop`, which does not start with a wrong secret `PASSWORD` or with the variable `BROKEN`.
pub fn fragile_app() -> Value {
    let command = r#"if [ "$PASSWORD$BROKEN" = correct ]; then exec node app.js; fi
        printf '\033[31mdenied\033[0m %s\n' "$PASSWORD"; exit 3"#;
    let workers = json!({ "mail": r"printf '\033[32msending\033[0m\n'; exec sleep 600", "faulty": "exit 4" });
    let mut app = logging_app();
    app["limits"] = json!({ "memory": 128 });
    app["annotations"] = json!([
        { "key": "whisp-app", "value": { "form": "server", "command": command } },
        { "key": "whisp-processes", "value": { "workers": workers } },
        { "key": "whisp-secrets", "value": ["PASSWORD"] },
    ]);
    app
}

pub fn set_password(api: &Api, value: &str) {
    api.put("/secrets/PASSWORD?force=true", &json!({ "value": value })).expect(200);
}

/// Waits until the status of `shop` has the members of `expected`, and returns it.
#[track_caller]
fn wait_for_status(api: &Api, expected: Value) -> Value {
    wait::eventually(TIMEOUT, &expected.to_string(), || {
        let status = api.get("/apps/shop?status=true").json()["status"].take();
        let is_expected = expected.as_object().unwrap().iter().all(|(key, value)| status[key] == *value);
        if is_expected { Ok(status) } else { Err(status) }
    })
}

#[track_caller]
fn wait_for_apps_down(node: &TestNode, count: u32) {
    wait::until(TIMEOUT, &format!("{count} apps to be down"), || node.metric("whisp_apps_down") as u32 == count);
}

fn deploy(node: &TestNode) -> (Api, Visitor, ClientCommand) {
    let api = node.api();
    set_password(&api, "correct");
    apps::deploy(&api, "shop", &fragile_app());
    (api, Visitor::new(node.address(), "shop"), ClientCommand::new(node))
}

#[test]
fn an_app_that_no_longer_starts_is_shown_as_down_with_its_error() {
    let node = TestNode::start(program(), Options::default());
    let (api, shop, user) = deploy(&node);
    shop.json("/");
    let mut broken = fragile_app();
    broken["parameters"] = json!([{ "key": "BROKEN", "value": "yes" }]);
    rollouts::begin(&api, "shop", &broken);
    assert_eq!(rollouts::outcome(&api, "shop")["state"], "failed");
    wait_for_status(&api, json!({ "health": "up", "containers": 1, "memoryMb": 128, "lastError": null }));

    assert_eq!(shop.get("/exit").status(), 502);
    let crashed = wait_for_status(&api, json!({ "health": "degraded", "restarts": 1 }));
    assert!(crashed["lastError"]["message"].as_str().unwrap().contains("code 7"), "{crashed}");
    assert_eq!(node.metric("whisp_app_restarts_total") as u32, 1);

    set_password(&api, "hunter22");
    assert_eq!(shop.get("/").status(), 502);
    wait_for_apps_down(&node, 1);
    let list = user.ok(&["app", "list"]);
    assert!(list.contains("shop is down: its server does not start") && list.contains("code 3"), "{list}");
    let details = user.ok(&["app", "get", "shop"]);
    assert!(details.contains("\n  denied ***\n") && details.contains("0.0.2 failed"), "{details}");
    let app = user.json(&["app", "get", "shop"]);
    assert!(app["serving"] == "0.0.1" && !app.to_string().contains("hunter22"), "{app}");
    let minutes = app["stats"]["timeline"]["minutes"].as_array().unwrap();
    let sum = |member: &str| minutes.iter().map(|minute| minute[member].as_u64().unwrap()).sum::<u64>();
    assert_eq!((minutes.len(), sum("requests"), sum("errors")), (60, 3, 2));

    // A new app of the same name inherits nothing.
    api.delete("/actions/shop").expect(200);
    wait_for_apps_down(&node, 0);
    api.put("/actions/shop", &fragile_app()).expect(200);
    wait_for_status(&api, json!({ "health": "idle", "restarts": 0, "lastError": null }));
}

mod slow {
    use super::*;

    fn start_cluster() -> Cluster {
        Cluster::start_like(program(), 3, Options { config: RELAXED.to_owned(), ..Options::default() })
    }

    #[test]
    fn all_nodes_agree_on_the_health_and_name_a_node_that_is_down() {
        let mut cluster = start_cluster();
        let (api, shop, user) = deploy(&cluster.nodes[0]);
        set_password(&api, "hunter22");
        assert_eq!(shop.get("/").status(), 502);
        for node in &cluster.nodes {
            wait_for_status(&node.api(), json!({ "health": "down", "missingNodes": [] }));
        }
        wait_for_apps_down(&cluster.nodes[0], 1);

        // The node that has seen the failure gets no further request.
        set_password(&cluster.nodes[1].api(), "correct");
        Visitor::new(cluster.nodes[1].address(), "shop").json("/");
        for node in &cluster.nodes {
            wait_for_apps_down(node, 0);
            wait_for_status(&node.api(), json!({ "health": "degraded" }));
        }

        let name = cluster.nodes[2].status()["node_name"].as_str().unwrap().to_owned();
        cluster.nodes[2].kill();
        wait_for_status(&api, json!({ "missingNodes": [name] }));
        let warning = user.run(&["app", "list"]).stderr;
        assert!(warning.contains(&format!("did not answer: {name}")), "{warning}");
    }

    #[test]
    fn workers_and_tasks_are_shown_and_their_logs_filtered_from_any_node() {
        let cluster = start_cluster();
        let (api, shop, user) = deploy(&cluster.nodes[0]);
        shop.json("/say?text=serving");
        user.ok(&["app", "scale", "shop", "mail=2"]);
        user.ok(&["app", "run", "shop", "--", "echo", "migrating"]);
        wait_for_status(&api, json!({ "health": "up", "unfinishedTasks": 0 }));
        let task = user.json(&["app", "get", "shop"])["tasks"][0]["id"].as_str().unwrap().to_owned();
        for user in cluster.nodes.iter().map(ClientCommand::new) {
            for (flag, value, expected) in [
                ("--process", "mail", "sending\nsending\n"),
                ("--process", "mail.2", "sending\n"),
                ("--process", "web", "serving\n"),
                ("--task", task.as_str(), "migrating\n"),
            ] {
                wait::eventually(TIMEOUT, expected, || {
                    let found = user.ok(&["app", "logs", "shop", "--strip", "--search", "ing", flag, value]);
                    if found == expected { Ok(()) } else { Err(found) }
                });
            }
            let lines = user.ok(&["app", "logs", "shop", "--process", "mail.1"]);
            assert!(
                lines.contains("| sending") && lines.lines().all(|line| line.contains(" shop[mail.1] ")),
                "{lines}"
            );
        }
        // The task's record has the line too.
        assert_eq!(user.ok(&["logs", "--strip", "--search", "migrating"]), "migrating\n");
        assert_eq!(user.ok(&["logs", "--strip"]).matches("migrating").count(), 1);
        for query in ["process=web,mail", "task=1", "process=web&source=activations"] {
            api.get(&format!("/livelogs?{query}")).expect(400);
        }

        api.put("/scales/shop", &json!({ "workers": { "faulty": 1 } })).expect(200);
        wait::eventually(TIMEOUT, "the list to show the worker's error", || {
            let list = user.ok(&["app", "list"]);
            let parts = [" 2/3 ", "not all of its workers run", "faulty.1 on", "code 4"];
            if parts.iter().all(|part| list.contains(part)) { Ok(()) } else { Err(list) }
        });
    }
}

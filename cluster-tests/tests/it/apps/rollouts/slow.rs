//! Rollouts through lost connections, leaders, users and clusters, and with wrong input.

use std::{io::Write, net::TcpStream};

use base64::{Engine, engine::general_purpose::STANDARD};
use cluster_tests::{
    apps::roll_out,
    client_command::ClientCommand,
    cluster::{Cluster, RELAXED},
    rollouts::outcome,
};

use super::*;

#[track_caller]
fn assert_error(reply: &Value, cause: &str) {
    assert!(reply["error"].as_str().is_some_and(|error| error.contains(cause)), "{cause}: {reply}");
}

#[test]
fn a_rollout_ends_although_the_leader_is_killed_in_each_state() {
    let mut cluster = Cluster::start_like(program(), 3, options(RELAXED));
    let shop = Shop::holding(&["release-releasing", "web-starting", "release-cancelling"]);
    shop.deploy(&cluster.nodes[0].api(), "first", "succeeded");
    cluster.nodes[0].api().put("/hosts/shop", &json!({ "action": "shop" })).expect(200);
    let mut serving = "first";
    for (state, held) in [
        ("stored", None),
        ("releasing", Some("release-releasing")),
        ("starting", Some("web-starting")),
        ("cancelling", Some("release-cancelling")),
    ] {
        let leader = wait::eventually(TIMEOUT, "a leader", || cluster.leader_of("meta").ok_or("none"));
        let survivor = &cluster.nodes[(leader + 1) % 3];
        let (api, visitor) = (survivor.api(), Visitor::new(survivor.address(), "shop"));
        begin(&api, "shop", &shop.version(state));
        if let Some(tag) = held {
            shop.wait_for(tag);
            if state == "cancelling" {
                api.delete("/rollouts/shop").expect(202);
            }
            wait_for_state(&api, "shop", state);
        }
        cluster.nodes[leader].kill();
        held.into_iter().for_each(|tag| shop.0.release(tag));

        let rollout = outcome(&api, "shop");
        let releases = shop.starts(&format!("release-{state}"));
        match state {
            "cancelling" => assert_error(&rollout, "cancelled"),
            // The leader ran the command itself.
            "stored" | "releasing" if rollout["state"] == "failed" => assert_error(&rollout, "unknown"),
            _ => {
                assert_eq!((&rollout["state"], releases), (&json!("succeeded"), 1), "{rollout}");
                serving = state;
            }
        }
        cluster.nodes[leader].start_again();
        cluster.settle();
        assert_eq!(visitor.json("/")["V"], serving, "{rollout}");
        assert!(shop.starts(&format!("release-{state}")) <= 1, "{rollout}");
    }
    assert!(cluster.nodes[0].different_copies().is_empty());
}

#[test]
fn a_rollout_outlives_its_connection_and_a_restart_of_the_only_node() {
    let ((mut node, api, _), shop) = (start(), Shop::holding(&["release-1", "web-1"]));
    let (body, key) = (shop.version("1").to_string(), STANDARD.encode(node.key()));
    let mut connection = TcpStream::connect(node.address()).unwrap();
    let request = format!(
        "PUT /api/v1/namespaces/_/actions/shop?rollout=true HTTP/1.1\r\nhost: localhost\r\nauthorization: Basic {key}\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    connection.write_all(request.as_bytes()).unwrap();
    shop.wait_for("release-1");
    drop(connection);
    shop.0.release("release-1");
    wait_for_state(&api, "shop", "starting");
    shop.wait_for("web-1");
    node.stop();
    shop.0.release("web-1");
    node.start_again();
    wait_for_state(&node.api(), "shop", "succeeded");
    assert_eq!(shop.starts("release-1"), 1);
}

#[test]
fn a_restored_backup_does_not_run_the_release_again() {
    let ((old, api, _), shop) = (start(), Shop::holding(&["release-2"]));
    shop.deploy(&api, "1", "succeeded");
    // The backup is taken before the release starts, and the old cluster runs it afterwards.
    old.command(&["node", "drain"]);
    shop.deploy(&api, "2", "releasing");
    let client = ClientCommand::unconfigured(program());
    let file = client.home().join("backup").display().to_string();
    old.command(&["cluster", "backup", &file]);
    old.command(&["node", "undrain"]);
    shop.0.release("release-2");
    wait_for_state(&api, "shop", "succeeded");

    let mut node = TestNode::start_on(program(), options(""), |data_dir| {
        client.ok(&["cluster", "restore", "--data-dir", data_dir.to_str().unwrap(), &file]);
    });
    node.use_key(old.key());
    assert_error(&outcome(&node.api(), "shop"), "restored from a backup");
    assert_eq!(Visitor::new(node.address(), "shop").json("/")["V"], "1");
    shop.deploy(&node.api(), "3", "succeeded");
    assert_eq!(shop.starts("release-2"), 1);
}

#[test]
fn a_cancelled_release_ends_before_the_next_rollout_begins() {
    let ((_node, api, _), shop) = (start(), Shop::holding(&["release-1"]));
    begin(&api, "shop", &shop.version("1"));
    shop.wait_for("release-1");
    assert_eq!(api.delete("/rollouts/shop").expect(202)["state"], "cancelling");
    api.put("/actions/shop?overwrite=true&rollout=true", &shop.version("2")).expect(409);
    shop.0.release("release-1");
    assert_error(&outcome(&api, "shop"), "cancelled");
    api.get("/actions/shop").expect(404);
    assert_eq!(api.get("/audit").expect(200)[0]["request"], "DELETE rollouts/shop");
    shop.deploy(&api, "2", "succeeded");
    api.delete("/rollouts/shop").expect(409);
    assert_eq!(shop.starts("web-1"), 0);
}

#[test]
fn a_deleted_users_rollout_fails_and_a_purge_removes_its_outcome() {
    let ((node, _, _), shop) = (start(), Shop::holding(&["release-1"]));
    begin(&Api::new(node.address(), &node.create_user("leaver")), "shop", &shop.version("1"));
    shop.wait_for("release-1");
    node.command(&["user", "delete", "leaver", "--force"]);
    shop.0.release("release-1");
    wait::eventually(TIMEOUT, "the app to be removed", || {
        // Without --yes, it only lists.
        let left = String::from_utf8(node.try_command(&["user", "purge", "leaver"]).stdout).unwrap();
        if left.contains("rollout") && !left.contains("action") { Ok(()) } else { Err(left) }
    });
    node.command(&["user", "purge", "leaver", "--yes"]);
    Api::new(node.address(), &node.create_user("leaver")).get("/rollouts/shop").expect(404);
    assert_eq!(shop.starts("web-1"), 0);
}

#[test]
fn the_requests_of_an_older_client_keep_and_run_the_release_command() {
    let ((_node, api, visitor), shop) = (start(), Shop::holding(&[]));
    let without_settings = |label| {
        let mut body = shop.version(label);
        body["annotations"].as_array_mut().unwrap().pop();
        body
    };
    api.put("/actions/shop?rollout=true&commit=abc1234", &shop.version("1")).expect(200);
    wait_for_state(&api, "shop", "succeeded");
    api.put("/actions/shop?overwrite=true&canary=0", &without_settings("abandoned")).expect(200);
    assert_error(&api.post("/canaries/shop", &json!({ "decision": "promote" })).expect(409), "has not run");
    assert_error(&api.put("/canaries/shop", &json!({ "weight": 1 })).expect(409), "has not run");
    assert_eq!(visitor.json("/")["V"], "1");
    assert_eq!(roll_out(&api, "shop", &without_settings("2")).expect(200)["probeStatus"], 200);
    api.post("/rollouts/shop?version=0.0.3", &json!({})).expect(200);
    assert_error(&roll_out(&api, "shop", &without_settings("bad-release")).expect(502), "release command failed");

    let versions = api.get("/versions/shop?failed=true").expect(200);
    let row = |it: &Value| json!([it["version"], it["rollout"]["commit"], it["failed"]]);
    let rows: Value = versions.as_array().unwrap().iter().map(row).collect();
    assert_eq!(rows, json!([["0.0.3", null, null], ["0.0.1", "abc1234", null], ["0.0.4", null, true]]));
    assert_error(&api.post("/versions/shop", &json!({ "version": "0.0.4" })).expect(409), "failed");
    assert_eq!(api.post("/versions/shop", &json!({})).expect(200), json!({ "version": "0.0.5", "restored": "0.0.1" }));
    assert_eq!(visitor.json("/")["V"], "1");
    assert_eq!(
        ["release-1", "release-2", "release-abandoned", "web-abandoned"].map(|tag| shop.starts(tag)),
        [1, 1, 0, 0]
    );

    let site = json!({ "form": "static", "static": { "dir": "." } });
    roll_out(&api, "shop", &definition("nodejs:default", Zip::default().file("index.html", 0o644, "hi"), site))
        .expect(200);
}

#[test]
fn the_default_history_gives_way_to_a_quota() {
    let ((node, api, _), shop) = (start(), Shop::holding(&[]));
    node.command(&["limits", "quota", "tester", "--storage", "100KB"]);
    let mut large = shop.version("1");
    annotate(&mut large, "padding", json!("x".repeat(28 << 10)));
    for _ in 0..5 {
        begin(&api, "shop", &large);
        wait_for_state(&api, "shop", "succeeded");
    }
    assert_eq!(api.get("/versions/shop").expect(200).as_array().unwrap().len(), 3);
    change(&api, json!({ "operation": "rollback", "version": "0.0.3" }), "succeeded");
    annotate(&mut large, "keep-versions", json!(10));
    assert_error(&api.put("/actions/shop?overwrite=true&rollout=true", &large).expect(403), "quota");
}

#[test]
fn variables_change_without_a_release_and_wrong_requests_change_nothing() {
    let ((_node, api, visitor), shop) = (start(), Shop::holding(&[]));
    shop.deploy(&api, "1", "succeeded");
    api.put("/secrets/TOKEN", &json!({ "value": "a long secret" })).expect(200);
    change(&api, json!({ "operation": "env", "set": { "A": "1=\"2\"" }, "secrets": ["TOKEN"] }), "succeeded");
    let serving = visitor.json("/");
    assert_eq!([&serving["A"], &serving["TOKEN"], &serving["V"]], ["1=\"2\"", "a long secret", "1"]);

    change(&api, json!({ "operation": "env", "set": { "V": "bad-web" } }), "failed");
    for (body, cause) in [
        (json!({ "operation": "env" }), "Name 1 to"),
        (json!({ "operation": "env", "unset": ["B"] }), "no variable or secret"),
        (json!({ "operation": "env", "set": { "TOKEN": "a" } }), "is a secret"),
        (json!({ "operation": "env", "set": { "PORT": "1" } }), "sets the variable PORT"),
        (json!({ "operation": "env", "set": { "A": "x".repeat(64 << 10) } }), "65536 bytes"),
        (json!({ "operation": "env", "set": { "A": "" }, "unset": ["A"] }), "twice"),
        (json!({ "operation": "env", "secrets": ["MISSING"] }), "MISSING"),
        (json!({ "operation": "restart", "deployer": "user:other" }), "unknown field"),
    ] {
        assert_error(&api.put("/rollouts/shop", &body).expect(400), cause);
    }
    for query in ["rollout=true&canary=5", "rollout=true&commit=main", "rollout=true&weight=101", "weight=5"] {
        api.put(&format!("/actions/shop?overwrite=true&{query}"), &shop.version("2")).expect(400);
    }
    let misspelled = json!({ "annotations": [{ "key": "whisp-processes", "value": { "relase": "a" } }] });
    assert_error(&api.put("/actions/shop?overwrite=true", &misspelled).expect(400), "unknown field `relase`");
    let plain = json!({ "exec": { "kind": "nodejs:default", "code": "function main() {}" } });
    assert_error(&api.put("/actions/plain?rollout=true", &plain).expect(400), "must be apps");
    assert_eq!(visitor.json("/"), serving);

    change(&api, json!({ "operation": "restart" }), "succeeded");
    assert_ne!(visitor.json("/")["instance"], serving["instance"]);
    change(&api, json!({ "operation": "env", "unset": ["A", "TOKEN"] }), "succeeded");
    let serving = visitor.json("/");
    assert!(serving["A"].is_null() && serving["TOKEN"].is_null(), "{serving}");
    assert_eq!(["release-1", "release-bad-web"].map(|tag| shop.starts(tag)), [1, 0]);
}

//! What other namespaces have stored does not lead to the next user of a purged name.

use cluster_tests::client_command::ClientCommand;

use super::*;

const STEP: &str = "/carol/lib/step";
const CONDUCTOR: &str = "function main({ by }) { return by ? { params: { by } } : { action: '/carol/lib/step' }; }";
const PURGED: &str = "was purged after this reference";

/// Shares a web action that names its `author`.
fn publish(node: &TestNode, key: &str, author: &str) -> Api {
    let api = Api::new(node.address(), key);
    api.put("/packages/lib", &json!({ "publish": true })).expect(200);
    let annotations = Some(json!([{ "key": "web-export", "value": true }]));
    let code = format!("function main() {{ return {{ by: '{author}' }}; }}");
    api.put_action("lib/step", "nodejs:default", &code, ActionOptions { annotations, ..ActionOptions::default() });
    api
}

/// Creates or updates a sequence, a composition, a rule and an API, which all name [`STEP`].
fn refer(api: &Api) {
    let sequence = json!({ "exec": { "kind": "sequence", "components": [STEP] },
                           "annotations": [{ "key": "keep-versions", "value": 5 }] });
    api.put("/actions/flow?overwrite=true", &sequence).expect(200);
    let conductor = json!({ "exec": { "kind": "nodejs:default", "code": CONDUCTOR },
                            "annotations": [{ "key": "conductor", "value": true }, { "key": "keep-versions", "value": 5 }] });
    api.put("/actions/composed?overwrite=true", &conductor).expect(200);
    api.put("/rules/forward?overwrite=true", &json!({ "trigger": "/_/events", "action": STEP })).expect(200);
    let url = "https://host/api/v1/web/carol/lib/step.json";
    let operation = json!({ "operationId": "get", "x-openwhisk": { "url": url } });
    let swagger = json!({ "swagger": "2.0", "basePath": "/shop", "info": { "title": "shop", "version": "1" },
                          "paths": { "/step": { "get": operation } } });
    crate::gateway::import(api, &swagger).expect(200);
}

/// The author whose code each of the references reaches, or else what the caller is told.
fn reached(api: &Api) -> [String; 4] {
    let fire = api.post("/triggers/events", &json!({})).activation_id();
    let entry: Value = serde_json::from_str(api.record(&fire, TIMEOUT)["logs"][0].as_str().unwrap()).unwrap();
    let of_rule = entry["activationId"].as_str().map_or(entry.clone(), |id| api.record(id, TIMEOUT));
    let [flow, composed] = ["flow", "composed"].map(|name| api.invoke(name, &json!({})).text);
    [flow, composed, of_rule.to_string(), api.get("//api/tester/shop/step").text].map(|text| {
        assert!(!text.contains("writtenAt"), "{text}");
        ["first", "stranger"]
            .into_iter()
            .find(|author| text.contains(&format!("\"{author}\"")))
            .map_or(text, str::to_owned)
    })
}

/// A node whose user refers to the package of `carol`, and her client.
fn node_with_references() -> (TestNode, Api) {
    let node = TestNode::start(program(), containers::options(""));
    let carol = publish(&node, &node.create_user("carol"), "first");
    let feed = json!({ "annotations": [{ "key": "feed", "value": STEP }] });
    node.api().put("/triggers/events", &feed).expect(200);
    refer(&node.api());
    (node, carol)
}

fn give_to_a_stranger(node: &TestNode) {
    node.command(&["user", "delete", "carol"]);
    node.command(&["user", "purge", "carol", "--yes"]);
    publish(node, &node.create_user("carol"), "stranger");
}

#[track_caller]
fn assert_broken_calls(api: &Api) {
    let [flow, composed, rule, route] = reached(api);
    assert!(flow.contains(PURGED) && rule.contains(PURGED), "{flow}\n{rule}");
    assert!(composed.contains("error") && route.contains("Not found"), "{composed}\n{route}");
}

#[track_caller]
fn assert_broken(api: &Api) {
    assert_broken_calls(api);
    assert_eq!(api.get("/triggers/events").expect(200)["annotations"], json!([]), "a client would call the feed");
}

#[test]
fn stored_names_reach_an_heir_but_no_user_after_a_purge() {
    let (node, _) = node_with_references();
    let api = node.api();
    node.command(&["user", "delete", "carol"]);
    node.command(&["user", "create", "carol", "--inherit"]);
    assert_eq!(reached(&api), ["first"; 4]);

    give_to_a_stranger(&node);
    // None of these writes names the action again.
    let note = json!({ "annotations": [{ "key": "note", "value": 1 }] });
    api.put("/actions/flow?overwrite=true", &note).expect(403);
    api.put("/rules/forward?overwrite=true", &note).expect(403);
    for status in ["inactive", "active"] {
        api.post("/rules/forward", &json!({ "status": status })).expect(200);
    }
    assert!(crate::gateway::add(&api, "/shop", "GET /other", "flow", "json").text.contains("was purged"));
    assert_broken(&api);

    refer(&api);
    assert_eq!(reached(&api), ["stranger"; 4]);
    let client = ClientCommand::new(&node);
    let rollback = client.command(&["action", "rollback", "flow"]).output().unwrap();
    assert!(String::from_utf8_lossy(&rollback.stderr).contains(PURGED), "{rollback:?}");
    assert!(client.fails(147, &["action", "rollback", "composed"]).contains("was purged"));
}

/// A manifest whose entities call `step`, an action of `package`, and have the annotation `note`.
fn write_project(client: &ClientCommand, package: &str, note: u32) {
    let step = format!("{package}/step");
    client.write("composed.js", CONDUCTOR.replace(STEP, &step));
    let operation =
        json!({ "operationId": "get", "x-openwhisk": { "url": format!("https://host/api/v1/web{step}.json") } });
    let swagger = json!({ "swagger": "2.0", "basePath": "/shop", "info": { "title": "shop", "version": "1" },
                          "paths": { "/step": { "get": operation } } });
    client.write("shop.json", swagger.to_string());
    let entities = json!({
        "dependencies": { "bound": { "location": package } },
        "actions": { "composed": { "function": "composed.js", "conductor": true, "annotations": { "note": note } } },
        "sequences": { "flow": { "actions": step, "annotations": { "note": note } } },
        "triggers": { "events": {} },
        "rules": { "forward": { "trigger": "events", "action": step, "annotations": { "note": note } } },
    });
    let manifest = json!({ "project": { "name": "shop", "config": "shop.json", "packages": { "default": entities } } });
    client.write("manifest.yaml", format!("{manifest:#}"));
}

/// A node whose user has deployed a project that calls the package of `carol`, which a stranger has now.
fn node_with_dead_project() -> (TestNode, ClientCommand) {
    let node = TestNode::start(program(), containers::options(""));
    publish(&node, &node.create_user("carol"), "first");
    let client = ClientCommand::new(&node);
    write_project(&client, "/carol/lib", 1);
    client.ok(&["deploy"]);
    give_to_a_stranger(&node);
    (node, client)
}

#[test]
fn only_the_commands_that_a_deployment_names_accept_the_next_user() {
    let (node, client) = node_with_dead_project();
    let api = node.api();
    let refusal = |arguments: &[&str]| {
        let finished = client.run(arguments);
        assert!(finished.code != 0 && finished.stderr.matches("was purged").count() == 5, "{finished:#?}");
        finished.stderr
    };
    refusal(&["deploy"]);
    write_project(&client, "/carol/lib", 2);
    refusal(&["deploy", "--dry-run"]);
    let problems = refusal(&["deploy"]);
    for original in ["flow", "composed"] {
        assert!(client.fails(1, &["action", "create", "copy", original, "--copy"]).contains("was purged"));
    }
    let export = client.run(&["export", "exported", "--omit", "entities"]);
    assert_eq!((export.code, export.stderr.matches("was left out").count()), (0, 5), "{export:#?}");
    client.ok(&["deploy", "exported"]);
    assert_broken_calls(&api);
    api.get("/packages/bound").expect(403);

    for rest in problems.split("its new user with `").skip(1) {
        for command in rest.split('`').next().unwrap().split(" && ") {
            let (command, file) = command.split_once(" > ").unwrap_or((command, "output"));
            client.write(file, client.ok(&command.split(' ').skip(1).collect::<Vec<_>>()));
        }
    }
    client.ok(&["deploy"]);
    assert_eq!(reached(&api), ["stranger"; 4]);
    api.get("/packages/bound").expect(200);
    client.ok(&["action", "create", "copy", "flow", "--copy"]);
}

#[test]
fn a_deployment_may_replace_the_purged_namespace() {
    let (node, client) = node_with_dead_project();
    publish(&node, &node.create_user("david"), "first");
    write_project(&client, "/david/lib", 1);

    // The undoing of a failed deployment must not write the old names again.
    let manifest = std::fs::read_to_string(client.home().join("manifest.yaml")).unwrap();
    let mut failing: Value = serde_json::from_str(&manifest).unwrap();
    let feed = "function main() { return { error: 'no' }; }";
    node.api().put_action("feed", "nodejs:default", feed, ActionOptions::default());
    failing["project"]["packages"]["default"]["triggers"]["failing"] = json!({ "feed": "feed" });
    client.write("manifest.yaml", format!("{failing:#}"));
    let failed = client.run(&["deploy"]);
    assert!(failed.code != 0 && failed.stderr.contains("flow was not restored"), "{failed:#?}");
    assert!(!reached(&node.api()).contains(&"stranger".to_owned()));

    client.write("manifest.yaml", manifest);
    client.ok(&["deploy"]);
    assert_eq!(reached(&node.api()), ["first"; 4]);
}

mod slow {
    use std::{fs, os::unix::fs::PermissionsExt};

    use cluster_tests::{gate, maps, node::Options};
    use protocol::messages;

    use super::*;
    use crate::upgrade::fixture::Fixture;

    #[test]
    fn stored_names_stay_broken_after_a_restart_and_a_restore() {
        let (node, _) = node_with_references();
        give_to_a_stranger(&node);
        let expected = json!({ "key": node.key() });
        let fixture = Fixture::capture(node, expected).opened_with(containers::options(""));
        for start in [Fixture::start_on_data_dir, Fixture::start_on_backup] {
            let node = start(&fixture);
            assert_broken(&node.api());
            refer(&node.api());
            assert_eq!(reached(&node.api()), ["stranger"; 4]);
        }
    }

    #[test]
    fn a_dead_letter_is_not_redriven_to_the_next_user() {
        let (node, carol) = node_with_references();
        let annotations = Some(json!([{ "key": "retry", "value": { "max": 0 } }]));
        let options = ActionOptions { annotations, ..ActionOptions::default() };
        carol.put_action("lib/step", "nodejs:default", "function main() { return { error: 'no' }; }", options);
        let api = node.api();
        let id = api.post("//api/v1/namespaces/carol/actions/lib/step", &json!({})).activation_id();
        wait::until(TIMEOUT, "the dead letter", || api.get(&format!("/dead-letters/{id}")).status == 200);
        give_to_a_stranger(&node);
        let redrive = api.post(&format!("/dead-letters/{id}/redrive"), &json!({}));
        assert!(redrive.status == 403 && redrive.text.contains(PURGED), "{}", redrive.text);
    }

    #[test]
    fn a_map_is_not_rerun_with_the_next_users_action() {
        let (node, carol) = node_with_references();
        let code = "function main() { return { error: 'no' }; }";
        carol.put_action("lib/step", "nodejs:default", code, ActionOptions::default());
        let api = node.api();
        let id = maps::start(&api, &json!({ "action": STEP, "inputs": [{}] }));
        maps::wait_for_end(&api, &id);
        let rerun = || api.post(&format!("/maps/{id}/rerun"), &json!({}));
        rerun().expect(202);
        maps::wait_for_end(&api, &id);

        give_to_a_stranger(&node);
        let refusal = rerun();
        assert!(refusal.status == 403 && refusal.text.contains(PURGED), "{}", refusal.text);
    }

    #[test]
    fn a_queued_call_does_not_reach_the_next_user() {
        /// More than a node resolves ahead of a free container.
        const QUEUED: usize = 20;
        let node = TestNode::start(program(), Options { memory: "256MB", ..containers::options("") });
        publish(&node, &node.create_user("carol"), "first");
        let api = node.api();
        // This activation takes all of the node's memory.
        let hold = format!("{}const main = () => gate().then(() => ({{}}))", gate::NODEJS);
        api.put_action("hold", "nodejs:default", &hold, ActionOptions::default());
        api.fire("hold", &json!({}));
        gate::wait_for(&node, 1);
        let call = || api.post("//api/v1/namespaces/carol/actions/lib/step", &json!({})).activation_id();
        let queued = [(); QUEUED].map(|()| call());
        give_to_a_stranger(&node);
        gate::open(&node);

        let result = |id: String| api.record(&id, TIMEOUT)["response"]["result"].take();
        let (results, removed) = (queued.map(result), json!({ "error": messages::ACTION_REMOVED }));
        assert!(results.contains(&removed), "{results:?}");
        assert!(results.iter().all(|result| *result == removed || result["by"] == "first"), "{results:?}");
        assert_eq!(result(call())["by"], "stranger");
    }

    #[test]
    fn a_name_without_leftovers_needs_no_purge_and_ends_references_too() {
        let node = TestNode::start(program(), containers::options(""));
        let api = node.api();
        node.create_user("carol");
        let annotations = Some(json!([{ "key": "conductor", "value": true }]));
        api.put_action(
            "composed",
            "nodejs:default",
            CONDUCTOR,
            ActionOptions { annotations, ..ActionOptions::default() },
        );
        node.command(&["user", "delete", "carol"]);
        publish(&node, &node.create_user("carol"), "stranger");
        let text = api.invoke("composed", &json!({})).text;
        assert!(!text.contains("stranger"), "{text}");
    }

    #[test]
    fn a_name_that_a_setting_still_has_is_refused() {
        let provider = "[[sso.providers]]\nname = 'ci'\nissuer = 'https://127.0.0.1:1'\naudience = 'whisp'\n\
                        rules = [{ claims = { sub = 'old-team' }, namespace = 'carol', role = 'deployer' }]";
        let folder = tempfile::tempdir().unwrap();
        fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let folders = format!("host_folders.models = {{ path = {:?}, namespaces = ['carol'] }}", folder.path());
        for (setting, config) in [("sso.providers", provider), ("host_folders", &folders)] {
            let node = TestNode::start(program(), containers::options(config));
            node.create_user("carol");
            node.command(&["user", "delete", "carol"]);
            let (code, _, error) = run(&node, &["user", "create", "carol"]);
            assert!(code == 1 && error.contains(setting), "{error}");
            node.command(&["user", "create", "carol", "--inherit"]);
        }
    }
}

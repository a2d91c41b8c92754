//! Rollouts and changed secrets try an app's processes first.

use cluster_tests::{apps::Visitor, rollouts, workers::wait_until_settled};

use super::*;

const SERVER: &str = r#"
const { DB } = process.env;
if (DB === "breaks-server") throw new Error(`cannot reach ${DB}`);
const instance = require("node:crypto").randomUUID();
require("node:http").createServer((_, response) => response.end(JSON.stringify({ DB, instance }))).listen(process.env.PORT);
"#;
const PROCFILE: &str = "web: node server.js\nworker: test $DB != breaks-worker && exec sleep 3600\n";

/// With trials of their real length, which a failing process needs on a busy machine.
fn options(memory: &'static str) -> Options {
    Options { environment: Vec::new(), ..simulated(memory) }
}

fn with_running_worker(api: &Api, definition: &Value) {
    deploy(api, definition);
    scale(api, 1).expect(200);
    wait_until_settled(api, "shop", 1);
}

#[track_caller]
fn assert_fails(api: &Api, definition: &Value, texts: &[&str]) {
    rollouts::begin(api, "shop", definition);
    let rollout = rollouts::wait_for_state(api, "shop", "failed").to_string();
    assert!(texts.iter().all(|text| rollout.contains(text)), "{rollout}");
}

#[test]
fn a_rollout_fails_if_its_workers_do_not_fit_or_start() {
    let node = TestNode::start(program(), options("1GB"));
    let api = node.api();
    let broken = with_worker("echo mistake; exit 3");
    let mut only_workers = broken.clone();
    only_workers["annotations"][0]["value"] = json!({ "form": "server", "noWeb": true });
    assert_fails(&api, &only_workers, &["exited with code 3"]);

    // A worker whose count is 0 is not tried.
    deploy(&api, &broken);
    with_running_worker(&api, &with_worker(IDLE));
    assert_fails(&api, &broken, &["The worker `worker` exited with code 3", "mistake"]);

    scale(&api, 2).expect(200);
    let large = definition(&json!({ "release": "exit 0", "workers": { "worker": IDLE }, "workerMemoryMb": 300 }));
    assert_fails(&api, &large, &["at 300 MB each, the nodes have room for 1 of 2"]);
    assert_eq!(api.get("/tasks?app=shop").expect(200), json!([]), "the release command must not run");
    assert_eq!(wait_until_settled(&api, "shop", 2)["health"], "up");

    assert!(ClientCommand::new(&node).run(&["export", "copy"]).stderr.contains("`--omit workers`"));
    let exported = ClientCommand::new(&node).run(&["export", "copy", "--omit", "workers"]);
    assert!(exported.stderr.contains("`whisp app scale shop worker=2`"), "{exported:#?}");
}

#[test]
fn a_secret_is_tried_before_it_is_stored() {
    let node = TestNode::start(program(), Options::default());
    let (api, user, visitor) = (node.api(), ClientCommand::new(&node), Visitor::new(node.address(), "shop"));
    let set = |value: &str, flags: &[&str]| -> (bool, String) {
        let input = std::fs::File::open(user.write("value", value)).unwrap();
        let output = user.command(&[&["secret", "set", "DB"], flags].concat()).stdin(input).output().unwrap();
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    };
    let accepted = (true, String::new());
    assert_eq!(set("first", &[]), accepted);
    user.write("shop/server.js", SERVER);
    user.write("shop/Procfile", PROCFILE);
    user.ok(&["app", "deploy", "shop", "shop", "--secret", "DB"]);
    assert_eq!(set("second", &["--check"]), accepted);
    scale(&api, 1).expect(200);
    let state = || (visitor.json("/"), wait_until_settled(&api, "shop", 1)["workers"].take());
    let before = state();

    assert_eq!(set("second", &[]), accepted);
    let (is_set, said) = set("breaks-server", &[]);
    assert!(!is_set && said.contains("app shop does not start") && said.contains("cannot reach ***"), "{said}");
    assert!(said.contains("--force"), "{said}");
    let refusal = api.put("/secrets/DB", &json!({ "value": "breaks-server" })).expect(409).to_string();
    assert!(refusal.contains("The app shop does not start") && !refusal.contains("breaks-server"), "{refusal}");
    user.write(".env", "DB=breaks-worker\nOTHER=1\n");
    let refused = user.run(&["secret", "import", ".env"]);
    assert!(refused.code == 1 && refused.stderr.contains("The worker `worker` exited"), "{refused:#?}");
    assert_eq!(api.get("/secrets").expect(200).as_array().unwrap().len(), 1);
    assert_eq!(state(), before);
    assert_eq!(wait_until_settled(&api, "shop", 1)["health"], "up");

    let (is_set, said) = set("breaks-server", &["--force"]);
    assert!(is_set && said.contains("warning: app shop does not start"), "{said}");
    assert_eq!(visitor.get("/").status(), 502);
}

mod slow {
    use cluster_tests::cluster::Cluster;

    use super::*;

    #[test]
    fn a_worker_stops_for_the_trial_on_a_small_node() {
        let node = TestNode::start(program(), options("576MB"));
        let api = node.api();
        with_running_worker(&api, &with_worker(IDLE));
        assert_fails(&api, &with_worker("exit 3"), &["exited with code 3"]);
        wait_until_settled(&api, "shop", 1);

        // The second worker has no room in either version.
        scale(&api, 2).expect(200);
        deploy(&api, &definition(&json!({ "release": "exit 0", "workers": { "worker": IDLE } })));
        wait_for_workers(&node, 1, 1);
    }

    #[test]
    fn a_worker_that_tolerates_no_second_copy_still_deploys() {
        let node = TestNode::start(program(), Options::default());
        let api = node.api();
        let singleton = with_worker("test $WHISP_PROCESS = worker.1 && sleep 6 && echo steady && exec sleep 3600");
        with_running_worker(&api, &singleton);
        wait_for_lines(&api, "steady", 1);
        deploy(&api, &singleton);
    }

    #[test]
    fn the_capacities_of_nodes_add_up_and_a_peer_runs_the_trial() {
        let cluster = Cluster::start_like(program(), 3, options("1GB"));
        let api = cluster.nodes[0].api();
        let version = |memory_mb: u32| {
            let processes = json!({ "workers": { "worker": "sleep 1; exit $CODE" }, "workerMemoryMb": memory_mb });
            let mut body = definition(&processes);
            body["annotations"].as_array_mut().unwrap().push(json!({ "key": "whisp-secrets", "value": ["CODE"] }));
            body
        };
        api.put("/secrets/CODE", &json!({ "value": "0" })).expect(200);
        deploy(&api, &version(256));
        scale(&api, 4).expect(200);
        assert_fails(&api, &version(384), &["room for 3 of 4"]);

        cluster.nodes[0].command(&["node", "drain"]);
        let checked = api.post("/app-trials", &json!({ "secrets": { "CODE": "3" } })).expect(200);
        assert_eq!(checked["apps"][0]["cause"], "The worker `worker` exited with code 3.", "{checked}");
    }
}

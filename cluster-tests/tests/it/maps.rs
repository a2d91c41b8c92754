//! The API of maps. `map_versions` and `map_failover` test their versions and the loss of nodes.

use std::time::Duration;

use cluster_tests::{
    client::{ActionOptions, Api},
    cluster::{Cluster, RELAXED, with_config},
    maps,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Starts the map that its argument `request` describes, and passes that argument on.
const STARTER: &str = "async function main({request}) {
    const headers = {authorization: `Basic ${btoa(process.env.__OW_API_KEY)}`, 'content-type': 'application/json',
        'x-request-id': process.env.__OW_TRANSACTION_ID};
    const body = JSON.stringify({...request, parameters: {request}});
    return (await fetch(`${process.env.__OW_API_HOST}/api/v1/namespaces/_/maps`, {method: 'POST', headers, body})).json();
}";
const REDUCER: &str = "async function main({map}) {
    const headers = {authorization: `Bearer ${process.env.__OW_STATE_TOKEN}`};
    const all = [];
    for (let next = 0; next !== null;) {
        const page = await (await fetch(`${process.env.__OW_STATE_URL}/maps/${map.id}/results?from=${next}&limit=2`, {headers})).json();
        all.push(...page.results.map(entry => entry.result));
        next = page.next;
    }
    return {all};
}";

fn node_with_starter() -> TestNode {
    let node =
        TestNode::start(program(), Options { config: "containers.prewarm = []\n".to_owned(), ..Options::default() });
    let annotations = Some(json!([{ "key": "provide-api-key", "value": true }]));
    node.api().put_action("starter", "nodejs:20", STARTER, ActionOptions { annotations, ..ActionOptions::default() });
    node
}

/// A node with the action `echo`.
fn simulated(config: &str) -> (TestNode, Api) {
    let node = TestNode::start(program(), with_config(config));
    let api = node.api();
    maps::deploy(&api, "echo", 1);
    (node, api)
}

fn statuses(api: &Api, id: &str) -> Vec<Value> {
    maps::results(api, id).iter().map(|entry| entry["status"].clone()).collect()
}

#[test]
fn an_action_starts_a_map_whose_reducer_pages_through_the_results() {
    let node = node_with_starter();
    let api = node.api();
    let square = "function main({items}) { return {results: items.map(item => item.value ** 2)} }";
    api.put_action("square", "nodejs:20", square, ActionOptions::default());
    api.put_action("collect", "nodejs:20", REDUCER, ActionOptions::default());

    let request = json!({ "action": "square", "inputs": [1, 2, 3, 4, 5], "batch": 2, "then": "collect" });
    let started = api.invoke_to_record("starter", &json!({ "request": request }));
    let status = maps::wait_for_end(&api, started["response"]["result"]["id"].as_str().expect("a map"));
    let reduced = api.record(status["thenActivationId"].as_str().expect("a reducer"), TIMEOUT);
    assert_eq!(reduced["response"]["result"], json!({ "all": [1, 4, 9, 16, 25] }));
    assert_eq!(api.all_activations().len(), 2, "the items have no records");
}

#[test]
fn a_cancellation_stops_running_items_and_a_rerun_completes_the_map() {
    let (node, api) = simulated("");
    api.put_sequence("twice", &["echo", "echo"]);
    for action in ["echo", "twice"] {
        let directory = tempfile::tempdir().unwrap();
        let gate = directory.path().join("gate");
        let request = json!({ "action": action, "inputs": maps::inputs(4, 1, &gate), "parallel": 2 });
        let keyed = api.with_header("Idempotency-Key", "k");
        let id = maps::start(&keyed, &request);
        assert_eq!(maps::start(&keyed, &request), id);
        maps::wait_for_outcomes(&api, &id, 1);
        wait::until(TIMEOUT, "two running items", || node.busy("echo") == 2);

        api.delete(&format!("/maps/{id}")).expect(409);
        api.post(&format!("/maps/{id}/cancel"), &json!({})).expect(200);
        assert_eq!(statuses(&api, &id), ["success", "skipped", "skipped", "skipped"]);
        // The action's own time limit is longer.
        wait::until(TIMEOUT / 2, "the items to stop", || node.busy("echo") == 0);

        std::fs::write(gate, "").unwrap();
        api.post(&format!("/maps/{id}/rerun"), &json!({})).expect(202);
        maps::assert_completes(&api, &id, 4, 1);
    }
    assert_eq!(api.all_activations().len(), 0);
}

/// A sequence is the second action, because its steps fail instead of its items.
#[test]
fn an_action_that_cannot_start_ends_its_map_and_costs_no_input() {
    let (_node, api) = simulated("");
    let script = json!({ "init": { "then": { "answer": { "status": 502, "body": { "error": "no module" } } } } });
    api.put_action("broken", "nodejs:20", &script.to_string(), ActionOptions::default());
    api.put_sequence("flow", &["echo", "broken"]);
    let inputs: Vec<u32> = (0..5000).collect();
    let ids =
        ["broken", "flow"].map(|name| maps::start(&api, &json!({ "action": name, "inputs": inputs, "parallel": 4 })));
    for id in ids {
        let status = maps::wait_for_end(&api, &id);
        assert!(status["error"].as_str().unwrap().ends_with("no module") && status["skipped"] == 5000, "{status}");
    }
}

#[test]
fn a_lowered_limit_holds_back_the_items_that_are_ready_and_the_status_says_so() {
    let (node, api) = simulated("");
    api.put("/actions/echo?overwrite=true", &json!({ "limits": { "instances": 1 } })).expect(200);
    let directory = tempfile::tempdir().unwrap();
    let gate = directory.path().join("gate");
    let id = maps::start(&api, &json!({ "action": "echo", "inputs": maps::inputs(50, 0, &gate) }));
    let status = wait::eventually(TIMEOUT, "a running item", || {
        let status = maps::status(&api, &id);
        if status["oldest"][0]["state"] == "running" { Ok(status) } else { Err(status) }
    });
    let active = api.get("/active-activations").expect(200);
    assert_eq!([&active[0]["map"], &active[0]["activationId"]], [&status["id"], &status["oldest"][0]["activationId"]]);

    node.command(&["limits", "set", "tester", "--invocationsPerMinute", "0"]);
    std::fs::write(gate, "").unwrap();
    let status = wait::eventually(TIMEOUT, "the map to wait", || {
        let status = maps::status(&api, &id);
        let names_limit = status["waitReason"] == "The namespace's limit invocationsPerMinute is 0.";
        if names_limit && status["active"] == 0 { Ok(status) } else { Err(status) }
    });
    assert_eq!((&status["succeeded"], &status["oldest"][0]["index"]), (&json!(1), &json!(1)), "{status}");
    node.command(&["limits", "delete", "tester"]);
    maps::assert_completes(&api, &id, 50, 1);
}

mod cluster {
    use super::*;

    /// The other node has no memory to try, until the broken one has failed often enough to end a map.
    #[test]
    fn one_node_that_cannot_start_the_action_neither_ends_its_map_nor_fails_an_input() {
        let config = format!("containers.prewarm = []\n{RELAXED}");
        let cluster = Cluster::start_like(program(), 2, Options { config, memory: "256MB", ..Options::default() });
        let api = cluster.nodes[0].api();
        let options = ActionOptions { timeout_ms: Some(300_000), ..ActionOptions::default() };
        api.put_action("hog", "nodejs:20", "const main = () => new Promise(end => setTimeout(end, 300000));", options);
        let hog = api.post("/actions/hog", &json!({})).expect(202);
        wait::until(TIMEOUT, "a busy node", || cluster.nodes.iter().any(|node| node.busy("hog") == 1));
        let port = cluster.nodes.iter().find(|node| node.busy("hog") == 0).unwrap().address().port();
        let code = format!(
            "if (process.env.__OW_API_HOST.endsWith(':{port}')) throw new Error('this node is broken');
            const main = ({{n}}) => ({{n, version: 1}});"
        );
        api.put_action("picky", "nodejs:20", &code, ActionOptions::default());
        let id = maps::start(&api, &json!({ "action": "picky", "inputs": [{ "n": 0 }, { "n": 1 }], "parallel": 1 }));
        wait::until(TIMEOUT, "four failed starts", || {
            assert_eq!(maps::status(&api, &id)["state"], "running");
            api.get("/activations?name=picky&count=true").expect(200)["activations"].as_u64() >= Some(4)
        });
        api.post(&format!("/activations/{}/cancel", hog["activationId"].as_str().unwrap()), &json!({}));
        maps::assert_completes(&api, &id, 2, 1);
    }
}

mod slow {
    use super::*;

    #[test]
    fn a_map_that_starts_itself_ends() {
        let node = node_with_starter();
        let api = node.api();
        api.invoke_to_record("starter", &json!({ "request": { "action": "starter", "inputs": [1] } }));
        let listed = wait::eventually(TIMEOUT, "the refusal", || {
            let listed = api.get("/maps").expect(200);
            if listed[0]["state"] == "failed" { Ok(listed) } else { Err(listed) }
        });
        assert_eq!(listed.as_array().unwrap().len(), 4);
        let refused = &maps::results(&api, listed[0]["id"].as_str().unwrap())[0];
        assert_eq!(refused["result"]["error"], "Maps can be nested only 4 deep.");
    }

    #[test]
    fn a_map_counts_against_the_quota_until_it_expires() {
        let (_node, api) = simulated("maps = { max_size = '20KB', retention = '1s' }\n");
        let request = json!({ "action": "echo" });
        let id = maps::start(&api, &request);
        assert!(api.post("/maps", &request).expect(413)["error"].as_str().unwrap().contains("maps.max_size"));
        assert_eq!(api.post(&format!("/maps/{id}/start"), &json!({ "total": 0 })).expect(202)["state"], "succeeded");
        wait::until(TIMEOUT, "the expiry", || api.get(&format!("/maps/{id}")).status == 404);
        maps::start(&api, &request);
    }

    #[test]
    fn a_map_stops_with_its_user_and_goes_with_the_purge() {
        let (node, api) = simulated("");
        let directory = tempfile::tempdir().unwrap();
        let gate = directory.path().join("gate");
        let id = maps::start(&api, &json!({ "action": "echo", "inputs": maps::inputs(9, 0, &gate), "parallel": 1 }));
        Api::new(node.address(), &node.create_user("stranger")).get(&format!("/maps/{id}/results")).expect(404);

        node.command(&["user", "delete", "tester", "--force"]);
        let successor = Api::new(node.address(), &node.command(&["user", "create", "tester", "--inherit"]));
        std::fs::write(gate, "").unwrap();
        let status = maps::wait_for_end(&successor, &id);
        assert_eq!(status["error"], "The user who started the map was blocked or deleted.");

        maps::start(
            &successor,
            &json!({ "action": "echo", "inputs": maps::inputs(9, 0, &directory.path().join("shut")) }),
        );
        node.command(&["user", "delete", "tester", "--force"]);
        node.command(&["user", "purge", "tester", "--yes"]);
        assert_eq!(Api::new(node.address(), &node.create_user("tester")).get("/maps").expect(200), json!([]));
    }

    #[test]
    fn a_node_that_joins_takes_items() {
        let mut cluster = Cluster::start_like(program(), 1, Options { memory: "256MB", ..with_config(RELAXED) });
        let api = cluster.nodes[0].api();
        maps::deploy(&api, "echo", 1);
        let directory = tempfile::tempdir().unwrap();
        let gate = directory.path().join("gate");
        let id = maps::start(&api, &json!({ "action": "echo", "inputs": maps::inputs(300, 0, &gate) }));
        cluster.join();
        wait::until(TIMEOUT, "items on the new node", || cluster.nodes[1].busy("echo") > 0);
        std::fs::write(gate, "").unwrap();
        maps::assert_completes(&api, &id, 300, 1);
    }
}

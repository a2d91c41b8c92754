//! A node that lacks memory keeps functions warm, ends recursions, and lends what it cannot use.

use std::thread;

use cluster_tests::cluster::{Cluster, RELAXED};

use super::*;

/// Its result names the run of its top level.
const MODEL: &str = "import time, uuid
LOAD = uuid.uuid4().hex
time.sleep(0.5)
def main(args):
    time.sleep(args.get('seconds', 0))
    return {'load': LOAD}";
/// Calls `args.next` until `args.left` is 0. It waits for the response, polls for the record, or does neither.
const CALLER: &str = "import base64, json, os, time, urllib.request
def send(path, body=None):
    key = base64.b64encode(os.environ['__OW_API_KEY'].encode()).decode()
    headers = {'Authorization': 'Basic ' + key, 'Content-Type': 'application/json'}
    url = os.environ['__OW_API_HOST'] + '/api/v1/namespaces/_/' + path
    try:
        response = urllib.request.urlopen(urllib.request.Request(url, body and json.dumps(body).encode(), headers))
    except urllib.error.HTTPError as error:
        response = error
    return response.status, json.load(response)
def main(args):
    if args['left'] == 0:
        return {'status': 200, 'text': 'done'}
    time.sleep(args.get('seconds', 0))
    blocking = json.dumps(args['mode'] == 'wait')
    status, answer = send(f\"actions/{args['next']}?blocking={blocking}\", {**args, 'left': args['left'] - 1})
    id = answer.get('activationId')
    while args['mode'] == 'poll' and 'response' not in answer:
        time.sleep(0.1)
        status, answer = send('activations/' + id)
    return answer.get('response', {}).get('result') or {'status': status, 'text': answer.get('error', '')}";

fn put_caller(api: &Api) {
    let annotations = Some(json!([{ "key": "provide-api-key", "value": true }]));
    api.put_action(
        "again",
        PYTHON,
        CALLER,
        ActionOptions { annotations, timeout_ms: Some(40_000), ..Default::default() },
    );
}

fn result_of(api: &Api, name: &str, arguments: &Value) -> Value {
    api.invoke_to_record(name, arguments)["response"]["result"].take()
}

#[test]
fn a_function_in_steady_use_stays_warm_beside_a_backlog() {
    let node = TestNode::start(program(), options("768MB"));
    let api = node.api();
    api.put_action("page", PYTHON, MODEL, ActionOptions::default());
    api.put_action("job", PYTHON, SLEEP, ActionOptions::default());
    let backlog = [(); 20].map(|()| api.fire("job", &json!({ "seconds": 2 })));
    wait::until(TIMEOUT, "the backlog to fill the node", || node.busy("job") == 3);

    let loads = [(); 5].map(|()| result_of(&api, "page", &json!({ "seconds": 0.1 }))["load"].take());
    assert!(loads[0].is_string() && loads.iter().all(|load| *load == loads[0]), "{loads:?}");
    backlog.iter().for_each(|id| drop(api.post(&format!("/activations/{id}/cancel"), &json!({}))));
}

#[test]
fn a_recursion_gets_508_when_it_fills_the_node_or_is_too_deep_but_not_without_waiting() {
    // Only a container with its own address is recognized as a caller.
    if !whisp_testkit::host::require_privileges() {
        return;
    }
    let config = "containers.prewarm = []\nactivations.max_call_depth = 4\n".to_owned();
    let node = TestNode::start(program(), Options { config, ..options("1GB") });
    let (api, user) = (node.api(), ClientCommand::new(&node));
    put_caller(&api);
    let call = |mode, left| result_of(&api, "again", &json!({ "next": "again", "mode": mode, "left": left }));
    let assert_refused = |result: Value, reason| {
        assert!(result["status"] == 508 && result["text"].as_str().unwrap().contains(reason), "{result}");
    };

    assert_eq!(call("wait", 3)["text"], "done");
    assert_refused(call("wait", 100), "a recursion that cannot finish");
    user.ok(&["action", "update", "again", "--memory", "128"]);
    // The second round has warm containers.
    for _ in 0..2 {
        assert_eq!(call("wait", 4)["text"], "done");
        assert_refused(call("wait", 5), "more than 4 blocking calls deep");
    }

    assert_eq!(call("leave", 12)["status"], 202);
    wait::until(TIMEOUT, "the end of the chain", || {
        let newest = api.get("/activations?name=again&docs=true&limit=13").expect(200);
        let statuses = Vec::from_iter(newest.as_array().unwrap().iter().map(|it| &it["response"]["result"]["status"]));
        statuses.iter().filter(|status| **status == 202).count() == 12
    });
}

#[test]
fn parents_that_poll_for_their_own_action_leave_it_the_reserve() {
    if !whisp_testkit::host::require_privileges() {
        return;
    }
    let node = TestNode::start(program(), options("1GB"));
    let api = node.api();
    put_caller(&api);
    let arguments = json!({ "next": "again", "mode": "poll", "left": 1, "seconds": 0.5 });
    successes(&api, &[(); 5].map(|()| api.fire("again", &arguments)));
}

#[test]
fn a_minimum_that_keeps_crashing_backs_off_and_is_an_incident_until_it_is_removed() {
    let node = TestNode::start(program(), options("1GB"));
    let api = node.api();
    let code = "import os, threading\nthreading.Timer(0.3, lambda: os._exit(3)).start()\ndef main(args): return {}";
    let annotations = Some(json!([{ "key": "min-warm", "value": 1 }]));
    api.put_action("warm", PYTHON, code, ActionOptions { annotations, ..Default::default() });
    let incidents = || api.get("/incidents").expect(200);

    wait::until(TIMEOUT, "the incident", || incidents()[0]["kind"] == "min-warm");
    assert_eq!(incidents()[0]["name"], "warm");
    wait::until(TIMEOUT, "a longer backoff", || node.log().contains("retry_in=4"));
    api.delete("/actions/warm").expect(200);
    wait::until(TIMEOUT, "the end of the incident", || incidents() == json!([]));
}

mod slow {
    use super::*;

    #[test]
    fn an_incident_of_a_minimum_outlasts_a_restart_and_ends_when_a_container_has_stayed_up() {
        let mut node = TestNode::start(program(), options("1GB"));
        let put = |node: &TestNode, top_level: &str| {
            let code = format!("import os, threading\n{top_level}\ndef main(args): return {{}}");
            let annotations = json!([{ "key": "min-warm", "value": 1 }]);
            let action = json!({ "exec": { "kind": PYTHON, "code": code }, "annotations": annotations });
            node.api().put("/actions/warm?overwrite=true", &action).expect(200);
        };
        let incidents = |node: &TestNode| node.api().get("/incidents").expect(200);
        let third_failures = |node: &TestNode| node.log().matches("retry_in=4").count();
        // Three such failures take longer than the interval at which the node reviews its open incidents.
        put(&node, "threading.Timer(7, lambda: os._exit(3)).start()");
        wait::until(TIMEOUT, "the incident", || incidents(&node)[0]["kind"] == "min-warm");
        let since = incidents(&node)[0]["since"].clone();

        node.stop();
        node.start_again();
        let before = third_failures(&node);
        wait::until(TIMEOUT, "three more failures", || third_failures(&node) > before);
        assert_eq!(incidents(&node)[0]["since"], since);

        put(&node, "");
        wait::until(TIMEOUT, "the end of the incident", || incidents(&node) == json!([]));
    }
}

mod cluster {
    use super::*;

    #[test]
    fn a_full_node_lends_its_instances_and_the_cap_holds() {
        let like = Options { config: format!("{RELAXED}[containers]\nprewarm = []\n"), ..options("512MB") };
        let cluster = Cluster::start_like(program(), 3, like);
        cluster.settle();
        let api = cluster.nodes[0].api();
        api.put_action("job", PYTHON, SLEEP, ActionOptions { memory_mb: Some(512), ..Default::default() });
        let capped = json!({ "exec": { "kind": PYTHON, "code": SLEEP }, "limits": { "instances": 1 } });
        // Some of these almost surely have their instance on a full node.
        let names = Vec::from_iter((0..8).map(|number| format!("single{number}")));
        names.iter().for_each(|name| drop(api.put(&format!("/actions/{name}"), &capped).expect(200)));
        let jobs = [(); 2].map(|()| api.fire("job", &json!({ "seconds": 600 })));
        wait::until(TIMEOUT, "two full nodes", || cluster.nodes.iter().map(|node| node.busy("job")).sum::<u64>() == 2);

        let nodes = &cluster.nodes;
        let run = |name: &str| {
            let arguments = json!({ "seconds": 0.2 });
            let accepted = Vec::from_iter(nodes.iter().map(|node| node.api().fire(name, &arguments)));
            let mut records = Vec::from_iter(nodes.iter().map(|node| node.api().invoke(name, &arguments).expect(200)));
            records.extend(successes(&nodes[0].api(), &accepted));
            assert_eq!(most_at_once(&records), 1, "{name}");
        };
        thread::scope(|scope| names.iter().for_each(|name| drop(scope.spawn(|| run(name)))));
        jobs.iter().for_each(|id| drop(api.post(&format!("/activations/{id}/cancel"), &json!({}))));
        // The nodes have room again, while the loans last.
        thread::scope(|scope| names.iter().for_each(|name| drop(scope.spawn(|| run(name)))));
    }

    #[test]
    fn a_node_with_room_borrows_the_instances_of_a_full_one_that_gets_no_work() {
        let like = Options { config: format!("{RELAXED}[containers]\nprewarm = []\n"), ..options("512MB") };
        let cluster = Cluster::start_like(program(), 2, like);
        cluster.settle();
        let (api, user) = (cluster.nodes[0].api(), ClientCommand::new(&cluster.nodes[0]));
        api.put_action("job", PYTHON, SLEEP, ActionOptions { memory_mb: Some(512), ..Default::default() });
        api.put_action("capped", PYTHON, SLEEP, ActionOptions { memory_mb: Some(128), ..Default::default() });
        user.ok(&["action", "update", "capped", "--instances", "4"]);
        let forever = json!({ "seconds": 600 });
        let mut ids = vec![api.fire("job", &forever)];
        wait::until(TIMEOUT, "the job", || cluster.nodes.iter().any(|node| node.busy("job") == 1));

        let free = cluster.nodes.iter().find(|node| node.busy("job") == 0).unwrap();
        ids.extend([(); 4].map(|()| free.api().fire("capped", &forever)));
        wait::until(TIMEOUT, "the whole cap on one node", || free.busy("capped") == 4);
        ids.iter().for_each(|id| drop(api.post(&format!("/activations/{id}/cancel"), &json!({}))));
    }

    #[test]
    fn a_recursion_through_the_instances_of_two_nodes_gets_508() {
        if !whisp_testkit::host::require_privileges() {
            return;
        }
        let like = Options { config: format!("{RELAXED}[containers]\nprewarm = []\n"), ..options("2GB") };
        let cluster = Cluster::start_like(program(), 2, like);
        cluster.settle();
        let api = cluster.nodes[0].api();
        // Each action of the ring calls the next. Their instances are almost surely not all on one node.
        const RING: usize = 7;
        for number in 0..RING {
            let code = CALLER.replace("{args['next']}", &format!("ring{}", (number + 1) % RING));
            let action = json!({
                "exec": { "kind": PYTHON, "code": code },
                "limits": { "instances": 1, "memory": 128 },
                "annotations": [{ "key": "provide-api-key", "value": true }],
            });
            api.put(&format!("/actions/ring{number}"), &action).expect(200);
        }
        let result = result_of(&api, "ring0", &json!({ "mode": "wait", "left": 100 }));
        assert_eq!(result["status"], 508, "{result}");
    }
}

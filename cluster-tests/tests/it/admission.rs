//! Functions wait for cores, for instances and for a large enough node, and parents leave room for their children.

mod full_node;

use std::{fs, os::unix::fs::PermissionsExt};

use cluster_tests::{
    apps::TIMEOUT,
    client::{ActionOptions, Api, logs},
    client_command::ClientCommand,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

const PYTHON: &str = "python:default";
const CRUNCH: &str = "import time
def main(args):
    end = time.process_time() + args['seconds']
    while time.process_time() < end:
        pass
    return {}";
const SLEEP: &str = "import time
def main(args):
    time.sleep(args.get('seconds', 0))
    return {}";
/// Calls `child`, and either waits for the response or polls for the record.
const PARENT: &str = "import base64, os, time, json, urllib.request
def main(args):
    def send(path, body=None):
        key = base64.b64encode(os.environ['__OW_API_KEY'].encode()).decode()
        headers = {'Authorization': 'Basic ' + key, 'Content-Type': 'application/json'}
        url = os.environ['__OW_API_HOST'] + '/api/v1/namespaces/_/' + path
        return json.load(urllib.request.urlopen(urllib.request.Request(url, body, headers)))
    time.sleep(0.5)
    child = send('actions/child?blocking=' + json.dumps(args['blocking']), b'{}')
    while 'response' not in child:
        try:
            child = send('activations/' + child['activationId'])
        except urllib.error.HTTPError:
            time.sleep(0.1)
    return child['response']['result']";

fn options(memory: &'static str) -> Options {
    Options { memory, config: "containers.prewarm = []\n".to_owned(), ..Options::default() }
}

/// The records of `ids`, which must all succeed.
#[track_caller]
fn successes(api: &Api, ids: &[String]) -> Vec<Value> {
    let records: Vec<Value> = ids.iter().map(|id| api.record(id, TIMEOUT)).collect();
    records.iter().for_each(|record| assert_eq!(record["response"]["success"], true, "{record}"));
    records
}

fn most_at_once(records: &[Value]) -> usize {
    let span = |record: &Value| record["start"].as_u64().unwrap()..record["end"].as_u64().unwrap();
    let beside = |record: &Value| records.iter().filter(|other| span(other).contains(&span(record).start)).count();
    records.iter().map(beside).max().unwrap()
}

#[track_caller]
fn wait_for_reason(node: &TestNode, wanted: &str) {
    let user = ClientCommand::new(node);
    wait::eventually(TIMEOUT, wanted, || {
        let reasons = user.run(&["activation", "active"]).stderr;
        if reasons.contains(wanted) { Ok(()) } else { Err(reasons) }
    });
}

#[test]
fn calls_that_compute_take_turns_on_one_core_while_others_go_on() {
    let folder = tempfile::tempdir().unwrap();
    let (pinned, core) = (folder.path().join("whisp"), rustix::thread::sched_getcpu());
    fs::write(&pinned, format!("#!/bin/sh\nexec taskset -c {core} {:?} \"$@\"\n", program())).unwrap();
    fs::set_permissions(&pinned, fs::Permissions::from_mode(0o755)).unwrap();
    let node = TestNode::start(pinned, options("6GB"));
    let api = node.api();
    api.put_action("crunch", PYTHON, CRUNCH, ActionOptions::default());
    api.put_action("sleep", PYTHON, SLEEP, ActionOptions::default());

    let endless = api.fire("crunch", &json!({ "seconds": 600 }));
    wait::until(TIMEOUT, "the first call", || node.busy("crunch") == 1);
    let batch = [(); 8].map(|()| api.fire("crunch", &json!({ "seconds": 0.3 })));
    wait_for_reason(&node, "crunch: The action waits for a free core");
    let sleepers = [(); 4].map(|()| api.fire("sleep", &json!({ "seconds": 600 })));
    wait::until(TIMEOUT, "all sleepers to run", || node.busy("sleep") == 4);
    for id in sleepers.iter().chain([&endless]) {
        api.post(&format!("/activations/{id}/cancel"), &json!({}));
    }
    // A call uses no core while its start commits, so the next may overlap with it.
    assert!(most_at_once(&successes(&api, &batch)) <= 3);

    api.put_action("crunch", PYTHON, CRUNCH, ActionOptions { timeout_ms: Some(2000), ..Default::default() });
    let record = api.invoke_to_record("crunch", &json!({ "seconds": 600 }));
    let cpu_ms = |line: &&str| line.split_once("The action got ")?.1.split(' ').next()?.parse::<u64>().ok();
    assert!(logs(&record).iter().find_map(cpu_ms).is_some_and(|ms| ms > 20), "{record}");
}

#[test]
fn parents_leave_room_for_their_children_and_a_deadlock_is_named() {
    let node = TestNode::start(program(), options("576MB"));
    let api = node.api();
    let annotations = Some(json!([{ "key": "provide-api-key", "value": true }]));
    api.put_action(
        "parent",
        PYTHON,
        PARENT,
        ActionOptions { annotations, timeout_ms: Some(30_000), ..Default::default() },
    );
    api.put_action("child", PYTHON, SLEEP, ActionOptions::default());
    successes(&api, &[true, false, true, false].map(|blocking| api.fire("parent", &json!({ "blocking": blocking }))));

    // Only a container with its own address is recognized as a caller.
    if whisp_testkit::host::require_privileges() {
        api.put_action("child", PYTHON, SLEEP, ActionOptions { memory_mb: Some(512), ..Default::default() });
        let parent = api.fire("parent", &json!({ "blocking": true }));
        wait_for_reason(&node, "child: The action is in a deadlock with its callers");
        wait_for_reason(&node, "256 MB for tester/parent");
        let user = ClientCommand::new(&node);
        assert!(user.run(&["activation", "active", "--limit", "1"]).stderr.contains("The list ends after 1"));
        // The remedy applies to the call that waits already.
        user.ok(&["action", "update", "child", "--memory", "128"]);
        successes(&api, &[parent]);
    }
}

#[test]
fn one_command_cancels_a_batch_of_several_pages_and_no_other_work() {
    let node = TestNode::start(program(), options("512MB"));
    let (api, user) = (node.api(), ClientCommand::new(&node));
    for (name, count) in [("other", 1), ("batch", 210)] {
        api.put_action(name, PYTHON, SLEEP, ActionOptions::default());
        (0..count).for_each(|_| drop(api.fire(name, &json!({ "seconds": 600 }))));
    }
    assert!(user.run(&["activation", "cancel", "--all", "/foreign/batch"]).stderr.contains("0 were cancelled"));
    assert!(user.ok(&["activation", "cancel", "--all", "batch"]).contains("210 activations of batch"));
    let active = || api.get("/active-activations").expect(200);
    wait::until(TIMEOUT, "one call to remain", || active().as_array().unwrap().len() == 1);
    assert_eq!(active()[0]["name"], "other");
    assert!(user.run(&["activation", "cancel", "--all", "batch"]).stderr.contains("nothing to cancel"));
}

#[test]
fn a_container_may_open_as_many_files_as_the_host_allows() {
    const LIMIT: &str =
        "import resource\ndef main(args):\n    return {'files': resource.getrlimit(resource.RLIMIT_NOFILE)[0]}";
    let node = TestNode::start(program(), options("1GB"));
    node.api().put_action("limit", PYTHON, LIMIT, ActionOptions::default());
    let allowed = rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum.unwrap_or(u64::MAX);
    assert_eq!(
        node.api().invoke_to_record("limit", &json!({}))["response"]["result"],
        json!({ "files": allowed.min(65_536) })
    );
}

mod cluster {
    use cluster_tests::cluster::{Cluster, RELAXED};

    use super::*;

    #[test]
    fn work_from_any_node_stays_within_its_instances_and_avoids_a_small_node() {
        let like = Options { config: format!("{RELAXED}[containers]\nprewarm = []\n"), ..options("1GB") };
        let mut cluster = Cluster::start_like(program(), 3, like);
        cluster.nodes[2].stop();
        cluster.nodes[2].set_memory("256MB");
        cluster.nodes[2].start_again();
        cluster.settle();
        let (api, user) = (cluster.nodes[0].api(), ClientCommand::new(&cluster.nodes[0]));
        let batch = |name: &str| {
            let nodes = cluster.nodes.iter().cycle().take(9);
            successes(&api, &Vec::from_iter(nodes.map(|node| node.api().fire(name, &json!({ "seconds": 0.7 })))))
        };
        api.put_action("large", PYTHON, SLEEP, ActionOptions { memory_mb: Some(512), ..Default::default() });
        batch("large");

        api.put_action("capped", PYTHON, SLEEP, ActionOptions::default());
        user.ok(&["action", "update", "capped", "--instances", "2"]);
        assert_eq!(most_at_once(&batch("capped")), 2);
        cluster.nodes.iter().for_each(|node| drop(node.api().invoke("capped", &json!({})).expect(200)));
        user.ok(&["action", "update", "capped", "--instances", "0"]);
        assert!(most_at_once(&batch("capped")) > 2);
    }
}

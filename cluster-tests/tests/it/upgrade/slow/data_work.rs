//! A rolling upgrade of three data nodes and a compute node with real containers. A map runs throughout, callers use a
//! function with a large file and an uploaded image, and the clients of both releases start maps that are reported.

use std::{collections::HashSet, net::Ipv4Addr, thread};

use cluster_tests::{client_command::ClientCommand, maps, notifications::NotificationReceiver};
use rand::{RngCore, SeedableRng, rngs::StdRng};
use whisp_testkit::oci::Image;

use super::*;
use crate::cluster::fixture::{COMPUTE, join_with};

/// The client divides code that exceeds 36 MB zipped.
const MODEL_BYTES: usize = 40 << 20;
const MODEL: &str = "exports.main = () => ({ size: require('fs').statSync(`${__dirname}/model`).size })";
const IMAGE: &str = "import sys\ndef main(args):\n    return {'program': sys.executable}\n";
/// Items are slow while the package says so, which makes the map outlast the upgrade.
const ITEM: &str = "const main = ({ value, ms }) =>
    new Promise((resolve) => setTimeout(resolve, ms, { n: value, version: 1 }))";
pub const INPUTS: u64 = 1500;
const HALF: &str = "function main({ value }) { if (value % 2) throw new Error('odd'); return { half: value / 2 } }";
/// Leaves processor time for the restarts.
const CALL_INTERVAL: Duration = Duration::from_millis(50);
const COMPUTE_NODE: usize = 3;

#[test]
fn maps_files_images_and_notifications_survive_an_upgrade_a_rollback_and_finalize() {
    let Some(previous) = previous() else { return };
    // Development mode lets the nodes reach the receiver on loopback.
    let config = format!("dev = true\ncontainers.prewarm = []\nimages.enabled = true\n{RELAXED}");
    let mut cluster = Cluster::start_like(previous.clone(), 3, Options { config, ..Options::default() });
    join_with(&mut cluster, &[COMPUTE, ("WHISP_TAGS", "spot")]);
    let first = &cluster.nodes[0];
    let clients = [("old", previous.clone()), ("new", current())].map(|(name, program)| (name, client(program, first)));
    let receiver = NotificationReceiver::start(Ipv4Addr::LOCALHOST);
    clients[0].1.ok(&["notify", "add", &receiver.url]);
    deploy_model(&clients[0].1);
    deploy_image(first);
    for (action, _) in functions() {
        let copy = format!("{action}-on-spot");
        clients[0].1.ok(&["action", "create", &copy, action, "--copy", "-a", "invoker-resources", r#"["spot"]"#]);
    }
    let map = start_map(&first.api());

    let apis: Vec<Api> = cluster.nodes.iter().map(TestNode::api).collect();
    let mut calls = Vec::new();
    let mut failed_maps = Vec::new();
    thread::scope(|scope| {
        let operator = scope.spawn(|| {
            upgrade(&mut cluster, &previous, &map, |stage| {
                for (name, user) in &clients {
                    let action = format!("{stage}-{name}");
                    run_failing_map(user, &action, &map);
                    failed_maps.push(action);
                }
            });
        });
        while !operator.is_finished() {
            calls.extend(apis.iter().flat_map(call_if_ready));
        }
    });
    println!("{} calls, none failed", calls.len());

    set_item_time(&apis[0], 0);
    maps::assert_completes(&apis[0], &map, INPUTS, 1);
    for action in failed_maps {
        receiver.wait_for(&format!("failing work {action}"));
    }
    assert_all_are_listed(&apis[0], &calls);
    assert_equal_replicas(&cluster.nodes[0]);
}

fn upgrade(cluster: &mut Cluster, previous: &Path, map: &str, mut use_clients: impl FnMut(&str)) {
    let api = cluster.nodes[0].api();
    let wait_for_progress = || {
        let succeeded = maps::status(&api, map)["succeeded"].as_u64().expect("a count");
        maps::wait_for_outcomes(&api, map, succeeded + 4);
    };
    for (stage, program) in [("upgraded", current()), ("rolled-back", previous.to_owned()), ("forward", current())] {
        for number in 0..cluster.nodes.len() {
            println!("{stage}: n{}", number + 1);
            restart_as(&mut cluster.nodes[number], &program);
            wait_for_progress();
            if number == 1 {
                use_clients(&format!("partly-{stage}"));
            }
        }
        assert_compute_node_runs_both(&cluster.nodes[COMPUTE_NODE]);
        use_clients(stage);
    }
    finalize(&cluster.nodes[0]);
    wait_for_stage(&cluster.nodes[0], NEWEST, "none");
    wait_for_progress();
    assert_compute_node_runs_both(&cluster.nodes[COMPUTE_NODE]);
    use_clients("finalized");
}

/// The names of the functions, and their results.
fn functions() -> [(&'static str, Value); 2] {
    [("model", json!({ "size": MODEL_BYTES })), ("image", json!({ "program": "/python3" }))]
}

/// Only this node has the tag of the copies, and it must fetch their files from the others.
fn assert_compute_node_runs_both(node: &TestNode) {
    for (action, result) in functions() {
        let record = node.api().invoke_to_record(&format!("{action}-on-spot"), &json!({}));
        assert_eq!(record["response"]["result"], result);
    }
}

fn client(program: PathBuf, node: &TestNode) -> ClientCommand {
    let user = ClientCommand::unconfigured(program);
    user.write(".wskprops", format!("APIHOST=http://{}\nAUTH={}\n", node.address(), node.key()));
    user.write("half.js", HALF);
    user.write("numbers.jsonl", "2\n3\n4\n");
    user
}

fn deploy_model(user: &ClientCommand) {
    let mut model = vec![0; MODEL_BYTES];
    StdRng::seed_from_u64(1).fill_bytes(&mut model);
    user.write("model/model", model);
    user.write("model/index.js", MODEL);
    user.ok(&words("action create model ./model --kind nodejs:20"));
}

fn deploy_image(node: &TestNode) {
    let image = Image::python(&[]);
    let mut action =
        level_5::large_files::upload_image(node, image.architecture, &image.config().bytes, &image.layers[0].bytes);
    action["exec"]["code"] = json!(IMAGE);
    node.api().put("/actions/image", &action).expect(200);
}

pub fn set_item_time(api: &Api, ms: u32) {
    api.put("/packages/batch?overwrite=true", &json!({ "parameters": [{ "key": "ms", "value": ms }] })).expect(200);
}

pub fn start_map(api: &Api) -> String {
    set_item_time(api, 1000);
    api.put_action("batch/item", "nodejs:20", ITEM, ActionOptions::default());
    let inputs: Vec<u64> = (0..INPUTS).collect();
    maps::start(api, &json!({ "action": "batch/item", "inputs": inputs, "parallel": 3 }))
}

/// One of the map's three inputs fails, which opens an incident of `action`.
fn run_failing_map(user: &ClientCommand, action: &str, running_map: &str) {
    user.ok(&["action", "create", action, "half.js"]);
    let finished = user.run(&["action", "map", action, "numbers.jsonl"]);
    let lines: Vec<&str> = finished.stdout.lines().collect();
    assert_ne!(finished.code, 0, "{finished:#?}");
    assert_eq!([lines.first(), lines.last()], [Some(&r#"{"half":1}"#), Some(&r#"{"half":2}"#)], "{finished:#?}");
    assert!(user.ok(&["map", "status", running_map]).contains("running"));
    assert!(user.ok(&words("notify list")).contains("webhook"));
}

/// Acts as a load balancer that retries nothing. Returns the IDs of the activations.
fn call_if_ready(api: &Api) -> Vec<String> {
    let mut ids = Vec::new();
    for (action, result) in functions() {
        thread::sleep(CALL_INTERVAL);
        if api.request("GET", "//ready", None).is_ok_and(|reply| reply.status == 200) {
            let reply = api.invoke(action, &json!({}));
            ids.push(reply.activation_id());
            assert_eq!(reply.expect(200)["response"]["result"], result);
        }
    }
    ids
}

/// The records from before and after finalize have different layouts.
fn assert_all_are_listed(api: &Api, ids: &[String]) {
    wait::eventually(TIMEOUT, "a record of each call", || {
        let records = api.all_activations();
        let listed: HashSet<&str> = records.iter().filter_map(|record| record["activationId"].as_str()).collect();
        ids.iter().find(|id| !listed.contains(id.as_str())).map_or(Ok(()), |id| Err(format!("{id} has none")))
    });
    for id in [&ids[0], &ids[ids.len() - 1]] {
        assert_eq!(api.record(id, TIMEOUT)["response"]["status"], "success");
    }
}

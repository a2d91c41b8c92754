//! Three nodes as one: any answers, and the loss of one costs the others nothing.

mod clocks;
pub(crate) mod fixture;
mod kinds;
mod leases;
mod leaving;
mod limits;
mod links;
mod members;
mod quiescence;
mod roles;
mod settings;
mod slow_links;
mod tags;
pub mod timers;
mod token;
mod tolerance;
mod usage;

use std::{
    collections::HashMap,
    fs::FileTimes,
    thread,
    time::{Duration, Instant},
};

use cluster_tests::{
    chaos::lost_with,
    client::{ActionOptions, Api},
    cluster::{Cluster, RELAXED, with_config},
    node::{Options, TestNode, program},
    wait,
};
use raft_store::mistakes::{Mistake, VARIABLE};
use rustix::process::Signal;
use serde_json::{Value, json};

/// Timeout for what a lost node had under way: three seconds until it is given up for lost, and time for a busy machine.
const RECOVERY: Duration = Duration::from_secs(60);

fn start(size: usize) -> Cluster {
    Cluster::start(program(), size)
}

fn put(api: &Api, name: &str, version: u64) {
    let parameters = Some(json!([{ "key": "version", "value": version }]));
    // Longer than any timeout: what is to run on until something happens does not end by itself.
    let options = ActionOptions { parameters, timeout_ms: Some(300_000), ..Default::default() };
    api.put_action(name, "nodejs:20", "function main(p) { return p }", options);
}

/// By id. While new ones come, pages may overlap.
fn records(api: &Api) -> HashMap<String, Value> {
    let all = api.all_activations();
    all.iter().map(|record| (record["activationId"].as_str().unwrap_or_default().to_owned(), record.clone())).collect()
}

fn list(node: &TestNode) -> Vec<Value> {
    serde_json::from_str(&node.command(&["node", "list", "--json"])).expect("a list")
}

/// Do others lead all groups that `node` holds? As long as it lives, they do only if it let them.
fn others_lead(node: &TestNode) -> bool {
    let status = node.status();
    let groups = status["groups"].as_array().expect("a list");
    groups.iter().all(|group| !group["leader"].is_null() && group["leader"] != status["node"])
}

/// These cases share a cluster. The first counts all activations.
#[test]
fn a_healthy_cluster_shares_work_and_entities_and_drains_a_node() {
    let mut cluster = start(3);
    all_nodes_run_what_one_has_accepted(&cluster);
    what_one_node_stores_all_use_at_once(&cluster);
    a_drained_node_passes_on_what_it_is_asked_and_what_it_leads(&mut cluster);
}

fn what_one_node_stores_all_use_at_once(cluster: &Cluster) {
    for version in 0..15 {
        let writer = &cluster.nodes[version % 3];
        put(&writer.api(), "shared", version as u64);
        for node in &cluster.nodes {
            let answer = node.api().invoke("shared", &json!({})).expect(200);
            assert!(answer["response"]["result"]["version"] == version, "an older version ran");
            assert_eq!(node.api().get("/actions/shared").expect(200)["version"], format!("0.0.{}", version + 1));
        }
    }
    let id = cluster.nodes[0].api().fire("shared", &json!({ "n": 1 }));
    for node in &cluster.nodes {
        let record = node.api().record(&id, RECOVERY);
        assert_eq!(record["response"]["result"]["n"], 1);
    }
    // Code that is too large for the log is run by a node that never got it from its author.
    let code = format!("function main(p) {{ return p }} // {}", "x".repeat(200 << 10));
    cluster.nodes[1].api().put_action("large", "nodejs:20", &code, ActionOptions::default());
    for node in &cluster.nodes {
        node.api().invoke("large", &json!({})).expect(200);
        assert_eq!(node.api().get("/actions/large?code=true").expect(200)["exec"]["code"], code);
    }
}

fn all_nodes_run_what_one_has_accepted(cluster: &Cluster) {
    let api = cluster.nodes[0].api();
    put(&api, "work", 0);
    let slow = json!({ "simulate": { "after_ms": 200 } });
    let accepted: Vec<String> = (0..100).map(|_| api.fire("work", &slow)).collect();
    for id in &accepted {
        assert_eq!(api.record(id, RECOVERY)["response"]["success"], true);
    }
    assert_eq!(records(&api).len(), accepted.len());
    let ran = |node: &TestNode| node.metric("openwhisk_action_activations_total");
    let ran: Vec<f64> = cluster.nodes.iter().map(ran).collect();
    assert!(ran.iter().all(|ran| *ran > 0.0), "{ran:?}");
    assert_eq!(ran.iter().sum::<f64>(), accepted.len() as f64, "each ran once");
}

#[test]
fn a_killed_node_takes_nothing_along_and_comes_back() {
    let mut cluster = start(3);
    put(&cluster.nodes[0].api(), "work", 0);
    let slow = json!({ "simulate": { "after_ms": 300 } });
    // Everything that each node accepted is to end once, whatever it had begun.
    let accepted: Vec<String> = (0..90).map(|number| cluster.nodes[number % 3].api().fire("work", &slow)).collect();
    let lost = 2;
    cluster.nodes[lost].kill();

    let survivor = cluster.nodes[0].api();
    wait::eventually(RECOVERY, "the first write after the loss", || {
        let reply =
            survivor.put("/actions/after", &json!({ "exec": { "kind": "nodejs:20", "code": "function main() {}" } }));
        if matches!(reply.status, 200 | 409) { Ok(()) } else { Err(reply.text) }
    });
    survivor.invoke("work", &json!({})).expect(200);
    let records = wait::eventually(RECOVERY, "a record of all that was accepted", || {
        let records = records(&survivor);
        let missing = accepted.iter().filter(|id| !records.contains_key(*id)).count();
        if missing == 0 { Ok(records) } else { Err(format!("{missing} are missing")) }
    });
    wait::eventually(RECOVERY, "each activation to have one record", || {
        let count = survivor.get("/activations?limit=0&count=true").expect(200)["activations"].as_u64().unwrap_or(0);
        let ids = self::records(&survivor).len() as u64;
        if count == ids { Ok(()) } else { Err(format!("{count} records of {ids} activations")) }
    });
    let failed = accepted.iter().filter(|id| records[*id]["statusCode"] != 0).count();
    assert!(failed < 30, "{failed} of 90 were lost with one of three nodes, which ran a third of them at most");

    cluster.nodes[lost].start_again();
    let api = cluster.nodes[lost].api();
    api.invoke("work", &json!({})).expect(200);
    put(&api, "work", 1);
    assert_eq!(survivor.invoke("work", &json!({})).expect(200)["response"]["result"]["version"], 1);

    // One that stands still is lost, too. When it goes on, it ends what has its record by then.
    put(&api, "endless", 0);
    let folder = tempfile::tempdir().expect("a folder");
    let started = folder.path().join("started");
    let id = api.fire("endless", &json!({ "simulate": { "noted_in": started, "then": "hang" } }));
    wait::until(RECOVERY, "it to start", || started.exists());
    let place = cluster.nodes.iter().position(|node| node.busy("endless") == 1).expect("somebody runs it");
    let (still, other) = (&cluster.nodes[place], &cluster.nodes[(place + 1) % 3]);
    still.signal(Signal::STOP);
    assert_eq!(other.api().record(&id, RECOVERY)["response"]["result"]["error"], lost_with(place));
    still.signal(Signal::CONT);
    wait::until(RECOVERY, "its container to end", || still.busy("endless") == 0);
    assert_eq!(cluster.nodes[0].different_copies(), [Value::Null; 0]);
}

#[test]
fn who_has_another_token_is_told_so() {
    let mut cluster = start(1);
    let member = list(&cluster.nodes[0])[0]["address"].as_str().expect("an address").to_owned();
    let folder = tempfile::tempdir().expect("a folder");
    let address = cluster_tests::node::free_address().to_string();
    let output = std::process::Command::new(program())
        .args(["start", "--backend", "simulated", "--api-addr", "127.0.0.1:0", "--cluster-addr", &address])
        .args(["--join", &member, "--token", "some other token", "--data-dir"])
        .arg(folder.path().join("data"))
        .output()
        .expect("the program can be run");
    let text = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("token"), "{text}");

    // So is a member that is started again.
    let member = &mut cluster.nodes[0];
    member.stop();
    member.set_argument("--token", "some other token");
    member.launch();
    assert_eq!(member.ended(RECOVERY).code(), Some(1));
    let log = member.log();
    assert!(log.contains("token does not match this node's cluster"), "{log}");
}

#[test]
fn a_node_that_is_cut_off_goes_on_invoking_and_refuses_the_rest() {
    let mut cluster = start(3);
    put(&cluster.nodes[0].api(), "work", 7);
    cluster.nodes.iter().for_each(|node| assert_eq!(node.api().invoke("work", &json!({})).status, 200));
    let api = cluster.nodes[0].api();
    // Much of this waits when nobody can say any more who may run it. It must not keep the containers.
    let accepted: Vec<String> =
        (0..100).map(|_| api.fire("work", &json!({ "simulate": { "after_ms": 1000 } }))).collect();
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();

    // A lease may run still.
    let answer = wait::eventually(RECOVERY, "the node to notice", || {
        let answer = api.invoke("work", &json!({}));
        if answer.headers.contains_key("x-whisp-stale") { Ok(answer) } else { Err(answer.text) }
    });
    let id = answer.activation_id();
    assert_eq!(answer.expect(200)["response"]["result"]["version"], 7);
    let lines = vec!["x".repeat(1000); 400];
    let talkative = api.invoke("work", &json!({ "simulate": { "stdout": lines } })).activation_id();
    assert_eq!(api.post("/actions/work", &json!({})).status, 503, "nobody else would know of it");
    assert_eq!(api.put("/actions/new", &json!({ "exec": { "kind": "nodejs:20", "code": "" } })).status, 503);

    cluster.nodes[1].start_again();
    api.record(&id, RECOVERY);
    let record = api.record(&talkative, RECOVERY);
    assert_eq!(record["logs"].as_array().map(Vec::len), Some(lines.len()), "more than one entry of the log holds");
    cluster.nodes[2].start_again();
    accepted.iter().for_each(|id| drop(api.record(id, RECOVERY)));
}

fn a_whole_cluster_stops_and_comes_back_with_what_ended_last(cluster: &mut Cluster) {
    put(&cluster.nodes[0].api(), "work", 0);
    // When it ends, the other nodes are gone, and with them the majority that could take its record.
    let folder = tempfile::tempdir().expect("a folder");
    let (started, gate) = (folder.path().join("started"), folder.path().join("gate"));
    let last = cluster.nodes[0].api().fire("work", &json!({ "simulate": { "noted_in": started, "until": gate } }));
    wait::until(RECOVERY, "it to run", || started.exists());
    cluster.nodes.sort_by_cached_key(|node| node.busy("work"));
    cluster.nodes.iter().for_each(|node| node.signal(Signal::TERM));
    let exits = |node: &mut TestNode| assert_eq!(node.ended(RECOVERY).code(), Some(0), "{}", node.log());
    cluster.nodes[..2].iter_mut().for_each(exits);
    std::fs::write(&gate, "").expect("a file can be written");
    exits(&mut cluster.nodes[2]);
    cluster.nodes.iter_mut().for_each(TestNode::launch);
    cluster.nodes.iter_mut().for_each(TestNode::wait_ready);
    let sent_late = |node: &TestNode| node.log().contains("records left in the outbox");
    assert!(cluster.nodes.iter().any(sent_late), "a majority took it before");
    assert_eq!(cluster.nodes[1].api().record(&last, RECOVERY)["response"]["success"], true);
    assert_eq!(records(&cluster.nodes[2].api()).len(), 1);
}

#[test]
fn any_node_says_whether_all_copies_are_equal_and_who_is_missing() {
    let mut cluster = start(3);
    for number in 0..20 {
        put(&cluster.nodes[number % 3].api(), &format!("a{number}"), 0);
    }
    let accepted: Vec<String> = (0..30).map(|number| cluster.nodes[number % 3].api().fire("a0", &json!({}))).collect();
    for id in &accepted {
        cluster.nodes[0].api().record(id, RECOVERY);
    }
    for node in &cluster.nodes {
        let calls = node.metric("whisp_peer_calls_total");
        // Records of these come while the copies are compared.
        (0..10).for_each(|_| drop(node.api().invoke("a1", &json!({})).expect(200)));
        assert_eq!(node.different_copies(), [Value::Null; 0]);
        let groups = node.command(&["cluster", "verify", "--json"]);
        let groups: Vec<Value> = serde_json::from_str(&groups).expect("a list");
        assert_eq!(groups.len(), 5);
        for group in &groups {
            assert_eq!(group["replicas"].as_array().map(Vec::len), Some(3), "{group}");
        }
        let entries = groups.iter().filter_map(|group| group["replicas"][0]["sum"]["entries"].as_u64());
        assert!(entries.sum::<u64>() > 100, "{groups:?}");
        assert!(node.metric("whisp_peer_calls_total") > calls);
        for moved in [
            "whisp_raft_leader",
            "whisp_raft_term",
            "whisp_raft_applied_index",
            "whisp_lease_requests_total",
            "whisp_peer_connections",
            "whisp_peer_connects_total",
            "whisp_peer_sent_bytes_total",
            "whisp_peer_received_bytes_total",
            "whisp_gossip_datagrams_total",
        ] {
            assert!(node.metric(moved) > 0.0, "{moved}");
        }
    }

    cluster.nodes[2].kill();
    let left = &cluster.nodes[..2];
    wait::eventually(RECOVERY, "the loss to be named", || {
        let output = left[1].try_command(&["cluster", "verify"]);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        let text = String::from_utf8_lossy(&output.stdout);
        if text.contains("n3: no answer") { Ok(()) } else { Err(text.into_owned()) }
    });
    let sum = |name: &str| left.iter().map(|node| node.metric(name)).sum::<f64>();
    wait::until(RECOVERY, "the loss to be counted", || {
        sum("whisp_sessions_expired_total") >= 1.0
            && sum("whisp_fences_total") >= 4.0
            && sum("whisp_gossip_members") == 2.0
            && sum("whisp_peer_call_failures_total") > 0.0
    });

    // It comes back and does not do everything that the others did: as after a fault of its memory, or of a version.
    cluster.nodes[2].set_environment(vec![(VARIABLE, format!("{:?}", Mistake::IgnoresFences))]);
    cluster.nodes[2].start_again();
    let different = cluster.nodes[0].different_copies();
    assert_eq!(different.len(), 4, "all shards: {different:?}");
    for shard in &different {
        let sum = |name: &str| {
            let replicas = shard["replicas"].as_array().expect("a list");
            replicas.iter().find(|replica| replica["name"] == name).map(|replica| replica["sum"].clone())
        };
        assert!(sum("n1") == sum("n2") && sum("n1") != sum("n3"), "{shard}");
    }
}

/// Code that is stored as a file.
fn large_code(name: &str) -> String {
    format!("function main(p) {{ return p }} // {name} {}", "x".repeat(200 << 10))
}

fn old_code_goes_when_no_action_names_it_and_not_before(cluster: &mut Cluster) {
    let api = cluster.nodes[0].api();
    for name in ["named", "deleted"] {
        api.put_action(name, "nodejs:20", &large_code(name), ActionOptions::default());
    }
    api.delete("/actions/deleted").expect(200);
    restart_a_day_later(cluster, 1);
    for node in &cluster.nodes {
        assert_eq!(node.api().get("/actions/named?code=true").expect(200)["exec"]["code"], large_code("named"));
    }
}

/// The check above detects the injected fault. This needs a single node: in a cluster, repair may fetch the code back
/// from a peer that has not collected yet.
#[test]
fn collecting_referenced_code_is_found() {
    let mut cluster = start(1);
    cluster.nodes[0].api().put_action("named", "nodejs:20", &large_code("named"), ActionOptions::default());
    cluster.nodes[0].set_environment(vec![(VARIABLE, format!("{:?}", Mistake::CollectsNamedCode))]);
    restart_a_day_later(&mut cluster, 0);
    assert_ne!(cluster.nodes[0].api().get("/actions/named?code=true").status, 200);
}

/// Stops all, and starts them when their code files are a day old and more; waits until each has `left` of them.
fn restart_a_day_later(cluster: &mut Cluster, left: usize) {
    let files = |node: &TestNode| {
        let listed = std::fs::read_dir(node.data_dir().join("blobs")).expect("a node has a folder for code");
        listed.map(|file| file.expect("it can be listed").path()).collect::<Vec<_>>()
    };
    cluster.nodes.iter_mut().for_each(TestNode::kill);
    let yesterday = whisp_base::clock::now() - Duration::from_secs(25 * 3600);
    for file in cluster.nodes.iter().flat_map(files) {
        let file = std::fs::File::options().write(true).open(file).expect("it can be opened");
        let times = FileTimes::new().set_modified(yesterday).set_accessed(yesterday);
        file.set_times(times).expect("it can be made older");
    }
    cluster.nodes.iter_mut().for_each(TestNode::launch);
    cluster.nodes.iter_mut().for_each(TestNode::wait_ready);
    wait::until(RECOVERY, "old code to be collected", || cluster.nodes.iter().all(|node| files(node).len() == left));
}

#[test]
fn what_waits_for_memory_goes_to_the_node_that_has_some_first() {
    let like = Options { memory: "256MB", ..with_config(&format!("{RELAXED}[containers]\nprewarm = []\n")) };
    let mut cluster = Cluster::start_like(program(), 2, like);
    let api = cluster.nodes[0].api();
    put(&api, "work", 1);
    (0..2).for_each(|_| drop(api.fire("work", &json!({ "simulate": { "then": "hang" } }))));
    wait::until(RECOVERY, "both to be full for good", || cluster.nodes.iter().all(|node| node.busy("work") == 1));

    // Some stand in the line of the node that was asked, some in that of the other.
    let accepted: Vec<String> = (0..6).map(|_| api.fire("work", &json!({}))).collect();
    thread::scope(|scope| {
        for _ in 0..6 {
            scope.spawn(|| api.invoke("work", &json!({})).expect(200));
        }
        wait::eventually(RECOVERY, "all to wait", || {
            let queued: u64 = list(&cluster.nodes[0]).iter().filter_map(|node| node["queued"].as_u64()).sum();
            if queued == 12 { Ok(()) } else { Err(queued) }
        });
        cluster.join();
    });
    for id in &accepted {
        assert_eq!(api.record(id, RECOVERY)["response"]["success"], true);
    }
    wait::until(RECOVERY, "each to have run once", || {
        cluster.nodes[2].metric("openwhisk_action_activations_total") == 12.0
    });
}

fn a_drained_node_passes_on_what_it_is_asked_and_what_it_leads(cluster: &mut Cluster) {
    let leader = cluster.leader_of("meta").expect("it has settled");
    let (drained, name) = (&cluster.nodes[leader], format!("n{}", leader + 1));
    put(&drained.api(), "work", 1);
    wait::until(RECOVERY, "it to hear of the others", || {
        list(drained).iter().filter(|node| node["state"] == "live").count() == 2
    });
    let runs = || drained.metric("node_container_starts_total");
    drained.api().invoke("work", &json!({})).expect(200);
    drained.command(&["node", "drain", &name]);
    // While a shard changes its leader, an offer to a peer can time out, and the work then falls back to this node.
    wait::until(RECOVERY, "others to lead all groups", || others_lead(drained));
    let before = runs();
    for _ in 0..20 {
        // Its container is warm, and waits.
        drained.api().invoke("work", &json!({})).expect(200);
        let id = drained.api().fire("work", &json!({}));
        assert_eq!(drained.api().record(&id, RECOVERY)["response"]["success"], true);
    }
    assert_eq!(runs(), before);
    drained.command(&["node", "undrain", &name]);
    drained.api().invoke("work", &json!({})).expect(200);
    assert!(runs() > before);

    // Also if another was told, and whatever becomes of its process.
    cluster.nodes[(leader + 1) % 3].command(&["node", "drain", &name]);
    let drained = &mut cluster.nodes[leader];
    drained.stop();
    drained.launch();
    let ready = wait::eventually(RECOVERY, "it to serve", || drained.api().request("GET", "//ready", None));
    assert_eq!(ready.status, 503);
    drained.api().invoke("work", &json!({})).expect(200);
    drained.command(&["node", "undrain"]);
    drained.wait_ready();
}

mod slow {
    use super::*;

    /// Actions call the API of the node that runs them, whatever becomes of it.
    #[test]
    fn a_node_that_stops_serves_on_while_it_runs_something_and_no_longer() {
        let mut cluster = start(3);
        put(&cluster.nodes[0].api(), "work", 1);
        let folder = tempfile::tempdir().expect("a folder");
        let gate = folder.path().join("gate");
        let long = cluster.nodes[0].api().fire("work", &json!({ "simulate": { "until": gate } }));
        let place = wait::eventually(RECOVERY, "it to run", || {
            cluster.nodes.iter().position(|node| node.busy("work") == 1).ok_or("nobody runs it")
        });
        let mut stopping = cluster.nodes.remove(place);
        wait::until(RECOVERY, "it to hear of the others", || list(&stopping).iter().all(|node| node["api_addr"] != ""));
        let api = stopping.api();
        stopping.signal(Signal::TERM);
        wait::until(RECOVERY, "it to say so", || api.get("//ready").status == 503);
        // Without anything to run it would be gone after two seconds.
        let since = Instant::now();
        let goes_on = || since.elapsed() < Duration::from_secs(6);
        thread::scope(|scope| {
            // Some calls are for a revision that no other node has any more.
            let writer = cluster.nodes[0].api();
            scope.spawn(move || (2..).take_while(|_| goes_on()).for_each(|version| put(&writer, "work", version)));
            scope.spawn(|| {
                (0..).take_while(|_| goes_on()).for_each(|_| drop(api.invoke("work", &json!({})).expect(200)))
            });
            while goes_on() {
                let id = api.fire("work", &json!({}));
                assert_eq!(api.record(&id, RECOVERY)["response"]["success"], true);
            }
        });

        // Who goes on asking does not keep it.
        let asks = |api: Api| {
            let path = "/actions/work?blocking=true";
            while api.request("POST", path, Some(&json!({}))).is_ok_and(|reply| reply.status == 200) {}
        };
        let callers: Vec<_> = (0..4).map(|_| api.clone()).map(|api| thread::spawn(move || asks(api))).collect();
        std::fs::write(&gate, "").expect("a file can be written");
        let status = stopping.ended(RECOVERY);
        assert!(status.success(), "{status}");
        callers.into_iter().for_each(|caller| caller.join().expect("no panic"));
        assert_eq!(cluster.nodes[0].api().record(&long, RECOVERY)["response"]["success"], true);
    }

    /// These cases share a cluster. The first counts all activations.
    #[test]
    fn restarts_of_all_nodes_keep_records_and_referenced_code() {
        let mut cluster = start(3);
        a_whole_cluster_stops_and_comes_back_with_what_ended_last(&mut cluster);
        old_code_goes_when_no_action_names_it_and_not_before(&mut cluster);
    }

    #[test]
    fn what_waits_on_a_node_that_is_drained_or_stops_is_run_by_others_while_it_still_runs_something() {
        let like = Options { memory: "512MB", ..with_config(&format!("{RELAXED}[containers]\nprewarm = []\n")) };
        let mut cluster = Cluster::start_like(program(), 3, like);
        let (first, other, shard) = (&cluster.nodes[0], &cluster.nodes[1], cluster.shard_of("tester"));
        let api = other.api();
        put(&api, "work", 1);
        let be_alone = || {
            first.command(&["node", "undrain"]);
            ["n2", "n3"].iter().for_each(|other| drop(first.command(&["node", "drain", other])));
            wait::until(RECOVERY, "the first to know, and to lead", || {
                let draining = list(first).iter().filter(|node| node["state"] == "draining").count();
                draining == 2 && cluster.leader_of(&shard) == Some(0)
            });
        };
        // Alone with all work, it fills its two containers for long.
        be_alone();
        let folder = tempfile::tempdir().expect("a folder");
        let gate = folder.path().join("gate");
        let long = json!({ "simulate": { "until": gate } });
        let long: Vec<String> = (0..2).map(|_| first.api().fire("work", &long)).collect();
        wait::until(RECOVERY, "it to be busy", || first.busy("work") == 2);

        let ways: [fn(&TestNode); 2] =
            [|node| drop(node.command(&["node", "drain"])), |node| node.signal(Signal::TERM)];
        for leave in ways {
            be_alone();
            let short: Vec<String> = (0..20).map(|_| first.api().fire("work", &json!({}))).collect();
            for node in [first, other] {
                let told = wait::eventually(RECOVERY, "it to be told how much waits there", || {
                    let told = list(node).into_iter().find(|node| node["name"] == "n1").expect("it is a member");
                    if told["queued"] == short.len() { Ok(told) } else { Err(told) }
                });
                assert_eq!(told["version"], first.status()["version"]);
            }
            ["n2", "n3"].iter().for_each(|other| drop(first.command(&["node", "undrain", other])));
            leave(first);
            wait::until(RECOVERY, "others to lead", || others_lead(first));
            for id in &short {
                assert_eq!(api.record(id, RECOVERY)["response"]["success"], true);
            }
        }
        assert_eq!(api.all_activations().len(), 2 * 20, "one record each, and what runs is waited for");
        std::fs::write(&gate, "").expect("a file can be written");
        cluster.nodes[0].ended(RECOVERY);
        for id in &long {
            assert_eq!(api.record(id, RECOVERY)["response"]["success"], true, "what ran has ended in order");
        }
    }
}

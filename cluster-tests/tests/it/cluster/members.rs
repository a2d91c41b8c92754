//! Nodes join, leave and are lost for good, and the others go on.

use std::{
    collections::HashMap,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use cluster_tests::{
    chaos::{Starts, quorum},
    client::{ActionOptions, Api},
    cluster::{Cluster, RELAXED, TOKEN, USUAL, with_config},
    node::{Options, TestNode, free_address, program},
    wait,
};
use serde_json::{Value, json};

/// Generous, for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Between two calls of a client.
const PAUSE: Duration = Duration::from_millis(20);

fn start(size: usize) -> Cluster {
    Cluster::start(program(), size)
}

/// Stores an action that answers with `version`. False: that was refused, or nobody knows.
fn write(api: &Api, name: &str, version: u64) -> bool {
    let body = json!({
        "exec": { "kind": "nodejs:20", "code": "function main(p) { return p }" },
        "parameters": [{ "key": "version", "value": version }],
    });
    let path = format!("/actions/{name}?overwrite=true");
    api.request("PUT", &path, Some(&body)).is_ok_and(|reply| reply.status == 200)
}

/// As `whisp node remove` wants it; names may be given twice.
fn number(node: &TestNode) -> String {
    node.status()["node"].to_string()
}

fn list(node: &TestNode) -> Vec<Value> {
    serde_json::from_str(&node.command(&["node", "list", "--json"])).expect("a list")
}

/// Waits until `node` has ended because it was removed.
fn ends_as_removed(node: &mut TestNode) {
    let status = node.ended(TIMEOUT);
    let log = node.log();
    assert_eq!(status.code(), Some(4), "{log}");
    assert!(log.contains("was removed from the cluster; it can join as a new node"), "{log}");
}

/// Ends what runs beside a test with it, also when it fails.
struct Ends<'a>(&'a AtomicBool);

impl Drop for Ends<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

#[test]
fn nodes_join_stop_and_are_removed() {
    let mut cluster = start(1);
    assert!(write(&cluster.nodes[0].api(), "work", 0));
    cluster.join();
    cluster.join();
    cluster.settle();
    wait::until(TIMEOUT, "all to hear of each other", || {
        cluster.nodes.iter().all(|node| {
            let nodes = list(node);
            nodes.len() == 3 && nodes.iter().all(|node| matches!(node["state"].as_str(), Some("here" | "live")))
        })
    });

    // One stops in order: the others go on without a failure.
    let (first, rest) = cluster.nodes.split_at_mut(1);
    first[0].stop();
    for version in 0..20 {
        assert!(write(&rest[0].api(), "work", version));
        rest[1].api().invoke("work", &json!({})).expect(200);
    }
    first[0].start_again();
    first[0].api().invoke("work", &json!({})).expect(200);

    // One is removed while it runs: it ends, and says why.
    rest[0].command(&["node", "remove", "n3"]);
    ends_as_removed(&mut rest[1]);
    wait::until(TIMEOUT, "the others to know", || list(&rest[0]).len() == 2);
    assert!(write(&rest[0].api(), "work", 99));
    assert_eq!(rest[0].different_copies(), [Value::Null; 0]);
}

/// They have one token, and each is told to join the other.
#[test]
fn two_clusters_that_meet_stay_two_and_say_so() {
    let mut one = start(1);
    assert!(write(&one.nodes[0].api(), "work", 1));
    let key = one.nodes[0].key().to_owned();
    let mut other = Cluster::begin_with(program(), &key, |_| {});
    let id = |cluster: &Cluster| cluster.nodes[0].status()["cluster_id"].clone();
    let address = |cluster: &Cluster| list(&cluster.nodes[0])[0]["address"].as_str().expect("an address").to_owned();
    let (ids, both) = ([id(&one), id(&other)], [address(&one), address(&other)].join(","));
    assert_ne!(ids[0], ids[1]);
    for node in [&mut one.nodes[0], &mut other.nodes[0]] {
        node.stop();
        node.set_argument("--join", &both);
        node.start_again();
        wait::until(TIMEOUT, "it to say so", || node.log().contains("belongs to cluster"));
    }
    // Gossip looks for the others once a second.
    thread::sleep(Duration::from_secs(3));
    assert_eq!([id(&one), id(&other)], ids);
    assert_eq!([&one, &other].map(|cluster| list(&cluster.nodes[0]).len()), [1, 1]);
    assert_eq!(one.nodes[0].api().get("/actions/work").status, 200);
    assert_eq!(other.nodes[0].api().get("/actions/work").status, 401, "it knows a user of the other cluster");
}

/// With two nodes the founder alone votes in `meta`, and each shard needs both.
#[test]
fn of_two_nodes_the_founder_can_be_removed() {
    let mut cluster = start(1);
    let api = cluster.nodes[0].api();
    assert!(write(&api, "work", 0));
    let before = api.fire("work", &json!({}));
    // A file, which only voters keep.
    let code = format!("// {}", "x".repeat(200 << 10));
    api.put_action("large", "nodejs:20", &code, ActionOptions::default());
    cluster.join();
    cluster.settle();
    cluster.nodes[1].command(&["node", "remove", "n1"]);
    ends_as_removed(&mut cluster.nodes[0]);
    cluster.settle();
    let api = cluster.nodes[1].api();
    assert!(write(&api, "work", 1));
    assert_eq!(api.invoke("work", &json!({})).expect(200)["response"]["result"]["version"], 1);
    assert_eq!(api.get("/actions/large").expect(200)["exec"]["code"], code);
    let after = api.fire("work", &json!({}));
    for id in [before, after] {
        assert_eq!(api.record(&id, TIMEOUT)["response"]["success"], true);
    }
}

/// Calls the action `name` through `leaving` from before it is removed until it ends, while it changes all the time.
fn remove_under_load(mut leaving: TestNode, stays: &TestNode, name: &str) {
    let (writer, caller) = (stays.api(), leaving.api());
    assert!(write(&writer, name, 0));
    let (over, acknowledged, fresh) = (AtomicBool::new(false), AtomicU64::new(0), AtomicU64::new(0));
    thread::scope(|scope| {
        let _ends = Ends(&over);
        scope.spawn(|| {
            for version in (1..).take_while(|_| !over.load(Ordering::SeqCst)) {
                if write(&writer, name, version) {
                    acknowledged.store(version, Ordering::SeqCst);
                }
            }
        });
        for _ in 0..4 {
            scope.spawn(|| {
                while !over.load(Ordering::SeqCst) {
                    let expected = acknowledged.load(Ordering::SeqCst);
                    match caller.request("POST", &format!("/actions/{name}?blocking=true"), Some(&json!({}))) {
                        // Who may be out of date says so.
                        Ok(reply) if reply.status == 200 && !reply.headers.contains_key("x-whisp-stale") => {
                            let used = reply.json()["response"]["result"]["version"].as_u64();
                            assert!(used >= Some(expected), "{used:?} was used after {expected} was acknowledged");
                            fresh.fetch_add(1, Ordering::SeqCst);
                        }
                        _ => thread::sleep(PAUSE),
                    }
                }
            });
        }
        wait::until(TIMEOUT, "calls and writes", || {
            fresh.load(Ordering::SeqCst) > 100 && acknowledged.load(Ordering::SeqCst) > 10
        });
        stays.command(&["node", "remove", &number(&leaving)]);
        ends_as_removed(&mut leaving);
    });
}

mod chaos {
    use super::*;

    #[test]
    fn accepted_work_is_done_once_while_shards_move() {
        let mut cluster = start(4);
        assert!(write(&cluster.nodes[0].api(), "work", 0));
        let leaving = cluster.leader_of(&cluster.shard_of("tester")).expect("it has settled");
        let starts = Starts::default();
        let work = json!({ "simulate": { "after_ms": 100, "noted_in": starts.path() } });
        let apis: Vec<Api> = cluster.nodes.iter().map(TestNode::api).collect();
        let (over, accepted) = (AtomicBool::new(false), Mutex::new(Vec::new()));
        thread::scope(|scope| {
            let _ends = Ends(&over);
            for (place, api) in apis.iter().enumerate() {
                let (over, accepted, work) = (&over, &accepted, &work);
                scope.spawn(move || {
                    while !over.load(Ordering::SeqCst) {
                        match api.request("POST", "/actions/work", Some(work)) {
                            Ok(reply) if reply.status == 202 => {
                                accepted.lock().unwrap_or_else(PoisonError::into_inner).push(reply.activation_id());
                            }
                            // It may run, once.
                            failed => assert_eq!(place, leaving, "{:?}", failed.map(|reply| reply.text)),
                        }
                        thread::sleep(3 * PAUSE);
                    }
                });
            }
            cluster.nodes[0].command(&["node", "remove", &number(&cluster.nodes[leaving])]);
            ends_as_removed(&mut cluster.nodes[leaving]);
            cluster.settle();
            cluster.join();
            cluster.settle();
        });

        let accepted = accepted.into_inner().unwrap_or_else(PoisonError::into_inner);
        for node in cluster.nodes.iter().filter(|node| node.runs()) {
            let api = node.api();
            let records = wait::eventually(TIMEOUT, "a record of all that was accepted", || {
                let records = api.all_activations();
                let mut times: HashMap<&str, usize> = HashMap::new();
                for record in &records {
                    *times.entry(record["activationId"].as_str().unwrap_or_default()).or_default() += 1;
                }
                let missing = accepted.iter().filter(|id| !times.contains_key(id.as_str())).count();
                let doubled = times.values().filter(|times| **times > 1).count();
                if missing + doubled == 0 {
                    Ok(records)
                } else {
                    Err(format!("{missing} are missing, {doubled} doubled"))
                }
            });
            let failed: Vec<&Value> = records.iter().filter(|record| record["statusCode"] != 0).collect();
            assert!(
                failed.is_empty(),
                "{} of {} were lost, though no node was: {}",
                failed.len(),
                records.len(),
                failed[0]
            );
            let violations = starts.violations(&records);
            assert!(violations.is_empty(), "{violations:?}");
        }
    }
}

mod slow {
    use super::*;

    #[test]
    fn who_is_removed_under_load_ends_soon_and_uses_nothing_out_of_date() {
        let mut cluster = start(4);
        for leads in [false, true] {
            let leader = wait::eventually(TIMEOUT, "a leader", || cluster.leader_of("meta").ok_or("there is none"));
            let leaving = if leads { leader } else { (leader + 1) % cluster.nodes.len() };
            let leaving = cluster.nodes.remove(leaving);
            remove_under_load(leaving, &cluster.nodes[0], if leads { "leader" } else { "follower" });
            cluster.settle();
        }
        assert_eq!(cluster.nodes[0].different_copies(), [Value::Null; 0]);
    }

    #[test]
    fn who_is_gone_is_replaced_however_often_leaders_change() {
        let like = with_config(&format!("{RELAXED}[cluster]\nevict_after = \"10s\"\n"));
        let mut cluster = Cluster::start_like(program(), 4, like);
        let mut lost = cluster.nodes.remove(cluster.leader_of("meta").expect("it has settled"));
        let lost_number = lost.status()["node"].clone();
        lost.kill();
        let leader = || wait::eventually(TIMEOUT, "a leader", || cluster.leader_of("meta").ok_or("there is none"));
        wait::until(TIMEOUT, "another to vote instead", || {
            let leads = leader();
            // Long enough to miss the lost node, and too short to replace it.
            thread::sleep(Duration::from_secs(4));
            cluster.nodes[leads].command(&["node", "drain"]);
            wait::until(TIMEOUT, "another to lead", || leader() != leads);
            cluster.nodes[leads].command(&["node", "undrain"]);
            cluster.nodes[leads].status()["groups"][0]["voters"]
                .as_array()
                .is_some_and(|voters| !voters.contains(&lost_number))
        });
        cluster.settle();
    }

    #[test]
    fn who_joined_with_a_wrong_address_gets_in_with_the_right_one() {
        let mut cluster = start(1);
        cluster.join();
        // Not the leader, which would hear of the address by the way.
        let member = list(&cluster.nodes[0])[1]["address"].as_str().expect("an address").to_owned();
        let (right, wrong) = (free_address().to_string(), free_address().to_string());
        let arguments = ["--cluster-addr", &right, "--advertise-addr", &wrong, "--join", &member, "--token", TOKEN];
        let options = Options { arguments: arguments.map(str::to_owned).to_vec(), ..with_config(RELAXED) };
        let mut new = TestNode::new(program(), options);
        new.launch();
        wait::until(TIMEOUT, "it to say what it waits for", || {
            new.log().contains(&format!("cluster state to {wrong}"))
        });
        new.kill();
        new.set_argument("--advertise-addr", &right);
        new.start_again();
        assert_eq!(list(&new).len(), 3);
    }

    /// `./dev chaos` checks that the refusals take at most two seconds.
    #[test]
    fn without_a_majority_every_write_is_refused() {
        println!("refused after: {}", quorum::lose_majority(&mut start(3)));
    }

    #[test]
    fn timers_can_be_changed_while_all_nodes_are_down() {
        let mut cluster = start(3);
        cluster.nodes.iter_mut().for_each(TestNode::kill);
        for node in &mut cluster.nodes {
            node.configure(&format!("{USUAL}profile = 'default'"));
            node.launch();
        }
        cluster.nodes.iter_mut().for_each(TestNode::wait_ready);
        assert!(write(&cluster.nodes[1].api(), "work", 1));
        crate::cluster::timers::wait_for_timers(&cluster.nodes[1], "default", true);
    }

    #[test]
    fn a_node_is_removed_while_another_is_drained() {
        let mut cluster = start(3);
        cluster.nodes.sort_by_cached_key(number);
        cluster.nodes[0].command(&["node", "drain"]);
        wait::until(TIMEOUT, "another to lead", || cluster.leader_of("meta").is_some_and(|leader| leader != 0));
        cluster.nodes[1].command(&["node", "remove", "3"]);
        ends_as_removed(&mut cluster.nodes.remove(2));
        cluster.settle();
        assert_eq!(cluster.leader_of("meta"), Some(1));
    }

    #[test]
    fn who_was_removed_while_it_was_down_is_told_so_at_its_start() {
        let mut cluster = start(3);
        cluster.nodes[2].stop();
        cluster.nodes[0].command(&["node", "remove", "n3"]);
        // No group waits for it any more.
        cluster.settle();
        cluster.nodes[2].launch();
        ends_as_removed(&mut cluster.nodes[2]);
    }

    #[test]
    fn a_node_starts_while_a_shard_has_no_majority_and_serves_what_it_can() {
        let mut cluster = start(5);
        assert!(write(&cluster.nodes[0].api(), "work", 1));
        let shard = cluster.shard_of("tester");
        let holders: Vec<usize> = (0..5).filter(|place| cluster.nodes[*place].holds(&shard)).collect();
        holders.iter().for_each(|place| cluster.nodes[*place].kill());
        cluster.nodes[holders[0]].start_again();
        assert!(cluster.nodes[holders[0]].log().contains("shard has no leader"));

        let api = cluster.nodes[holders[0]].api();
        assert!(write(&api, "work", 2));
        let answer = api.invoke("work", &json!({}));
        assert_eq!(answer.status, 200);
        assert_eq!(api.post("/actions/work", &json!({})).status, 503);
        cluster.nodes[holders[1]].start_again();
        for id in [answer.activation_id(), api.fire("work", &json!({}))] {
            assert_eq!(api.record(&id, TIMEOUT)["response"]["success"], true);
        }
    }

    #[test]
    fn members_that_come_back_at_other_addresses_are_found() {
        let mut cluster = start(3);
        assert!(write(&cluster.nodes[0].api(), "work", 1));
        cluster.nodes[1].stop();
        cluster.nodes[1].set_argument("--cluster-addr", &free_address().to_string());
        cluster.nodes[1].start_again();
        cluster.settle();

        // All at once: only `--join` says where.
        let addresses: Vec<String> = (0..3).map(|_| free_address().to_string()).collect();
        cluster.nodes.iter_mut().for_each(TestNode::kill);
        for (node, address) in cluster.nodes.iter_mut().zip(&addresses) {
            node.set_argument("--cluster-addr", address);
            node.set_argument("--join", &addresses.join(","));
            node.launch();
        }
        cluster.nodes.iter_mut().for_each(TestNode::wait_ready);
        assert!(write(&cluster.nodes[2].api(), "work", 2));
        assert_eq!(cluster.nodes[1].api().invoke("work", &json!({})).expect(200)["response"]["result"]["version"], 2);
    }

    #[test]
    fn who_is_gone_for_good_is_replaced_and_its_machine_joins_as_a_new_node() {
        let like = with_config(&format!("{RELAXED}[cluster]\nevict_after = \"4s\"\n"));
        let mut cluster = Cluster::start_like(program(), 4, like);
        assert!(write(&cluster.nodes[0].api(), "work", 7));
        let accepted: Vec<String> = (0..40).map(|at| cluster.nodes[at % 4].api().fire("work", &json!({}))).collect();
        let lost = cluster.leader_of("meta").expect("it has settled");
        accepted.iter().for_each(|id| drop(cluster.nodes[lost].api().record(id, TIMEOUT)));
        let former = number(&cluster.nodes[lost]);

        cluster.nodes[lost].kill();
        std::fs::remove_dir_all(cluster.nodes[lost].data_dir()).expect("its disk can be wiped");
        // Another votes instead, and each shard has three replicas again.
        cluster.settle();

        cluster.nodes[lost].start_again();
        cluster.settle();
        assert_ne!(number(&cluster.nodes[lost]), former, "what the former node had promised is forgotten");
        // Both have one name.
        let (name, new) = (format!("n{}", lost + 1), number(&cluster.nodes[lost]));
        let refused = cluster.nodes[lost].try_command(&["node", "remove", &name]);
        let text = String::from_utf8_lossy(&refused.stderr);
        assert!(text.contains(&format!("specify the ID: {former} or {new}")), "{text}");
        cluster.nodes[lost].command(&["node", "remove", &former]);
        for node in &cluster.nodes {
            assert_eq!(node.api().invoke("work", &json!({})).expect(200)["response"]["result"]["version"], 7);
            accepted.iter().for_each(|id| drop(node.api().record(id, TIMEOUT)));
        }
        assert_eq!(cluster.nodes[lost].different_copies(), [Value::Null; 0]);
    }
}

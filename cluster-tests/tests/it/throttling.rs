//! Rate limits summed over three nodes, within the overshoot that `docs/operate/throttling.md` states.

use std::{fs, thread, time::Duration};

use cluster_tests::{
    client::{ActionOptions, Api, Reply},
    cluster::Cluster,
    feeds::{TestFeed, dev_options},
    node::{TestNode, program},
    wait,
};
use rustix::process::Signal;
use serde_json::json;
use whisp_base::clock;

const TIMEOUT: Duration = Duration::from_secs(60);
/// The documented delay after which every node counts a request. The tests sleep for it because it is the claim.
const VISIBLE_AFTER: Duration = Duration::from_millis(250);

fn start() -> Cluster {
    let cluster = Cluster::start(program(), 3);
    for node in &cluster.nodes {
        wait::until(TIMEOUT, "gossip to list all nodes", || node.api().get("//invokers/ready").status == 200);
    }
    cluster
}

/// Runs `observe` with one client per node for a new namespace that has `limit`, and returns what it saw within one
/// wall-clock minute. A run that spans a reset of the counters is discarded unseen, so `observe` must leave assertions
/// on counts to the caller.
fn within_one_minute<T>(cluster: &Cluster, limit: [&str; 2], observe: impl Fn(&[Api]) -> T) -> T {
    let minute = || clock::unix_ms() / 60_000;
    for run in 0..2 {
        let namespace = format!("{}-{}-{run}", limit[0].trim_start_matches('-'), limit[1]);
        let key = cluster.nodes[0].create_user(&namespace);
        cluster.nodes[0].command(&["limits", "set", &namespace, limit[0], limit[1]]);
        let apis: Vec<Api> = cluster.nodes.iter().map(|node| Api::new(node.address(), &key)).collect();
        apis[0].put_action("echo", "nodejs:20", "echo", ActionOptions::default());
        apis[0].put("/triggers/event", &json!({})).expect(200);
        let (before, seen) = (minute(), observe(&apis));
        if minute() == before {
            return seen;
        }
    }
    panic!("two runs in a row spanned the end of a minute");
}

/// The status of a reply, or the text of a 429.
fn outcome(reply: &Reply) -> String {
    match reply.json()["error"].as_str() {
        Some(text) if reply.status == 429 => text.to_owned(),
        _ => reply.status.to_string(),
    }
}

fn calls_on_invocation_lane(node: &TestNode) -> u64 {
    let metrics = node.api().get("//metrics").text;
    let count = metrics.lines().find_map(|line| line.strip_prefix(r#"whisp_peer_calls_total{lane="invocations"} "#));
    count.expect("the metric").parse().expect("a count")
}

fn assert_rates_are_summed(cluster: &Cluster) {
    // A client that pauses before it changes nodes meets the exact limit.
    for (flag, path, admitted) in
        [("--invocationsPerMinute", "/actions/echo", "202"), ("--firesPerMinute", "/triggers/event", "204")]
    {
        let seen = within_one_minute(cluster, [flag, "7"], |apis| {
            let mut seen = Vec::new();
            for (node, calls) in [(0, 3), (1, 2), (2, 3), (0, 1)] {
                seen.extend((0..calls).map(|_| outcome(&apis[node].post(path, &json!({})))));
                thread::sleep(VISIBLE_AFTER);
            }
            seen
        });
        assert_eq!(seen[..7], [admitted; 7]);
        let refusal = |count| format!("Too many requests in the last minute (count: {count}, allowed: 7).");
        assert_eq!(seen[7..], [refusal(8), refusal(9)]);
    }

    // With all nodes busy, the last admitted call misses at most 250 ms of calls on each of the two others: 11 that
    // arrived in that time, and one that was waiting.
    const ALLOWED: usize = 90;
    const OVERSHOOT: usize = 2 * 12;
    let statuses: Vec<u16> = within_one_minute(cluster, ["--invocationsPerMinute", &ALLOWED.to_string()], |apis| {
        let call = |api: &Api| {
            thread::sleep(VISIBLE_AFTER / 10);
            api.invoke("echo", &json!({})).status
        };
        thread::scope(|scope| {
            let client = |api| scope.spawn(move || (0..ALLOWED).map(|_| call(api)).collect::<Vec<_>>());
            let clients: Vec<_> = apis.iter().map(client).collect();
            clients.into_iter().flat_map(|client| client.join().expect("the client ends")).collect()
        })
    });
    let count = |status| statuses.iter().filter(|seen| **seen == status).count();
    println!("admitted {} of {} calls with a limit of {ALLOWED}", count(200), statuses.len());
    assert!((ALLOWED..=ALLOWED + OVERSHOOT).contains(&count(200)), "{statuses:?}");
    assert_eq!(count(200) + count(429), statuses.len());
}

fn assert_concurrency_sums_blocking_calls_and_the_backlog(cluster: &Cluster) {
    let apis: Vec<Api> = cluster.nodes.iter().map(TestNode::api).collect();
    let folder = tempfile::tempdir().expect("a folder");
    let (gate, started) = (folder.path().join("gate"), folder.path().join("started"));
    let code = json!({"run": {"until": gate, "noted_in": started}}).to_string();
    apis[0].put_action("wait", "nodejs:20", &code, ActionOptions::default());
    apis[0].put_action("echo", "nodejs:20", "echo", ActionOptions::default());
    cluster.nodes[2].command(&["limits", "set", "tester", "--concurrentInvocations", "3"]);

    let accepted = apis[2].fire("wait", &json!({}));
    let blocking = [0, 1].map(|node| {
        let api = apis[node].clone();
        thread::spawn(move || api.invoke("wait", &json!({})).status)
    });
    let running = || fs::read_to_string(&started).unwrap_or_default().lines().count();
    wait::until(TIMEOUT, "three activations to run", || running() == 3);
    thread::sleep(VISIBLE_AFTER);
    for api in &apis {
        let reply = api.invoke("echo", &json!({}));
        assert_eq!(outcome(&reply), "Too many concurrent requests in flight (count: 3, allowed: 3).");
    }
    fs::write(&gate, "").expect("the gate opens");
    assert_eq!(blocking.map(|call| call.join().expect("the call ends")), [200, 200]);
    apis[0].record(&accepted, TIMEOUT);

    // An old sample never refuses: one call at a time fits a limit of 1 on any node.
    cluster.nodes[0].command(&["limits", "set", "tester", "--concurrentInvocations", "1"]);
    for api in apis.iter().cycle().take(30) {
        api.invoke("echo", &json!({})).expect(200);
    }
}

mod cluster {
    use super::*;

    #[test]
    fn nodes_exchange_counts_on_demand_and_outlive_a_hung_peer() {
        let cluster = start();
        // The hung node must not be one that the others need for a read lease.
        let leader = cluster.leader_of("meta").expect("a leader");
        let (node, hung) = (&cluster.nodes[leader], &cluster.nodes[(leader + 1) % 3]);
        // A missing action is throttled too, and is never forwarded.
        let attempt = |node: &TestNode| node.api().post("/actions/none", &json!({})).status;
        let calls = || cluster.nodes.iter().map(calls_on_invocation_lane).sum::<u64>();
        let before = calls();
        assert_eq!((attempt(node), calls()), (404, before), "nothing is enforced");

        hung.command(&["limits", "enforce", "on"]);
        assert_eq!(node.command(&["limits", "enforce"]), "on: all rate limits are enforced");
        assert_eq!(node.api().post("/triggers/none", &json!({})).status, 404);
        thread::sleep(4 * VISIBLE_AFTER);
        assert_eq!(calls(), before + 2, "one call to each peer, then silence");

        node.command(&["limits", "set", "tester", "--invocationsPerMinute", "1000", "--firesPerMinute", "0"]);
        hung.signal(Signal::STOP);
        let while_hung = (attempt(node), node.api().post("/triggers/none", &json!({})).status);
        let invokers = wait::eventually(TIMEOUT, "the hung node to be down", || {
            let reply = node.api().get("//invokers/ready");
            if reply.status == 500 { Ok((reply.json(), node.api().get("//invokers").text)) } else { Err(reply.text) }
        });
        hung.signal(Signal::CONT);
        assert_eq!(while_hung, (404, 429));
        assert_eq!(invokers.0, json!({"unhealthy": "1/3"}));
        assert!(invokers.1.contains(&format!(r#"/n{}":"down""#, (leader + 1) % 3 + 1)), "{}", invokers.1);

        // Once the node is back, its requests count again.
        let key = node.create_user("returner");
        node.command(&["limits", "enforce", "off"]);
        node.command(&["limits", "set", "returner", "--concurrentInvocations", "1"]);
        let (here, there) = (Api::new(node.address(), &key), Api::new(hung.address(), &key));
        let folder = tempfile::tempdir().expect("a folder");
        let (gate, started) = (folder.path().join("gate"), folder.path().join("started"));
        let code = json!({"run": {"until": gate, "noted_in": started}}).to_string();
        here.put_action("wait", "nodejs:20", &code, ActionOptions::default());
        wait::until(TIMEOUT, "the node to catch up", || there.get("/actions/wait").status == 200);
        let call = thread::spawn(move || there.invoke("wait", &json!({})).status);
        wait::until(TIMEOUT, "the call to run", || started.exists());
        wait::until(TIMEOUT, "the call to count", || here.post("/actions/none", &json!({})).status == 429);
        fs::write(&gate, "").expect("the gate opens");
        assert_eq!(call.join().expect("the call ends"), 200);
    }

    #[test]
    fn limits_hold_across_nodes_within_the_stated_overshoot() {
        let cluster = start();
        assert_rates_are_summed(&cluster);
        assert_concurrency_sums_blocking_calls_and_the_backlog(&cluster);
    }

    /// Feeds are placed by their names, so these run on several nodes.
    #[test]
    fn busy_feeds_leave_room_for_callers_a_schedule_and_their_own_deletion() {
        let cluster = Cluster::start_like(program(), 3, dev_options());
        let (node, api) = (&cluster.nodes[0], cluster.nodes[0].api());
        let slow = json!({ "run": { "after_ms": 700 } }).to_string();
        api.put_action(cluster_tests::feeds::HANDLER, "nodejs:20", &slow, ActionOptions::default());
        api.put_action("echo", "nodejs:20", "echo", ActionOptions::default());
        let streams =
            ["a", "b", "c"].map(|name| TestFeed::create(node, name, "state/changes", &json!({ "prefix": "k" })));
        node.command(&["limits", "set", "tester", "--concurrentInvocations", "2"]);
        let operations: Vec<_> =
            (0..32).map(|n| json!({ "op": "put", "key": format!("k{n}"), "value": "v" })).collect();
        api.post("//api/v1/state/containers/_/batch", &json!({ "operations": operations })).expect(200);
        let schedule = TestFeed::create(node, "tick", "alarms/alarm", &json!({ "cron": "* * * * * *" }));

        let mut statuses = Vec::new();
        wait::until(TIMEOUT, "three turns of each feed", || {
            statuses.push(api.invoke("echo", &json!({})).status);
            streams.iter().chain([&schedule]).all(|feed| feed.records().len() >= 3)
        });
        let fires = streams.each_ref().map(|feed| feed.records().len());
        assert!(fires.iter().all(|fires| *fires <= 8), "{fires:?}");
        // A call can count twice while it is being accepted, so a few are refused.
        assert!(statuses.iter().filter(|status| **status == 200).count() * 4 > statuses.len() * 3, "{statuses:?}");

        node.command(&["limits", "set", "tester", "--concurrentInvocations", "0", "--invocationsPerMinute", "0"]);
        api.invoke("echo", &json!({})).expect(429);
        streams[0].wait_for_state("paused");
        schedule.succeeds("UPDATE", &json!({ "cron": "0 0 1 jul *" }));
        streams[0].delete();
    }
}

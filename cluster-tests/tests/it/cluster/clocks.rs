//! One wrong clock expires and fires nothing.

use cluster_tests::{
    clock::FakeClock,
    cluster::{Cluster, with_config},
    feeds::TestFeed,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::json;

use super::fixture::*;
use crate::state;

const EIGHT_HOURS: i64 = 8 * 3600;

#[test]
fn a_node_whose_clock_jumps_or_starts_wrong_keeps_the_cluster_time_and_gives_up_leadership() {
    let mut cluster = Cluster::start(program(), 3);
    let (shard, clock) = (cluster.shard_of("tester"), FakeClock::new(0));
    let at = cluster.leader_of(&shard).unwrap();
    cluster.nodes[at].stop();
    cluster.nodes[at].set_environment(clock.variables());
    cluster.nodes[at].start_again();
    cluster.settle();
    let api = cluster.nodes[at].api();
    api.put(&state::at("session?ttl=3600"), &json!(1)).expect(200);
    let stamp =
        |node: &TestNode| node.api().put("/packages/p?overwrite=true", &json!({})).expect(200)["updated"].as_u64();
    let began = stamp(&cluster.nodes[at]).unwrap();

    clock.set(EIGHT_HOURS);
    wait::until(TIMEOUT, "another leader", || {
        assert_ne!(api.get(&state::at("session")).status, 404, "the key has expired");
        cluster.leader_of(&shard).is_some_and(|leader| leader != at)
    });
    await_problem(&cluster.nodes[at], "clock_offset", "it is 8 h ahead");
    await_problem(&cluster.nodes[(at + 1) % 3], "clock_offset", &format!("n{} has a clock that differs", at + 1));

    let node = &mut cluster.nodes[at];
    node.stop();
    node.start_again();
    assert!(stamp(node).unwrap() - began < 3_600_000);
    clock.set(0);
    await_problem(node, "clock_offset", "");
    assert_eq!(node.api().get(&state::at("session")).expect(200), 1);
}

#[test]
fn a_restart_with_a_clock_ahead_and_no_majority_expires_nothing() {
    restart_into_a_dispute(EIGHT_HOURS);
}

/// After a power loss, two of three nodes return, and the first has a wrong clock.
fn restart_into_a_dispute(offset_seconds: i64) {
    let (mut cluster, clock) = (Cluster::start(program(), 3), FakeClock::new(offset_seconds));
    let expiry = |node: &TestNode, key: &str| -> u64 {
        let reply = node.api().get(&state::at(key));
        assert_eq!(reply.status, 200, "{key}");
        reply.headers["x-key-expires-ms"].parse().unwrap()
    };
    cluster.nodes[0].api().put(&state::at("before?ttl=3600"), &json!(1)).expect(200);
    let before = expiry(&cluster.nodes[0], "before");
    cluster.nodes.iter_mut().for_each(TestNode::kill);
    cluster.nodes[0].set_environment(clock.variables());
    std::thread::scope(|scope| {
        for node in &mut cluster.nodes[..2] {
            scope.spawn(|| node.start_again());
        }
    });

    for node in &cluster.nodes[..2] {
        wait::until(TIMEOUT, "the shard's leader", || node.api().get(&state::at("before")).status != 503);
        assert_eq!(expiry(node, "before"), before);
        await_problem(node, "clock_offset", "8 h apart, and no majority agrees");
        let problems = node.status()["problems"].take();
        let dispute = problems.as_array().unwrap().iter().find(|problem| problem["kind"] == "clock_offset");
        assert_eq!(dispute.unwrap()["severity"], "error");
    }
    cluster.nodes[1].api().put(&state::at("during?ttl=3600"), &json!(1)).expect(200);
    // Its daily tick was four hours ago.
    let cron = json!({ "cron": format!("0 {} * * *", (before / 3_600_000 - 5) % 24) });
    let daily = TestFeed::create(&cluster.nodes[1], "daily", "alarms/alarm", &cron);
    // Several, because a feed that moves to another node is loaded again anyway.
    let often = ["a", "b", "c", "d", "e", "f"]
        .map(|name| TestFeed::create(&cluster.nodes[1], name, "alarms/alarm", &json!({ "cron": "* * * * * *" })));

    cluster.nodes[2].start_again();
    await_problem(&cluster.nodes[0], "clock_offset", "it is 8 h");
    assert_eq!(expiry(&cluster.nodes[2], "before"), before);
    assert!(expiry(&cluster.nodes[2], "during") >= before + 1000 * offset_seconds.max(0).cast_unsigned());
    for feed in often {
        feed.wait_for_fires(3);
    }
    assert_eq!(daily.payloads().len(), 0, "a schedule has fired for a tick from before it existed");
}

#[test]
fn a_schedule_of_a_single_node_recovers_from_a_position_in_the_future() {
    let clock = FakeClock::new(EIGHT_HOURS);
    let node = TestNode::start(program(), Options { environment: clock.variables(), ..with_config("") });
    let alarm = TestFeed::create(&node, "tick", "alarms/alarm", &json!({ "cron": "* * * * * *" }));
    alarm.wait_for_fires(1);
    clock.set(0);
    let rewound = alarm.wait_for_status("the report", |status| status.to_string().contains("The clock was set back"));
    alarm.wait_for_status("more ticks", |status| status["events"].as_u64() > rewound["events"].as_u64());
}

mod slow {
    use super::*;

    #[test]
    fn state_that_is_written_on_a_disputed_clock_that_is_behind_outlasts_the_dispute() {
        restart_into_a_dispute(-EIGHT_HOURS);
    }

    #[test]
    fn two_nodes_whose_clocks_differ_report_that_and_continue() {
        let (mut cluster, clock) = (Cluster::start(program(), 1), FakeClock::new(-1800));
        let second = cluster.add_stopped();
        second.set_environment(clock.variables());
        second.start_again();
        await_problem(&cluster.nodes[0], "clock_offset", "30 min apart, and no majority agrees");
        for node in &cluster.nodes {
            node.api().put(&state::at("k"), &json!(1)).expect(200);
        }
    }
}

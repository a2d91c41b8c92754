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

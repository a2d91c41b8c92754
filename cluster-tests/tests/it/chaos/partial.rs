//! One short case of each partial fault. It ends once the status has named the fault and all work has progressed.

use cluster_tests::{
    chaos::partial::{
        self, Case, Kind, Pace, Plan, Step,
        Target::{self, Compute, MetaLeader, ShardLeader, WorkerHolder},
    },
    cluster::{USUAL, with_config},
    machine,
    node::program,
};

/// A link's other end leads a shard, but not `meta`, so the victim keeps its session.
fn case(kind: Kind, victim: Target) -> Case {
    Case { kind, victim, peer: ShardLeader, step: None }
}

fn endure<const N: usize>(cases: [Case; N]) {
    machine::own(move || {
        let plan = Plan {
            program: program(),
            voters: 3,
            like: with_config(USUAL),
            pace: Pace::UntilSeen,
            seed: whisp_testkit::seed(),
        };
        partial::run(&plan, cases).assert_correct();
    });
}

#[test]
fn work_avoids_a_broken_link_and_the_status_names_it() {
    let one_way = Case { peer: MetaLeader, ..case(Kind::OneWay, ShardLeader) };
    endure([case(Kind::Link, Compute), one_way, case(Kind::Flapping, Compute)]);
}

#[test]
fn work_avoids_a_filtered_link_and_the_status_names_it() {
    endure([case(Kind::PeerPort, MetaLeader), case(Kind::LargePackets, Compute), case(Kind::GossipPort, ShardLeader)]);
}

#[test]
fn a_node_with_a_full_or_hanging_disk_loses_its_work_and_counts_for_no_quorum() {
    endure([case(Kind::FullDisk, WorkerHolder), case(Kind::HangingDisk, MetaLeader)]);
}

/// No case can follow this one, because a congested leader may get its shards back only after five minutes.
#[test]
fn work_continues_while_a_leader_is_congested() {
    endure([case(Kind::Congestion, ShardLeader)]);
}

#[test]
fn a_node_catches_up_over_a_narrow_link_and_another_can_then_stop() {
    endure([Case { step: Some(Step::Stop), ..case(Kind::Bandwidth, ShardLeader) }]);
}

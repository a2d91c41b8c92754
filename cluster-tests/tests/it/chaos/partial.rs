//! One short case of each partial fault. It ends once the status has named the fault and all work has progressed.

use std::time::Duration;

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
    endure_on(3, Pace::UntilSeen, cases);
}

fn endure_on<const N: usize>(voters: usize, pace: Pace, cases: [Case; N]) {
    machine::own(move || {
        let plan = Plan { program: program(), voters, like: with_config(USUAL), pace, seed: whisp_testkit::seed() };
        partial::run(&plan, cases).assert_correct();
    });
}

#[test]
fn work_avoids_a_broken_link_and_the_status_names_it() {
    endure([case(Kind::Link, Compute)]);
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

/// Of the voters, `can-stop` may approve only the victim, so a wrong approval stops a healthy one.
#[test]
fn a_slow_disk_counts_for_no_quorum_and_its_node_can_stop() {
    endure([Case { step: Some(Step::Stop), ..case(Kind::SlowDisk, ShardLeader) }]);
}

#[test]
fn a_lossy_voter_loses_its_queued_work_and_counts_for_no_quorum() {
    endure([Case { step: Some(Step::Kill), ..case(Kind::PacketLoss, ShardLeader) }]);
}

#[test]
fn a_node_whose_log_nobody_reads_serves_and_can_stop() {
    endure([Case { step: Some(Step::StopVictim), ..case(Kind::StalledLog, ShardLeader) }]);
}

/// Short cases of the faults that vary those above.
mod variants {
    mod slow {
        use super::super::*;

        #[test]
        fn work_avoids_a_one_way_or_flapping_link_and_the_status_names_it() {
            let one_way = Case { peer: MetaLeader, ..case(Kind::OneWay, ShardLeader) };
            endure([one_way, case(Kind::Flapping, Compute)]);
        }

        #[test]
        fn work_avoids_a_filtered_link_and_the_status_names_it() {
            endure([
                case(Kind::PeerPort, MetaLeader),
                case(Kind::LargePackets, Compute),
                case(Kind::GossipPort, ShardLeader),
            ]);
        }

        #[test]
        fn a_cluster_of_slow_disks_works_and_tolerates_nothing() {
            endure([case(Kind::SlowDisks, MetaLeader)]);
        }

        /// `can-stop` may approve only an end of the link, so a wrong approval leaves a quorum that needs the link.
        #[test]
        fn no_quorum_relies_on_a_lossy_link() {
            endure([Case { step: Some(Step::Kill), ..case(Kind::LossyLink, ShardLeader) }]);
        }

        #[test]
        fn writes_continue_during_a_burst_on_narrow_links() {
            endure([case(Kind::NarrowLinks, MetaLeader)]);
        }

        #[test]
        fn a_node_rejoins_without_ip_fragments() {
            endure([case(Kind::Fragments, ShardLeader)]);
        }

        /// With three voters, every group could move its leadership to the one that the victim reaches.
        #[test]
        fn a_ready_node_serves_through_its_last_link() {
            endure_on(5, Pace::UntilSeen, [case(Kind::LastLink, Compute)]);
        }
    }
}

/// In these cases the status must stay true for as long as the fault lasts.
mod slow {
    use super::*;

    const PACE: Pace = Pace::Timed(Duration::from_secs(45));

    fn with_step(kind: Kind, victim: Target, step: Step) -> Case {
        Case { step: Some(step), ..case(kind, victim) }
    }

    #[test]
    fn lasting_slow_disks_hide_no_outage() {
        endure_on(
            3,
            PACE,
            [with_step(Kind::SlowDisks, MetaLeader, Step::Kill), with_step(Kind::SlowDisk, MetaLeader, Step::Kill)],
        );
    }

    #[test]
    fn lasting_packet_loss_hides_no_outage() {
        endure_on(3, PACE, [Compute, ShardLeader].map(|victim| with_step(Kind::PacketLoss, victim, Step::Stop)));
    }

    #[test]
    fn narrow_links_lost_fragments_and_a_stalled_log_stop_no_work() {
        let kinds = [Kind::NarrowLinks, Kind::Fragments, Kind::StalledLog];
        endure_on(3, PACE, kinds.map(|kind| with_step(kind, MetaLeader, Step::Stop)));
    }
}

//! Finds the members whose disk or links are too slow for the Raft timers.

use std::{collections::BTreeSet, time::Duration};

use protocol::NodeId;
use whisp_transport::liveness::Members;

use crate::{
    health::MemberFault,
    raft::{GroupTimers, Groups, latency::append_time},
};

/// Judges this node, publishes the result, and returns the faults of the running `storage_nodes`.
pub(super) fn observe(
    groups: &Groups,
    members: &Members,
    storage_nodes: &BTreeSet<NodeId>,
) -> Vec<(NodeId, MemberFault)> {
    let (timers, latency) = (groups.timers().groups(), &groups.timers().latency);
    let measured = latency.peers();
    // A far peer is that peer's fault, so the nearest one that may vote counts.
    let settled = measured.iter().filter(|peer| peer.is_settled && storage_nodes.contains(&peer.node));
    let round_trip: Duration = settled.map(|peer| latency.shortest_round_trip(peer.node)).min().unwrap_or_default();
    let has_slow_links = are_links_slow(timers, round_trip);
    let round_trip = if has_slow_links { Duration::ZERO } else { round_trip };
    members.publish_slowness(is_disk_slow(timers, round_trip, groups.store().fsync_latency()), has_slow_links);

    let mut faults: Vec<(NodeId, MemberFault)> = Vec::new();
    for node in storage_nodes.iter().copied() {
        let conditions = if node == groups.node() { members.own_conditions() } else { members.conditions(node) };
        // The time of a peer's fsyncs may arrive before gossip brings its own judgement.
        let reported = measured.iter().find(|peer| peer.node == node);
        let reports_slow_disk = reported.is_some_and(|peer| is_disk_slow(timers, Duration::ZERO, peer.fsync));
        faults.extend((conditions.has_slow_disk || reports_slow_disk).then_some((node, MemberFault::SlowDisk)));
        faults.extend(conditions.has_slow_links.then_some((node, MemberFault::SlowLinks)));
    }
    faults
}

/// A vote times out after `election_min`.
fn is_disk_slow(timers: GroupTimers, round_trip: Duration, fsync: Duration) -> bool {
    append_time(round_trip, fsync) > timers.meta.election_min.min(timers.shards.election_min)
}

/// A heartbeat times out when the next one is due.
fn are_links_slow(timers: GroupTimers, round_trip: Duration) -> bool {
    round_trip > timers.meta.heartbeat.min(timers.shards.heartbeat)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_follow_the_timers() {
        let ms = Duration::from_millis;
        let disk = |timers, round_trip, fsync| is_disk_slow(timers, ms(round_trip), ms(fsync));
        assert!(!disk(GroupTimers::DEFAULT, 100, 200) && !disk(GroupTimers::DEFAULT, 0, 400));
        assert!(disk(GroupTimers::DEFAULT, 100, 400) && disk(GroupTimers::FAST, 0, 60));
        assert_eq!([200, 201].map(|time| are_links_slow(GroupTimers::DEFAULT, ms(time))), [false, true]);
    }
}

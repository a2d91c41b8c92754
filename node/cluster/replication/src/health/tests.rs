use super::*;

impl ClusterHealth {
    /// The view of node 1.
    pub(crate) fn with_links(links: &[(u64, u64, LinkState)]) -> Self {
        let mut health = Self::new(NodeId(1));
        for (from, to, state) in links {
            health.report_of(*from).links.insert(NodeId(*to), *state);
        }
        health
    }

    pub(crate) fn report_of(&mut self, node: u64) -> &mut HealthReport {
        self.reports.entry(NodeId(node)).or_default()
    }
}

fn better_leaders(health: &ClusterHealth) -> Vec<u64> {
    [2, 3].into_iter().filter(|node| health.is_better_leader(NodeId(*node))).collect()
}

#[test]
fn a_link_that_fails_in_either_direction_gets_no_work_and_moves_leadership() {
    for (from, to) in [(1, 2), (2, 1)] {
        let health = ClusterHealth::with_links(&[(from, to, LinkState::Broken)]);
        assert_eq!([2, 3].map(|node| health.is_linked(NodeId(node))), [false, true]);
        assert_eq!([2, 3].map(|leader| health.is_healthy([NodeId(leader)].into_iter())), [false, true]);
        assert_eq!(better_leaders(&health), [3]);
    }
}

#[test]
fn a_leader_that_nobody_can_call_yields_to_the_nodes_that_it_has_isolated() {
    let mut health = ClusterHealth::with_links(&[(2, 1, LinkState::Broken), (3, 1, LinkState::Broken)]);
    health.report_of(1);
    health.report_of(2).is_isolated = true;
    assert_eq!(better_leaders(&health), [3]);
    health.report_of(3).is_isolated = true;
    assert_eq!(better_leaders(&health), [2, 3]);
}

#[test]
fn leadership_stays_while_all_nodes_lose_or_regain_one_peer() {
    for others in [LinkState::Suspect, LinkState::Unstable, LinkState::Broken] {
        let health = ClusterHealth::with_links(&[(1, 4, LinkState::Broken), (2, 4, others), (3, 4, others)]);
        assert_eq!(better_leaders(&health), [0; 0]);
    }
    assert_eq!(better_leaders(&ClusterHealth::with_links(&[(1, 4, LinkState::Unstable)])), [0; 0]);
}

#[test]
fn leadership_does_not_chase_the_links_of_a_node_that_loses_packets() {
    let mut health = ClusterHealth::with_links(&[(1, 4, LinkState::Broken)]);
    health.storage_nodes = (1..=3).map(NodeId).collect();
    health.irreplaceable.insert(NodeId(4));
    assert_eq!(better_leaders(&health), [2, 3]);
    health.faults.insert((NodeId(4), MemberFault::LosesPackets));
    assert_eq!(better_leaders(&health), [0; 0]);
    health.faults = [(NodeId(1), MemberFault::LosesPackets)].into();
    assert_eq!(better_leaders(&health), [2, 3]);
}

#[test]
fn leadership_does_not_return_to_a_link_that_may_be_flapping() {
    assert!(ClusterHealth::with_links(&[(2, 3, LinkState::Unstable)]).is_worse_leader(NodeId(2)));
    assert!(!ClusterHealth::with_links(&[(2, 3, LinkState::Suspect)]).is_worse_leader(NodeId(2)));
}

#[test]
fn a_node_that_is_down_has_no_broken_links() {
    let mut health = ClusterHealth::with_links(&[(2, 3, LinkState::Broken)]);
    health.down.insert(NodeId(3));
    assert!(health.faulty_links(LinkState::Suspect).is_empty());
    assert!(health.is_unreachable(NodeId(3)) && health.is_worse_leader(NodeId(3)));
}

#[test]
fn a_hanging_leader_yields_only_to_a_disk_that_works() {
    let mut health = ClusterHealth::with_links(&[(3, 4, LinkState::Broken)]);
    health.report_of(1).disk = DiskState::Hanging;
    health.report_of(2).disk = DiskState::Slow;
    assert_eq!(better_leaders(&health), [3]);
    assert_eq!([1, 2].map(|node| health.progress(NodeId(node))), [ReplicaState::Stalled, ReplicaState::Current]);
}

#[test]
fn a_detour_needs_a_node_with_links_to_both_ends() {
    let mut health = ClusterHealth::with_links(&[(1, 4, LinkState::Broken), (2, 4, LinkState::Unstable)]);
    assert_eq!(health.detours(), HashMap::new());
    health.report_of(3);
    assert_eq!(health.detours(), HashMap::from([(NodeId(4), NodeId(3))]));
}

#[test]
fn a_slow_leader_yields_to_a_node_that_has_not_been_slow() {
    let mut health = ClusterHealth::with_links(&[]);
    health.report_of(1).uplink = LinkState::Broken;
    health.report_of(2).uplink = LinkState::Unstable;
    assert_eq!(better_leaders(&health), [3]);
}

#[test]
fn of_equally_connected_voters_one_leads_that_reaches_the_only_large_node() {
    let mut health = ClusterHealth::with_links(&[(1, 4, LinkState::Broken), (2, 3, LinkState::Broken)]);
    assert_eq!(better_leaders(&health), [0; 0]);
    let mut roster = Roster::default();
    for (id, memory_mb) in [(1, 576), (2, 576), (3, 576), (4, 2048)] {
        roster.set_profile(NodeId(id), NodeProfile { memory_mb, ..NodeProfile::default() });
    }
    health.irreplaceable = irreplaceable(&roster);
    assert_eq!(better_leaders(&health), [2, 3]);
}

fn with_slow_disks(slow: &[u64]) -> ClusterHealth {
    let mut health = ClusterHealth::with_links(&[]);
    health.storage_nodes = (1..=3).map(NodeId).collect();
    health.faults = slow.iter().map(|node| (NodeId(*node), MemberFault::SlowDisk)).collect();
    health
}

#[test]
fn one_slow_disk_is_unhealthy_but_slow_storage_moves_nothing() {
    let voters = [1, 2, 3].map(NodeId);
    let verdict = |health: ClusterHealth| {
        (health.is_healthy([].into_iter()), [2, 3].map(|node| health.can_elect(NodeId(node), &voters)))
    };
    assert_eq!(verdict(with_slow_disks(&[1])), (false, [true, true]));
    assert_eq!(verdict(with_slow_disks(&[2])), (true, [false, true]));
    assert_eq!(verdict(with_slow_disks(&[1, 2])), (true, [false, false]));
    assert_eq!(verdict(with_slow_disks(&[1, 2, 3])), (true, [false, false]));
    let mut noticed_first = with_slow_disks(&[1]);
    noticed_first.report_of(2).disk = DiskState::Slow;
    assert!(noticed_first.is_healthy([].into_iter()));
}

#[test]
fn leadership_does_not_circle_among_slow_uplinks() {
    let mut health = with_slow_disks(&[]);
    health.report_of(1).uplink = LinkState::Broken;
    health.report_of(2).uplink = LinkState::Unstable;
    assert_eq!([2, 3].map(|node| health.is_worse_leader(NodeId(node))), [true, false]);
    assert!(!health.is_healthy([].into_iter()));
    health.report_of(3).uplink = LinkState::Broken;
    assert!(health.is_worse_leader(NodeId(3)) && better_leaders(&health).is_empty());
    assert!(health.is_healthy([].into_iter()));
}

#[test]
fn a_node_is_cut_off_only_without_a_detour() {
    let mut health = ClusterHealth::with_links(&[(1, 2, LinkState::Broken)]);
    health.report_of(3);
    assert!(!health.is_cut_off(NodeId(2)));
    health.report_of(3).links.insert(NodeId(2), LinkState::Broken);
    assert!(health.is_cut_off(NodeId(2)));
}

//! The problems of members that run but cannot work: broken, lossy or slow links, slow disks, and replicas that make too little progress.

use std::collections::BTreeSet;

use protocol::NodeId;
use whisp_admin_api::{DISK_SLOW, Problem, Severity};
use whisp_cluster::health::{ClusterHealth, DiskState, LinkState, MemberFault, ReplicaState};

use super::{LINK_DOWN, NODE_BEHIND, NODE_STALLED, PACKET_LOSS};

/// The problem of the member `node`, as that member would state it.
pub(super) fn of_member(health: &ClusterHealth, node: NodeId, name: &str) -> Option<Problem> {
    let (kind, severity, state, fix) = match (health.disk(node), health.progress(node)) {
        (DiskState::Working, _) if health.uplink(node) == LinkState::Broken => (
            NODE_BEHIND,
            Severity::Warning,
            "sends entries too slowly for the groups that it leads",
            "other voters take those groups over; give it a faster link",
        ),
        // A full disk has a kind of its own.
        (DiskState::Full, _) | (_, ReplicaState::Current | ReplicaState::Lagging) => return None,
        (DiskState::Hanging, _) => {
            (NODE_STALLED, Severity::Error, "has a disk that hangs", "repair its disk, or replace the node")
        }
        (_, ReplicaState::Stalled) => (
            NODE_STALLED,
            Severity::Error,
            "answers, but stores nothing that its leaders send",
            "check its disk, its log and its links",
        ),
        (_, ReplicaState::Behind) => (
            NODE_BEHIND,
            Severity::Warning,
            "is catching up with its leaders",
            "stop no other node meanwhile; if this lasts, give it a faster link or disk",
        ),
    };
    Some(Problem::new(kind, severity, format!("{name} {state}"), fix))
}

/// Why the member `node` counts for no tolerance. `timer_advice` is the remedy for slowness that most members share.
pub(super) fn of_faults(health: &ClusterHealth, node: NodeId, name: &str, timer_advice: &str) -> Vec<Problem> {
    let or_timers = |repair: &str| match health.is_outlier(node) {
        true => format!("{repair}, and stop no other node meanwhile"),
        false => format!("{repair}; if most nodes are this slow, {timer_advice} on all nodes"),
    };
    let describe = |fault: MemberFault| {
        let (kind, state, fix) = match fault {
            MemberFault::LosesPackets => (
                PACKET_LOSS,
                "loses packets on its links to other nodes",
                "check its network interface and switch port, or the whole network if most nodes lose packets"
                    .to_owned(),
            ),
            MemberFault::SlowDisk => (
                DISK_SLOW,
                "has a disk that is too slow to vote within the Raft timers",
                or_timers("repair or replace its disk"),
            ),
            MemberFault::SlowLinks => (
                LINK_DOWN,
                "has links that are too slow for the Raft timers",
                or_timers("shorten its round trips to other nodes"),
            ),
        };
        Problem::new(kind, Severity::Warning, format!("{name} {state}"), fix)
    };
    health.faults_of(node).map(describe).collect()
}

/// One problem for each faulty link. `is_unhealthy` says whether the node `here` has given up its work.
pub(super) fn of_links(
    health: &ClusterHealth,
    here: NodeId,
    is_unhealthy: bool,
    name: impl Fn(NodeId) -> String,
) -> Vec<Problem> {
    let broken = health.faulty_links(LinkState::Unstable);
    let links = &broken | &health.links_without_gossip();
    let describe = |link @ (one, other): (NodeId, NodeId)| {
        let (state, fix) = match broken.contains(&link) {
            true if health.is_lossy_link(one, other) => ("loses packets", "check the cables and switches between them"),
            true => ("is down or unstable", "check routes, the MTU, and TCP on the cluster port in both directions"),
            false => ("carries no gossip", "allow UDP on the cluster port in both directions"),
        };
        let message = format!("the link between {} and {} {state}", name(one), name(other));
        let is_own = one == here || other == here;
        let severity = if is_own && is_unhealthy { Severity::Error } else { Severity::Warning };
        let problem = Problem::new(LINK_DOWN, severity, message, fix).about(&name(likely_cause(link, &links)));
        Problem { is_relayed: !is_own, ..problem }
    };
    links.iter().copied().map(describe).collect()
}

/// The end with more faulty `links`, or else the newer member.
fn likely_cause((one, other): (NodeId, NodeId), links: &BTreeSet<(NodeId, NodeId)>) -> NodeId {
    let count = |node: &NodeId| links.iter().filter(|link| link.0 == *node || link.1 == *node).count();
    std::cmp::max_by_key(one, other, count)
}

//! How many containers each node keeps for the annotation `min-warm`. No I/O or clock.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, VecDeque},
};

use protocol::{ByteSize, EntityName, FullyQualifiedName, NodeId};
use whisp_base::stable_hash::StableHasher;
#[doc(inline)]
pub use whisp_public_api::settings::min_warm::{ANNOTATION, InvalidMinWarm, MAX, of};

/// The part of the `count` containers of `action` that `node` keeps. The `nodes` get equal parts, and rendezvous
/// hashing assigns the remainder, so few containers move when a node joins or leaves.
pub fn share(action: &FullyQualifiedName, count: usize, node: NodeId, nodes: &[NodeId]) -> usize {
    share_of(ShareKey::action(action), count, node, nodes, |_| None)
}

/// Identifies the containers that the nodes divide. Each node computes only its own share, so the shares add up only if
/// all releases rank the nodes alike.
#[derive(Debug, Clone, Copy)]
pub struct ShareKey(StableHasher);

impl ShareKey {
    pub fn action(action: &FullyQualifiedName) -> Self {
        Self(StableHasher::new().name(action))
    }

    pub fn workers(app: &FullyQualifiedName, worker_type: &str) -> Self {
        Self(StableHasher::new().name(app).str(worker_type))
    }

    fn score(self, node: NodeId) -> u64 {
        self.0.u64(node.0).finish()
    }
}

/// [`share`] for containers that any `key` identifies. The remainder goes to the nodes' zones in turn.
pub fn share_of<'z>(
    key: ShareKey,
    count: usize,
    node: NodeId,
    nodes: &[NodeId],
    zone_of: impl Fn(NodeId) -> Option<&'z str>,
) -> usize {
    let rank = ranked(key, nodes, zone_of).iter().position(|other| *other == node);
    rank.map_or(0, |rank| count / nodes.len() + usize::from(rank < count % nodes.len()))
}

/// [`share_of`] for nodes that differ in the number of such containers for which they have `room`.
///
/// The containers are dealt out one by one, in proportion to the room. No node gets more than half of its room, which is what
/// minimums may use, while another has less; and likewise for all of its room. A larger `count` takes no container from any
/// node, so a node's part of `min-warm` is within its part of `instances`. Equal nodes get the shares of [`share_of`].
///
/// Source: the divisor methods in "Fair Representation" (Balinski and Young, 1982).
pub fn share_by_room<'z>(
    key: ShareKey,
    count: usize,
    node: NodeId,
    nodes: &[NodeId],
    zone_of: impl Fn(NodeId) -> Option<&'z str>,
    room: impl Fn(NodeId) -> u64,
) -> usize {
    let ranked = ranked(key, nodes, zone_of);
    let Some(own) = ranked.iter().position(|other| *other == node) else { return 0 };
    let rooms: Vec<u64> = ranked.iter().map(|node| room(*node).max(1)).collect();
    let (count, size, total) = (count as u64, rooms.len() as u64, rooms.iter().sum::<u64>());
    // No share is this far below its quota, so dealing can begin here.
    let mut shares: Vec<u64> =
        rooms.iter().map(|room| (count.saturating_sub(3 * size) * room / total).saturating_sub(1)).collect();
    for _ in shares.iter().sum::<u64>()..count {
        let place = |rank: usize| {
            let (share, room) = (shares[rank], rooms[rank]);
            let fill = (share as f64 + (rank as f64 + 0.5) / size as f64) / room as f64;
            // Positive numbers are in the order of their bits.
            (share >= room, share >= room / 2, fill.to_bits())
        };
        let next = (0..rooms.len()).min_by_key(|rank| place(*rank)).expect("the node itself is among them");
        shares[next] += 1;
    }
    shares[own] as usize
}

/// The order in which `nodes` get containers: by their hashes, with the zones in turn.
fn ranked<'z>(key: ShareKey, nodes: &[NodeId], zone_of: impl Fn(NodeId) -> Option<&'z str>) -> Vec<NodeId> {
    let mut ranked = nodes.to_vec();
    ranked.sort_by_cached_key(|node| Reverse((key.score(*node), node.0)));
    let mut seen: BTreeMap<&str, usize> = BTreeMap::new();
    let mut place_in = |zone| *seen.entry(zone).and_modify(|place| *place += 1).or_default();
    let mut turns: Vec<(usize, NodeId)> =
        ranked.into_iter().map(|node| (zone_of(node).map_or(0, &mut place_in), node)).collect();
    turns.sort_by_key(|(turn, _)| *turn);
    turns.into_iter().map(|(_, node)| node).collect()
}

/// One action's share on one node.
#[derive(Debug, Clone)]
pub struct Demand {
    pub action: FullyQualifiedName,
    pub count: usize,
    /// The memory limit of one container.
    pub memory: ByteSize,
}

/// How many containers each of `demands` gets on a node with `memory` for containers.
///
/// Minimums may use half of the memory. The next container always goes to the namespace that has the least so far,
/// and there to its actions in turn. A namespace thus gains nothing by asking for more or by having more actions.
pub fn grant(demands: &[Demand], memory: ByteSize) -> Vec<usize> {
    let mut queues: BTreeMap<&EntityName, VecDeque<usize>> = BTreeMap::new();
    for (index, demand) in demands.iter().enumerate().filter(|(_, demand)| demand.count > 0) {
        queues.entry(&demand.action.path.namespace).or_default().push_back(index);
    }
    let mut namespaces: BinaryHeap<_> = queues.into_iter().map(|(name, queue)| Reverse((0, name, queue))).collect();
    let (mut granted, mut free) = (vec![0; demands.len()], memory.bytes() / 2);
    while let Some(Reverse((mut used, name, mut queue))) = namespaces.pop() {
        let Some(index) = queue.pop_front() else { continue };
        let bytes = demands[index].memory.bytes();
        if bytes <= free {
            free -= bytes;
            used += bytes;
            granted[index] += 1;
            if granted[index] < demands[index].count {
                queue.push_back(index);
            }
        }
        namespaces.push(Reverse((used, name, queue)));
    }
    granted
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn name(text: &str) -> FullyQualifiedName {
        FullyQualifiedName::parse(text).expect("a name")
    }

    fn demand(action: &str, count: usize, memory_mb: u64) -> Demand {
        Demand { action: name(action), count, memory: ByteSize::mib(memory_mb) }
    }

    #[test]
    fn the_order_in_which_nodes_get_containers_is_frozen() {
        let nodes: Vec<NodeId> = (1..=8).map(NodeId).collect();
        for (key, frozen) in [
            (ShareKey::action(&name("guest/hello")), [4, 5, 8, 2, 6, 3, 1, 7]),
            (ShareKey::action(&name("guest/shop/order")), [7, 2, 5, 6, 8, 4, 1, 3]),
            (ShareKey::workers(&name("guest/shop"), "mailer"), [4, 5, 8, 3, 2, 7, 1, 6]),
        ] {
            let first_count = |node| (1..=8).find(|count| share_of(key, *count, NodeId(node), &nodes, |_| None) == 1);
            assert_eq!(frozen.map(first_count), [1, 2, 3, 4, 5, 6, 7, 8].map(Some), "{frozen:?}");
        }
    }

    #[test]
    fn shares_cover_as_many_zones_as_there_are_containers() {
        let nodes: Vec<NodeId> = (0..8).map(NodeId).collect();
        let zone_of = |node: NodeId| "aaaaaabc".get(node.0 as usize..=node.0 as usize);
        for (index, count) in (0..50).zip((1..10).cycle()) {
            let key = ShareKey::action(&name(&format!("guest/a{index}")));
            let share = |node: &NodeId| share_of(key, count, *node, &nodes, zone_of);
            let mut zones: Vec<_> = nodes.iter().filter(|node| share(node) > 0).map(|node| zone_of(*node)).collect();
            zones.dedup();
            assert_eq!((nodes.iter().map(share).sum(), zones.len()), (count, count.min(3)));
        }
    }

    #[test]
    fn a_greedy_namespace_gets_only_what_others_leave() {
        let greedy = || (0..4).map(|index| demand(&format!("greedy/a{index}"), MAX, 256));
        let with = |other| grant(&greedy().chain([other]).collect::<Vec<_>>(), ByteSize::mib(4096));
        assert_eq!(with(demand("modest/a", 2, 256)), [2, 2, 1, 1, 2]);
        assert_eq!(with(demand("rival/a", MAX, 128)), [1, 1, 1, 1, 8], "equal memory, not equal counts");
    }

    #[test]
    fn a_container_that_does_not_fit_blocks_no_smaller_one() {
        let demands = [demand("a/large", 1, 1024), demand("a/small", 9, 128), demand("b/none", 0, 128)];
        assert_eq!(grant(&demands, ByteSize::mib(1024)), [0, 4, 0]);
    }

    #[test]
    fn single_containers_spread_over_the_nodes_and_stay_when_another_node_leaves() {
        let nodes = [1, 2, 3].map(NodeId);
        let mut counts = [0; 3];
        for action in (0..900).map(|index| name(&format!("ns/a{index}"))) {
            let home = nodes.iter().position(|node| share(&action, 1, *node, &nodes) == 1).expect("a node has it");
            counts[home] += 1;
            assert_eq!(share(&action, 1, nodes[home], &nodes[..2]), usize::from(home < 2));
        }
        assert!(counts.iter().all(|count| (240..360).contains(count)), "{counts:?}");
    }

    fn shares_by_room(action: &str, count: usize, rooms: &[u64]) -> Vec<usize> {
        let (key, nodes) = (ShareKey::action(&name(action)), Vec::from_iter((0..rooms.len() as u64).map(NodeId)));
        let room = |node: NodeId| rooms[node.0 as usize];
        nodes.iter().map(|node| share_by_room(key, count, *node, &nodes, |_| None, room)).collect()
    }

    #[test]
    fn the_shares_of_unequal_nodes_are_frozen_and_fit_their_memory() {
        let shares = [1, 3, 5, 9, 11, 110].map(|count| shares_by_room("guest/hello", count, &[1, 2, 8]));
        assert_eq!(shares, [[0, 0, 1], [0, 1, 2], [0, 1, 4], [0, 2, 7], [1, 2, 8], [10, 20, 80]]);
    }

    proptest! {
        #[test]
        fn shares_by_room_add_up_and_only_grow(
            action in "ns/[a-z]{1,8}",
            count in 0usize..400,
            rooms in prop::collection::vec(1u64..70, 1..8),
        ) {
            let [shares, next] = [count, count + 1].map(|count| shares_by_room(&action, count, &rooms));
            prop_assert_eq!(shares.iter().sum::<usize>(), count);
            prop_assert!(shares.iter().zip(&next).all(|(share, next)| share <= next), "{shares:?} {next:?}");
            for divisor in [1, 2] {
                let fits = shares.iter().zip(&rooms).all(|(share, room)| *share as u64 <= room / divisor);
                prop_assert_eq!(fits, count as u64 <= rooms.iter().map(|room| room / divisor).sum());
            }
            let nodes = Vec::from_iter((0..rooms.len() as u64).map(NodeId));
            let equal = Vec::from_iter(nodes.iter().map(|node| share(&name(&action), count, *node, &nodes)));
            prop_assert_eq!(shares_by_room(&action, count, &vec![rooms[0]; rooms.len()]), equal);
        }

        #[test]
        fn shares_are_even_and_add_up(action in "[a-z]{1,8}", count in 0..=MAX, size in 1u64..12) {
            let (action, nodes) = (name(&format!("ns/{action}")), (1..=size).map(NodeId).collect::<Vec<_>>());
            let shares: Vec<usize> = nodes.iter().map(|node| share(&action, count, *node, &nodes)).collect();
            prop_assert_eq!(shares.iter().sum::<usize>(), count);
            prop_assert!(shares.iter().all(|share| share.abs_diff(shares[0]) <= 1));
        }

        #[test]
        fn grants_fill_half_of_the_memory_and_no_more(
            asked in prop::collection::vec((0..3, 0usize..6, 1u64..5), 0..10),
            memory_mb in 0u64..8192,
        ) {
            let of = |&(namespace, count, size): &(i32, usize, u64)| demand(&format!("n{namespace}/a"), count, size * 128);
            let demands: Vec<Demand> = asked.iter().map(of).collect();
            let granted = grant(&demands, ByteSize::mib(memory_mb));
            let used: u64 = demands.iter().zip(&granted).map(|(demand, count)| demand.memory.as_mib() * *count as u64).sum();
            prop_assert!(2 * used <= memory_mb);
            for (demand, count) in demands.iter().zip(granted) {
                prop_assert!(count == demand.count || (count < demand.count && 2 * (used + demand.memory.as_mib()) > memory_mb));
            }
        }
    }
}

//! Which node runs an activation. Pure: what is known of the nodes comes in.
//!
//! It goes where least is in its way: an idle container of its action and a free core, if that is to be had anywhere.
//! It stays where it is if no other node is better, and chance decides between equal ones: else all would overwhelm the
//! same one.
//!
//! What is known of others is old: in the meantime everybody has sent work to the same free cores. So the node that
//! gets an activation decides again, and sends it back if it knows a better place. `cluster-tests/tests/placement.rs`
//! compares the outcome with a scheduler that knows everything.

use std::time::Instant;

use protocol::{NodeId, peer::gossip::NodeLoad};

/// Without an idle container a node counts as so many times as busy: most activations take less processor time than the
/// start of a container.
const START: f32 = 2.0;
/// The same without memory for a new one, either.
const NO_ROOM: f32 = 100.0;
/// So much of a crowd is still there when others hear of it: only where there was a great one, no core is free.
const LEFT: f32 = 0.6;
/// So many nodes may send an activation back.
const REFUSALS: u32 = 3;

/// What is known of a node.
#[derive(Debug, Clone, Copy)]
pub struct Known<'a> {
    pub node: NodeId,
    pub load: &'a NodeLoad,
    /// When it said so.
    pub heard: Instant,
}

/// An activation that looks for its node.
#[derive(Debug, Clone, Copy)]
pub struct Wish {
    /// [`PoolKey::hash32`](whisp_containers::PoolKey::hash32) of its containers.
    pub key: u32,
    pub memory_mb: u32,
    /// Others like it wait behind it here: a container that is started here runs them all.
    pub more_wait: bool,
    /// It runs for less time than two nodes need to hand it over.
    pub is_brief: bool,
    /// When it came.
    pub came: Instant,
    /// Any number: decides between equal nodes.
    pub lot: u64,
    /// Nodes that sent it back.
    pub refusals: u32,
}

impl Wish {
    /// Whoever gets it next must keep it.
    pub fn is_last(&self) -> bool {
        self.refusals >= REFUSALS
    }
}

/// The node for `wish`, if another is better for it than this one, whose load is `own`. A node that drains gets
/// nothing, unless all do.
pub fn better_place<'a>(own: &NodeLoad, others: impl Iterator<Item = Known<'a>>, wish: &Wish) -> Option<NodeId> {
    if wish.is_brief && !own.draining && has_container(own, wish) {
        return None;
    }
    let start = if wish.more_wait { 1.0 } else { START };
    let stay = if own.draining { f32::MAX } else { cost(own, 1.0, start, wish) };
    if stay <= 1.0 {
        return None;
    }
    // A container that waits here is left for a free core, not for a core with a little less to do.
    let most = if own.has_idle(wish.key) && !own.draining { 1.0 } else { f32::MAX };
    let go = others.filter(|other| other.load.takes_work()).filter_map(|Known { node, load, heard }| {
        let is_fresh = heard >= wish.came;
        // Who must keep it is one of those whose state is known, as they have just sent it back. Anybody is better
        // than a node that drains.
        let is_able = is_fresh || !wish.is_last() || own.draining;
        let cost = cost(load, if is_fresh { 1.0 } else { LEFT }, START, wish);
        (is_able && cost < stay && cost <= most).then(|| (cost, draw(wish.lot, node), node))
    });
    go.min_by(|one, other| one.0.total_cmp(&other.0).then(one.1.cmp(&other.1))).map(|(.., node)| node)
}

/// Is it worth leaving the line of a node with the load `own`? For a container, not for another line; unless the node drains.
pub fn has_vacancy<'a>(own: &NodeLoad, others: impl Iterator<Item = Known<'a>>, wish: &Wish) -> bool {
    better_place(own, others.filter(|other| own.draining || has_container(other.load, wish)), wish).is_some()
}

/// How many times as long as at best it takes there. `left`: the part of the crowd that is still there; `start`: what it is
/// to start a container.
fn cost(load: &NodeLoad, left: f32, start: f32, wish: &Wish) -> f32 {
    let container = if load.has_idle(wish.key) {
        1.0
    } else if has_room(load, wish) {
        start
    } else {
        NO_ROOM
    };
    let crowd = (load.running + load.queued + 1) as f32 / f32::from(load.cores.max(1));
    container * (crowd * left).max(1.0)
}

/// Is there an idle container, or memory for a new one?
fn has_container(load: &NodeLoad, wish: &Wish) -> bool {
    load.has_idle(wish.key) || has_room(load, wish)
}

/// Is there memory for a new container?
fn has_room(load: &NodeLoad, wish: &Wish) -> bool {
    load.memory_free_mb + load.memory_reclaimable_mb >= wish.memory_mb
}

/// Another number for each node and lot.
fn draw(lot: u64, node: NodeId) -> u64 {
    const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
    (lot ^ node.0).wrapping_mul(ODD).rotate_left(32).wrapping_mul(ODD)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Four cores, and no idle containers.
    fn load(running: u32) -> NodeLoad {
        NodeLoad { cores: 4, running, memory_free_mb: 2048, ..NodeLoad::default() }
    }

    /// The same, and an idle container of the action 7.
    fn idle(running: u32) -> NodeLoad {
        NodeLoad { idle: vec![3, 7], ..load(running) }
    }

    fn wish() -> Wish {
        Wish { key: 7, memory_mb: 256, more_wait: false, is_brief: false, came: Instant::now(), lot: 0, refusals: 0 }
    }

    /// Which of `others` is better for `wish` than a node with the load `own`. They told their loads before it came.
    fn better(own: &NodeLoad, others: &[NodeLoad], wish: &Wish) -> Option<u64> {
        let heard = wish.came - Duration::from_millis(1);
        let known = (0..).zip(others).map(|(node, load)| Known { node: NodeId(node), load, heard });
        better_place(own, known, wish).map(|node| node.0)
    }

    #[test]
    fn it_leaves_for_an_idle_container_or_a_free_core_only() {
        assert_eq!(better(&idle(3), &[idle(0)], &wish()), None);
        assert_eq!(better(&load(3), &[idle(0)], &wish()), Some(0));
        assert_eq!(better(&load(3), &[load(0)], &wish()), None);
        assert_eq!(better(&load(4), &[load(0)], &wish()), Some(0));
        assert_eq!(better(&idle(4), &[load(0)], &wish()), None, "a start costs more than a crowded core");
        assert_eq!(better(&idle(4), &[load(0), idle(3)], &wish()), Some(1));
    }

    #[test]
    fn a_small_crowd_may_have_gone_and_a_great_one_has_not() {
        assert_eq!(better(&idle(20), &[idle(5)], &wish()), Some(0));
        assert_eq!(better(&idle(20), &[idle(12)], &wish()), None, "it has no free core, either");
        assert_eq!(better(&load(20), &[idle(12)], &wish()), Some(0), "but a container");
    }

    #[test]
    fn where_many_wait_a_container_is_started_before_any_leaves() {
        let many = Wish { more_wait: true, ..wish() };
        assert_eq!(better(&load(3), &[idle(0)], &many), None);
        assert_eq!(better(&load(4), &[idle(0)], &many), Some(0), "no core is left for it");
        let full = NodeLoad { memory_free_mb: 0, ..load(0) };
        assert_eq!(better(&full, &[load(0)], &many), Some(0));
    }

    #[test]
    fn what_is_brief_leaves_only_for_want_of_memory() {
        let brief = Wish { is_brief: true, ..wish() };
        assert_eq!(better(&load(20), &[idle(0)], &brief), None);
        let full = NodeLoad { memory_free_mb: 0, ..load(20) };
        assert_eq!(better(&full, &[idle(0)], &brief), Some(0));
        assert_eq!(better(&NodeLoad { draining: true, ..load(0) }, &[idle(0)], &brief), Some(0));
    }

    #[test]
    fn a_line_is_left_for_a_container_and_not_for_a_shorter_line() {
        let full = |queued| NodeLoad { memory_free_mb: 0, queued, ..load(8) };
        let leaves = |own: &NodeLoad, load: &NodeLoad| {
            has_vacancy(own, std::iter::once(Known { node: NodeId(1), load, heard: Instant::now() }), &wish())
        };
        assert!(leaves(&full(50), &load(7)) && leaves(&full(50), &NodeLoad { idle: vec![7], ..full(0) }));
        assert!(!leaves(&full(50), &full(0)));
        assert!(!leaves(&full(50), &NodeLoad { draining: true, ..load(0) }));
        assert!(leaves(&NodeLoad { draining: true, ..full(1) }, &full(50)));
    }

    #[test]
    fn equal_nodes_get_equal_parts() {
        let mut parts = [0; 3];
        for lot in 0..1000u64 {
            let wish = Wish { lot, ..wish() };
            let node = better(&load(3), &[idle(0), idle(3), idle(1)], &wish).expect("all three are better");
            parts[node as usize] += 1;
        }
        assert!(parts.iter().all(|part| (250..420).contains(part)), "{parts:?}");
    }

    #[test]
    fn who_must_keep_it_has_just_sent_it_back() {
        let last = Wish { refusals: REFUSALS, ..wish() };
        assert_eq!(better(&load(8), &[idle(5), idle(0)], &last), None, "nobody said anything since it came");
        let refused = idle(5);
        let known = Known { node: NodeId(1), load: &refused, heard: last.came };
        assert_eq!(better_place(&load(8), std::iter::once(known), &last), Some(NodeId(1)));
    }

    #[test]
    fn who_drains_or_has_no_room_gets_nothing_while_others_can_take_it() {
        let draining = |load: NodeLoad| NodeLoad { draining: true, ..load };
        let full = NodeLoad { memory_free_mb: 0, ..load(0) };
        assert_eq!(better(&load(9), &[draining(idle(0)), full.clone()], &wish()), None);
        assert_eq!(better(&draining(idle(0)), &[full.clone(), load(9)], &wish()), Some(1));
        assert_eq!(better(&full, &[load(9)], &wish()), Some(0));
        assert_eq!(better(&draining(load(0)), &[draining(load(0))], &wish()), None);
    }
}

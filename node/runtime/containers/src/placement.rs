//! Chooses the node for an activation, as a pure function of the nodes' load (decision 0014).
//!
//! The lowest cost wins: ideally a node with an idle container for the action and a free core. Work stays local unless
//! a peer is better. Ties are broken randomly, so that senders do not all pick the same node.
//!
//! Peer load is stale, and other senders may have taken the same free cores. The receiver therefore decides again and
//! sends the activation back if it knows a better node. `node/runtime/containers/examples/placement/` compares the result with
//! an omniscient scheduler.

use std::time::{Duration, Instant};

use protocol::{NodeId, peer::gossip::NodeLoad};

use crate::{queue::LocalState, spec::WaitCause};

/// Cost factor for a node without an idle container: a cold start takes more CPU time than most activations.
const COLD_START_COST: f32 = 2.0;
/// Cost factor for a node that also lacks memory for a new container. It outweighs any usual difference in load.
const NO_MEMORY_COST: f32 = 100.0;
/// Discount applied to stale peer load: only a heavily loaded peer is assumed to still have no free core.
const STALE_LOAD_DISCOUNT: f32 = 0.6;
/// How many times an activation may be sent back. Each refusal costs two nodes as much as a short activation.
const MAX_REFUSALS: u32 = 3;
/// Approximate CPU time, on both nodes together, of forwarding one activation.
const FORWARD_COST: Duration = Duration::from_millis(1);
/// Number of forwarded activations that cost about as much as one cold start.
pub const FORWARDS_PER_START: u32 = 64;
/// Maximum factor by which competition for cores is assumed to stretch a run. Activations that wait for I/O do not
/// compete, so their number alone must not make a long action brief.
const MAX_STRETCH: usize = 8;

/// A peer's last reported load.
#[derive(Debug, Clone, Copy)]
pub struct PeerLoad<'a> {
    pub node: NodeId,
    pub load: &'a NodeLoad,
    /// When the report arrived.
    pub reported: Instant,
}

/// A placement request.
#[derive(Debug, Clone, Copy)]
pub struct PlacementRequest {
    /// [`PoolId::hash32`](crate::spec::PoolId::hash32) of its containers.
    pub pool_hash: u32,
    pub memory_mb: u32,
    /// More activations of the action are queued locally and would share the cost of a cold start.
    pub has_followers: bool,
    /// The action runs for less time than forwarding takes.
    pub is_brief: bool,
    /// When the request arrived.
    pub arrived: Instant,
    /// Tie-break seed.
    pub seed: u64,
    /// How many times the activation was sent back.
    pub refusals: u32,
}

impl PlacementRequest {
    /// Whether the next receiver must keep the activation.
    pub fn is_last(&self) -> bool {
        self.refusals >= MAX_REFUSALS
    }
}

/// The run time below which an action is brief, on a node with `running` activations. Run times are measured by the
/// clock, so they grow with the load. With a fixed limit, a busy node would forward brief actions and get busier.
pub fn brief_limit(running: usize, cores: u16) -> Duration {
    FORWARD_COST * (running / usize::from(cores.max(1))).clamp(1, MAX_STRETCH) as u32
}

/// Adjusts `request` to what the action's actor knows. `None` if the activation stays whatever the peers offer.
pub fn for_call(request: PlacementRequest, local: &LocalState) -> Option<PlacementRequest> {
    if request.is_brief && local.containers > 0 {
        // Even if memory is full, one of these is free sooner than a peer could answer.
        return None;
    }
    // A peer's warm container is cheaper than a cold start, until the forwards add up to one.
    Some(PlacementRequest { is_brief: request.is_brief && local.forwarded >= FORWARDS_PER_START, ..request })
}

/// [`for_call`] for a request to an app. A peer's container serves light traffic. Once a node has forwarded as much as
/// a start costs, it starts its own containers while it has memory.
pub fn for_app_request(request: PlacementRequest, local: &LocalState) -> PlacementRequest {
    PlacementRequest { is_brief: local.containers > 0 || local.forwarded >= FORWARDS_PER_START, ..request }
}

/// Returns a peer that suits `request` better than this node, whose load is `own`. A draining node gets no work unless all
/// are draining.
pub fn better_peer<'a>(
    own: &NodeLoad,
    others: impl Iterator<Item = PeerLoad<'a>>,
    request: &PlacementRequest,
) -> Option<NodeId> {
    if request.is_brief && !own.draining && has_container(own, request) {
        return None;
    }
    let start = if request.has_followers { 1.0 } else { COLD_START_COST };
    let stay = if own.draining { f32::MAX } else { cost(own, 1.0, start, request) };
    if stay <= 1.0 {
        return None;
    }
    // Give up a local idle container only for a free core, not for slightly lower load.
    let most = if own.has_idle(request.pool_hash) && !own.draining { 1.0 } else { f32::MAX };
    let go = others.filter(|other| other.load.takes_work()).filter_map(|PeerLoad { node, load, reported }| {
        let is_fresh = reported >= request.arrived;
        // The last attempt goes to a node with fresh load, such as one that just sent the work back. If this node is
        // draining, any peer will do.
        let is_able = is_fresh || !request.is_last() || own.draining;
        let cost = cost(load, if is_fresh { 1.0 } else { STALE_LOAD_DISCOUNT }, COLD_START_COST, request);
        (is_able && cost < stay && cost <= most).then(|| (cost, tie_break(request.seed, node), node))
    });
    go.min_by(|one, other| one.0.total_cmp(&other.0).then(one.1.cmp(&other.1))).map(|(.., node)| node)
}

/// Whether queued work should leave the node with load `own`: only for an available container, unless the node is
/// draining.
pub fn has_vacancy<'a>(own: &NodeLoad, others: impl Iterator<Item = PeerLoad<'a>>, request: &PlacementRequest) -> bool {
    better_peer(own, others.filter(|other| own.draining || has_container(other.load, request)), request).is_some()
}

/// Whether a peer with `load` may start work at once that waits for `cause` here. Loads show only the memory directly.
pub fn may_relieve(cause: WaitCause, load: &NodeLoad, request: &PlacementRequest) -> bool {
    match cause {
        WaitCause::Memory | WaitCause::Deadlock => true,
        WaitCause::Cpu | WaitCause::Instances | WaitCause::ServerReserve | WaitCause::ChildReserve => {
            load.queued == 0 || load.has_idle(request.pool_hash)
        }
    }
}

/// Estimated slowdown relative to the best case. `left` discounts the load; `start` is the cold start factor.
fn cost(load: &NodeLoad, left: f32, start: f32, request: &PlacementRequest) -> f32 {
    let container = if load.has_idle(request.pool_hash) {
        1.0
    } else if has_memory(load, request) {
        start
    } else {
        NO_MEMORY_COST
    };
    let load_per_core = (load.running + load.queued + 1) as f32 / f32::from(load.cores.max(1));
    container * (load_per_core * left).max(1.0)
}

/// Is there an idle container, or memory for a new one?
fn has_container(load: &NodeLoad, request: &PlacementRequest) -> bool {
    load.has_idle(request.pool_hash) || has_memory(load, request)
}

/// Is there memory for a new container?
fn has_memory(load: &NodeLoad, request: &PlacementRequest) -> bool {
    load.memory_free_mb + load.memory_reclaimable_mb >= request.memory_mb
}

/// A tie-break hash of the seed and the node.
fn tie_break(seed: u64, node: NodeId) -> u64 {
    const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
    (seed ^ node.0).wrapping_mul(ODD).rotate_left(32).wrapping_mul(ODD)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Four cores, and no idle containers.
    fn load(running: u32) -> NodeLoad {
        NodeLoad { cores: 4, running, memory_free_mb: 2048, ..NodeLoad::default() }
    }

    /// The same, and an idle container of the action 7.
    fn idle(running: u32) -> NodeLoad {
        NodeLoad { idle: vec![3, 7], ..load(running) }
    }

    fn request() -> PlacementRequest {
        PlacementRequest {
            pool_hash: 7,
            memory_mb: 256,
            has_followers: false,
            is_brief: false,
            arrived: Instant::now(),
            seed: 0,
            refusals: 0,
        }
    }

    /// Which of `others` is better for `request` than a node with the load `own`. They told their loads before it arrived.
    fn better(own: &NodeLoad, others: &[NodeLoad], request: &PlacementRequest) -> Option<u64> {
        let reported = request.arrived - Duration::from_millis(1);
        let peers = (0..).zip(others).map(|(node, load)| PeerLoad { node: NodeId(node), load, reported });
        better_peer(own, peers, request).map(|node| node.0)
    }

    #[test]
    fn work_leaves_only_for_an_idle_container_or_a_free_core() {
        assert_eq!(better(&idle(3), &[idle(0)], &request()), None);
        assert_eq!(better(&load(3), &[idle(0)], &request()), Some(0));
        assert_eq!(better(&load(3), &[load(0)], &request()), None);
        assert_eq!(better(&load(4), &[load(0)], &request()), Some(0));
        assert_eq!(better(&idle(4), &[load(0)], &request()), None, "a start costs more than a crowded core");
        assert_eq!(better(&idle(4), &[load(0), idle(3)], &request()), Some(1));
    }

    #[test]
    fn stale_load_is_discounted_unless_it_is_high() {
        assert_eq!(better(&idle(20), &[idle(5)], &request()), Some(0));
        assert_eq!(better(&idle(20), &[idle(12)], &request()), None, "it has no free core, either");
        assert_eq!(better(&load(20), &[idle(12)], &request()), Some(0), "but a container");
    }

    #[test]
    fn work_with_followers_starts_a_local_container_while_a_core_is_free() {
        let many = PlacementRequest { has_followers: true, ..request() };
        assert_eq!(better(&load(3), &[idle(0)], &many), None);
        assert_eq!(better(&load(4), &[idle(0)], &many), Some(0), "no core is left for it");
        let full = NodeLoad { memory_free_mb: 0, ..load(0) };
        assert_eq!(better(&full, &[load(0)], &many), Some(0));
    }

    #[test]
    fn a_brief_action_leaves_only_for_lack_of_memory() {
        let brief = PlacementRequest { is_brief: true, ..request() };
        assert_eq!(better(&load(20), &[idle(0)], &brief), None);
        let full = NodeLoad { memory_free_mb: 0, ..load(20) };
        assert_eq!(better(&full, &[idle(0)], &brief), Some(0));
        assert_eq!(better(&NodeLoad { draining: true, ..load(0) }, &[idle(0)], &brief), Some(0));
    }

    /// The peer that an actor with `containers` and `forwarded` calls picks.
    fn on_miss(own: &NodeLoad, containers: usize, forwarded: u32, request: PlacementRequest) -> Option<u64> {
        let request = for_call(request, &LocalState { load: own.clone(), containers, forwarded })?;
        better(own, &[idle(0)], &request)
    }

    #[test]
    fn a_brief_action_waits_for_its_own_busy_containers() {
        let (brief, full) =
            (PlacementRequest { is_brief: true, ..request() }, NodeLoad { memory_free_mb: 0, ..load(8) });
        assert_eq!(on_miss(&full, 8, 0, brief), None);
        assert_eq!(on_miss(&full, 8, 0, request()), Some(0), "a long action does not");
        assert_eq!(on_miss(&full, 0, FORWARDS_PER_START, brief), Some(0), "other actions hold the memory");
    }

    #[test]
    fn a_brief_action_starts_locally_once_forwarding_has_cost_as_much() {
        let brief = PlacementRequest { is_brief: true, ..request() };
        assert_eq!(on_miss(&load(0), 0, FORWARDS_PER_START - 1, brief), Some(0));
        assert_eq!(on_miss(&load(0), 0, FORWARDS_PER_START, brief), None);
        assert_eq!(on_miss(&load(0), 0, FORWARDS_PER_START, request()), Some(0), "a long action keeps going");
    }

    #[test]
    fn the_limit_for_brief_actions_grows_with_the_load_up_to_a_bound() {
        let limits = [0, 2, 8, 16, 1000].map(|running| brief_limit(running, 2).as_millis());
        assert_eq!(limits, [1, 1, 4, 8, 8]);
    }

    #[test]
    fn queued_work_leaves_for_a_container_and_not_for_a_shorter_queue() {
        let full = |queued| NodeLoad { memory_free_mb: 0, queued, ..load(8) };
        let leaves = |own: &NodeLoad, load: &NodeLoad| {
            has_vacancy(own, std::iter::once(PeerLoad { node: NodeId(1), load, reported: Instant::now() }), &request())
        };
        assert!(leaves(&full(50), &load(7)) && leaves(&full(50), &NodeLoad { idle: vec![7], ..full(0) }));
        assert!(!leaves(&full(50), &full(0)));
        assert!(!leaves(&full(50), &NodeLoad { draining: true, ..load(0) }));
        assert!(leaves(&NodeLoad { draining: true, ..full(1) }, &full(50)));
    }

    #[test]
    fn equal_nodes_get_equal_parts() {
        let mut parts = [0; 3];
        for seed in 0..1000u64 {
            let request = PlacementRequest { seed, ..request() };
            let node = better(&load(3), &[idle(0), idle(3), idle(1)], &request).expect("all three are better");
            parts[node as usize] += 1;
        }
        assert!(parts.iter().all(|part| (250..420).contains(part)), "{parts:?}");
    }

    #[test]
    fn the_last_attempt_goes_only_to_a_peer_whose_load_is_fresh() {
        let last = PlacementRequest { refusals: MAX_REFUSALS, ..request() };
        assert_eq!(better(&load(8), &[idle(5), idle(0)], &last), None, "nobody said anything since it arrived");
        let refused = idle(5);
        let peers = PeerLoad { node: NodeId(1), load: &refused, reported: last.arrived };
        assert_eq!(better_peer(&load(8), std::iter::once(peers), &last), Some(NodeId(1)));
    }

    #[test]
    fn a_draining_or_full_peer_gets_no_work_while_others_can_take_it() {
        let draining = |load: NodeLoad| NodeLoad { draining: true, ..load };
        let full = NodeLoad { memory_free_mb: 0, ..load(0) };
        assert_eq!(better(&load(9), &[draining(idle(0)), full.clone()], &request()), None);
        assert_eq!(better(&draining(idle(0)), &[full.clone(), load(9)], &request()), Some(1));
        assert_eq!(better(&full, &[load(9)], &request()), Some(0));
        assert_eq!(better(&draining(load(0)), &[draining(load(0))], &request()), None);
    }
}

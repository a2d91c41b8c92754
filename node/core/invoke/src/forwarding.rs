//! Chooses a peer for calls, accepted work and requests to apps, and forwards them to it.
//!
//! An action's actor decides whether work leaves, and asks its pool's `router` where to. The peer rechecks that choice with
//! its current load, so [`Forwarder::forward`] goes on to the next best node if the work comes back.

mod activations;
pub(crate) mod loans;
mod router;
pub mod support;
pub(crate) mod web_call;

use std::{
    borrow::Cow,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use async_trait::async_trait;
use protocol::{NodeId, call::ActionCall, peer::gossip::NodeLoad};
use rand::seq::IndexedRandom;
use whisp_containers::placement::{self, PeerLoad, PlacementRequest};
use whisp_entities::resolved::ResolvedAction;
use whisp_transport::liveness::Member;

pub(crate) use self::activations::{BlockingCall, OwnedWork};
use crate::{
    FULL_PAUSE,
    context::Context,
    large_payloads::{KeyedBudget, MAX_ARGUMENTS},
};

/// Forwarding stops after this many peers were unable to run the work. More would only delay its local start or its error.
const MAX_UNABLE: usize = 3;
/// Extra time for a peer to reply after the caller's deadline. It covers the commit of a call that becomes accepted work.
pub const REPLY_GRACE: Duration = Duration::from_secs(3);

pub struct Forwarder {
    context: Arc<Context>,
    cores: u16,
    /// The large arguments in flight to each peer. A peer stops reading a connection whose unanswered calls have 64 MB,
    /// which would delay all other calls.
    in_flight: KeyedBudget<NodeId>,
    /// How many containers the workers hold. They keep this count, so that the load can leave them out.
    pub worker_leases: AtomicUsize,
}

/// Work that a peer can take. `Outcome` is what its source learns if one does.
#[async_trait]
pub trait Forwardable<Outcome: Send>: Sync {
    fn work(&self) -> &ActionCall;

    fn action(&self) -> &Arc<ResolvedAction>;

    /// The end of the wait for a container on the peer.
    fn deadline(&self) -> Instant;

    /// If the work `must_stay`, the peer may not send it back for knowing a better node.
    async fn send(&self, node: NodeId, must_stay: bool) -> PeerReply<Outcome>;
}

pub enum PeerReply<Outcome> {
    Taken(Outcome),
    /// The peer knows a better node.
    SentBack,
    /// The peer cannot run the work, or has found no container in time.
    Unable,
    /// The request did not reach the peer.
    Unreachable,
}

impl Forwarder {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u16);
        Self { context, cores, in_flight: KeyedBudget::new(MAX_ARGUMENTS), worker_leases: AtomicUsize::new(0) }
    }

    /// Sends `call` to `first` or to the best peer, and then to the next if that one sends it back or cannot run it. The nodes
    /// that are `unable` may include this one. Returns `None` if the work stays here, and nothing has run elsewhere.
    pub async fn forward<Outcome: Send>(
        &self,
        call: &dyn Forwardable<Outcome>,
        mut first: Option<NodeId>,
        mut unable: Vec<NodeId>,
    ) -> Option<Outcome> {
        let (work, action, limit) = (call.work(), call.action(), unable.len() + MAX_UNABLE);
        let mut request = self.placement_request(work, action);
        while unable.len() < limit {
            let node =
                first.take().or_else(|| self.better_peer(&self.own_load(work, action), action, &request, &unable))?;
            match call.send(node, request.is_last()).await {
                PeerReply::Taken(outcome) => return Some(outcome),
                PeerReply::SentBack if !request.is_last() => request.refusals += 1,
                // The work was queued on the peer, and capacity has since appeared elsewhere.
                PeerReply::SentBack => request = PlacementRequest { arrived: Instant::now(), refusals: 0, ..request },
                PeerReply::Unable if is_over(call.deadline()) => return None,
                // This node may be the partitioned one, and would time out on every peer.
                PeerReply::Unreachable if !self.context.is_draining() && self.runs_here(action) => return None,
                PeerReply::Unable | PeerReply::Unreachable => unable.push(node),
            }
        }
        None
    }

    /// Whether `work` should pass over a local warm container and ask its actor: this node is draining, or it has no free core
    /// and a peer has both a free core and a warm container.
    pub(crate) fn prefers_peer(&self, work: &ActionCall, action: &ResolvedAction) -> bool {
        let is_saturated = self.busy_leases() >= usize::from(self.cores) && !self.is_brief(action);
        (is_saturated || self.context.is_draining())
            && !self.context.members.live().is_empty()
            && self.knows_better_peer(&self.own_load(work, action), work, action)
    }

    /// Whether a peer suits `work` better than this node, whose load is `own`.
    pub(crate) fn knows_better_peer(&self, own: &NodeLoad, work: &ActionCall, action: &ResolvedAction) -> bool {
        self.better_peer(own, action, &self.placement_request(work, action), &[]).is_some()
    }

    /// The node that keeps the one server of a sticky app, unless it is `unable`: the one that would keep a minimum of one.
    pub fn home_of(&self, action: &ResolvedAction, unable: &[NodeId]) -> Option<NodeId> {
        let live = self.context.members.live();
        let peers = self.candidates(live.iter().filter(|peer| !unable.contains(&peer.node)), action);
        let willing = peers.iter().filter(|peer| !peer.load.draining).map(|peer| peer.node);
        let takes_work = self.runs_here(action) && !self.context.is_draining();
        let nodes: Vec<NodeId> = willing.chain(takes_work.then(|| self.context.groups.node())).collect();
        self.context.hosts(action).home_among(&nodes)
    }

    /// Another node, none of the `unable`, that is better for `request` than this one with the load `own`.
    fn better_peer(
        &self,
        own: &NodeLoad,
        action: &ResolvedAction,
        request: &PlacementRequest,
        unable: &[NodeId],
    ) -> Option<NodeId> {
        let live = self.context.members.live();
        let peers = self.candidates(live.iter().filter(|peer| !unable.contains(&peer.node)), action);
        let loads: Vec<Cow<'_, NodeLoad>> = peers.iter().map(|peer| self.load_of(peer, request)).collect();
        let reports = || peers.iter().zip(&loads).map(|(peer, load)| PeerLoad { load, ..peer_load(peer) });
        if self.runs_here(action) && !unable.contains(&self.context.groups.node()) {
            return placement::better_peer(own, reports(), request);
        }
        // The work cannot stay, so any peer is better than this node, even a draining one.
        let excluded = NodeLoad { draining: true, ..NodeLoad::default() };
        let any = || peers.choose(&mut rand::rng()).map(|peer| peer.node);
        placement::better_peer(&excluded, reports(), request).or_else(any)
    }

    /// The load of `peer`, which lists the pool of `request` as idle if it was left out only for lack of space. That
    /// information is older, so it no longer counts once a peer has sent the work back.
    fn load_of<'a>(&self, peer: &'a Member, request: &PlacementRequest) -> Cow<'a, NodeLoad> {
        let hash = request.pool_hash;
        let is_omitted =
            request.refusals == 0 && !peer.load.has_idle(hash) && self.context.members.was_warm(peer.node, hash);
        if is_omitted { Cow::Owned(NodeLoad { idle: vec![hash], ..peer.load }) } else { Cow::Borrowed(&peer.load) }
    }

    /// This node's load as it concerns `work`, without the accepted work for which no container has been requested.
    pub(crate) fn own_load(&self, work: &ActionCall, action: &ResolvedAction) -> NodeLoad {
        self.node_load(self.context.pools.load_of(&self.context.pool_id(work, action)))
    }

    /// Completes the load of the `pools` with the state of the node.
    pub fn node_load(&self, pools: NodeLoad) -> NodeLoad {
        let impaired = self.context.is_impaired();
        // Workers mostly wait, so they are no load. A drain waits for them, though.
        let draining = self.context.is_draining();
        let workers = if draining { 0 } else { self.worker_leases.load(Ordering::Relaxed) as u32 };
        NodeLoad { running: pools.running.saturating_sub(workers), cores: self.cores, draining, impaired, ..pools }
    }

    fn placement_request(&self, work: &ActionCall, action: &ResolvedAction) -> PlacementRequest {
        PlacementRequest {
            pool_hash: self.context.pool_id(work, action).hash32(),
            memory_mb: action.action.limits.memory_mb,
            has_followers: false,
            is_brief: self.is_brief(action),
            arrived: Instant::now(),
            seed: rand::random(),
            refusals: 0,
        }
    }

    /// The leases that compete for cores. Those of workers do not count, because workers mostly wait. Cheap.
    fn busy_leases(&self) -> usize {
        self.context.pools.leases().saturating_sub(self.worker_leases.load(Ordering::Relaxed))
    }

    /// Whether `action` is known to cost less than forwarding it.
    fn is_brief(&self, action: &ResolvedAction) -> bool {
        action.pace.is_below(placement::brief_limit(self.busy_leases(), self.cores))
    }
}

/// Whether `deadline` has passed, with a margin for a peer that counts whole milliseconds on its own clock.
pub fn is_over(deadline: Instant) -> bool {
    Instant::now() + FULL_PAUSE >= deadline
}

fn peer_load(member: &Member) -> PeerLoad<'_> {
    PeerLoad { node: member.node, load: &member.load, reported: member.heard }
}

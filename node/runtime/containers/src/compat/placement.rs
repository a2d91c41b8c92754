//! The released names of the placement rules, which the `node` library exports.

use std::time::Instant;

use protocol::{NodeId, peer::gossip::NodeLoad};

use crate::placement::{self, PeerLoad, PlacementRequest};

/// A peer's last reported load.
#[derive(Debug, Clone, Copy)]
pub struct Known<'a> {
    pub node: NodeId,
    pub load: &'a NodeLoad,
    /// When the report arrived.
    pub heard: Instant,
}

/// A placement request.
#[derive(Debug, Clone, Copy)]
pub struct Wish {
    /// [`PoolKey::hash32`](crate::PoolKey::hash32) of its containers.
    pub key: u32,
    pub memory_mb: u32,
    /// More activations of the action are queued locally and would share the cost of a cold start.
    pub more_wait: bool,
    /// The action runs for less time than forwarding takes.
    pub is_brief: bool,
    /// When the request arrived.
    pub came: Instant,
    /// Tie-break seed.
    pub lot: u64,
    /// How many times the activation was sent back.
    pub refusals: u32,
}

impl Wish {
    /// Whether the next receiver must keep the activation.
    pub fn is_last(&self) -> bool {
        self.request().is_last()
    }

    fn request(&self) -> PlacementRequest {
        let Self { key: pool_hash, memory_mb, more_wait: has_followers, is_brief, came: arrived, lot: seed, refusals } =
            *self;
        PlacementRequest { pool_hash, memory_mb, has_followers, is_brief, arrived, seed, refusals }
    }
}

/// Returns a peer that suits `wish` better than this node, whose load is `own`. A draining node gets no work unless all
/// are draining.
pub fn better_place<'a>(own: &NodeLoad, others: impl Iterator<Item = Known<'a>>, wish: &Wish) -> Option<NodeId> {
    placement::better_peer(own, others.map(peer_load), &wish.request())
}

/// Whether queued work should leave the node with load `own`: only for an available container, unless the node is
/// draining.
pub fn has_vacancy<'a>(own: &NodeLoad, others: impl Iterator<Item = Known<'a>>, wish: &Wish) -> bool {
    placement::has_vacancy(own, others.map(peer_load), &wish.request())
}

fn peer_load(Known { node, load, heard }: Known<'_>) -> PeerLoad<'_> {
    PeerLoad { node, load, reported: heard }
}

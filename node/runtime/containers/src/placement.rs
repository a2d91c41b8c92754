//! The interface through which an action's actor learns whether a peer should take a call.

#[doc(hidden)]
pub mod rules;

use protocol::{NodeId, peer::gossip::NodeLoad};

use crate::Lease;

/// Chooses between this node and its peers for one call.
pub trait Placement: Send {
    /// The peer that should run the call, or `None` to run it here. Called on the actor's thread, so it must not block.
    fn better_peer(&self, local: LocalState) -> Option<NodeId>;
}

/// What an actor knows about its action and its node when a call misses the warm path.
#[derive(Debug, Clone)]
pub struct LocalState {
    /// The load of the pools, as from [`Pools::load_for`](crate::Pools::load_for).
    pub load: NodeLoad,
    /// The action's containers, including busy and starting ones.
    pub containers: usize,
    /// Consecutive calls that the actor has forwarded. The count restarts when the action falls idle.
    pub forwarded: u32,
}

/// An actor's answer to a call.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "short-lived, and boxing would allocate for every lease")]
pub enum Placed {
    /// Run the call in this container.
    Here(Lease),
    /// Forward the call to this peer. Nothing is reserved for it here.
    Forward(NodeId),
}

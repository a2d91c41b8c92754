//! The interface through which a queue learns about its action and about the other nodes.

use std::fmt;

use async_trait::async_trait;
use protocol::{NodeId, peer::gossip::NodeLoad};

use crate::spec::{AdmissionTerms, WaitCause};

/// The reason why a queue offers work to the peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Offer {
    /// This node does not run the action, or is being drained.
    Required,
    /// A call has missed the warm path.
    Arrival,
    /// Accepted work needs another container. If it `has_followers`, they would share the cost of a local start.
    Backlog { has_followers: bool },
    /// Admission has refused the pool a container for this cause.
    Relief(WaitCause),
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

/// A pool keeps the router of its newest request, and prefers one that is not pinned. The queue's lock is held during
/// the synchronous methods, so they must neither block nor use a queue.
#[async_trait]
pub trait Router: Send + Sync {
    /// The peer that suits the work better than this node.
    fn choose_peer(&self, offer: Offer, local: &LocalState) -> Option<NodeId>;

    /// Whether a live peer runs the action and takes work.
    fn has_peer(&self) -> bool {
        false
    }

    /// Whether any peer is live, so that the calls of this node's containers may run elsewhere.
    fn is_in_cluster(&self) -> bool {
        false
    }

    /// Whether this node should leave its work to the peers.
    fn is_draining(&self) -> bool {
        false
    }

    /// Returns a sentence that tells users why no live node can run the action, if none can.
    fn obstacle(&self) -> Option<String> {
        None
    }

    /// Whether the request names its version, so that an update of the action does not move it.
    fn is_pinned(&self) -> bool {
        false
    }

    /// The work lacks memory here, so a peer may make better use of one of this node's `instances`.
    async fn lend_instance(&self) {}

    /// The work has memory here but no instance, and a full peer may have one to spare.
    async fn borrow_instance(&self) {}

    /// Returns the terms that apply now, or `None` if the request would now go to another pool, or to none.
    async fn current_terms(&self) -> Option<AdmissionTerms>;
}

impl fmt::Debug for dyn Router {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Router")
    }
}

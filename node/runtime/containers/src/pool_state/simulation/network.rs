//! What a simulated node knows of its peers, and the messages between nodes.

use std::time::Instant;

use protocol::{NodeId, peer::gossip::NodeLoad};
use rand::{SeedableRng, rngs::StdRng};

use super::{
    node::{STEP_MS, SimulatedNode},
    workload::Job,
};
use crate::placement::rules::Known;

const GOSSIP_INTERVAL_MS: u64 = 200;
/// Nodes do not gossip at the same moment.
const GOSSIP_OFFSET_MS: u64 = 13 * STEP_MS;

pub(super) enum Message {
    Gossip,
    /// The receiver answers [`Outcome::TimedOut`] if it has no container by `deadline_ms`.
    Forward {
        job: Job,
        must_stay: bool,
        deadline_ms: u64,
    },
    Reply {
        job: Job,
        outcome: Outcome,
    },
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Outcome {
    /// Accepted work has started, or a blocking call has ended.
    Taken,
    SentBack,
    TimedOut,
}

struct Peer {
    index: usize,
    load: NodeLoad,
    heard: Instant,
}

/// Everything that a node's scheduler acts on.
pub(super) struct Host {
    pub node: SimulatedNode,
    index: usize,
    peers: Vec<Peer>,
    /// Messages and their receivers.
    pub outbox: Vec<(usize, Message)>,
    pub random: StdRng,
}

impl Host {
    pub fn new(index: usize, node: SimulatedNode) -> Self {
        Self { node, index, peers: Vec::new(), outbox: Vec::new(), random: StdRng::seed_from_u64(index as u64) }
    }

    pub fn has_peers(&self) -> bool {
        !self.peers.is_empty()
    }

    /// A peer's [`NodeId`] is its index in the cluster.
    pub fn peers(&self) -> impl Iterator<Item = Known<'_>> {
        self.peers.iter().map(|peer| Known { node: NodeId(peer.index as u64), load: &peer.load, heard: peer.heard })
    }

    pub fn record_load(&mut self, index: usize, load: NodeLoad) {
        self.peers.retain(|peer| peer.index != index);
        self.peers.push(Peer { index, load, heard: self.node.now() });
    }

    pub fn is_gossip_due(&self) -> bool {
        (self.node.now_ms + GOSSIP_OFFSET_MS * self.index as u64).is_multiple_of(GOSSIP_INTERVAL_MS)
    }

    pub fn gossip(&mut self) {
        self.outbox.extend(self.peers.iter().map(|peer| (peer.index, Message::Gossip)));
    }
}

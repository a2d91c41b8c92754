//! The messages between simulated nodes.

use std::sync::Arc;

use parking_lot::Mutex;
use protocol::peer::gossip::NodeLoad;

use super::{
    node::{STEP_MS, SimulatedNode},
    router::ClusterView,
    workload::Job,
};

const GOSSIP_INTERVAL_MS: u64 = 200;
/// Nodes do not gossip at the same moment.
const GOSSIP_OFFSET_MS: u64 = 13 * STEP_MS;

pub(super) enum Message {
    Gossip,
    /// The receiver answers [`Outcome::TimedOut`] if it has no container by `deadline_ms`.
    Forward {
        job: Job,
        must_stay: bool,
        deadline_ms: Option<u64>,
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

/// Everything that a node's invoker acts on.
pub(super) struct Host {
    pub node: SimulatedNode,
    index: usize,
    pub view: Arc<Mutex<ClusterView>>,
    /// Messages and their receivers.
    pub outbox: Vec<(usize, Message)>,
}

impl Host {
    pub fn new(index: usize, node: SimulatedNode) -> Self {
        let view = Arc::new(Mutex::new(ClusterView::new(index, node.size.cores as u16, node.now())));
        Self { node, index, view, outbox: Vec::new() }
    }

    /// Moves the clock by one step.
    pub fn advance(&mut self) {
        self.node.advance_clock();
        self.view.lock().now = self.node.now();
        self.node.advance_jobs();
    }

    pub fn record_load(&mut self, index: usize, load: NodeLoad) {
        self.view.lock().peers.insert(index, (load, self.node.now()));
    }

    pub fn is_gossip_due(&self) -> bool {
        (self.node.now_ms + GOSSIP_OFFSET_MS * self.index as u64).is_multiple_of(GOSSIP_INTERVAL_MS)
    }

    pub fn gossip(&mut self) {
        self.outbox.extend(self.view.lock().peers.keys().map(|peer| (*peer, Message::Gossip)));
    }
}

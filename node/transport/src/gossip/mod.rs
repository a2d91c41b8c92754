//! Gossip: chitchat, over datagrams that only the cluster's nodes can make and read.
//!
//! [`socket`] gives chitchat's messages to a [`wire`] and [`living`] keeps the dead out of them, [`sealed`] hides them,
//! [`addresses`] is where to look for nodes that are not there. What nodes tell each other is the business of
//! [`crate::liveness`]. Why all this: `decisions/0012-gossip.md`.

pub mod addresses;
pub mod digest_filter;
pub mod seal;
pub mod sealed;
#[cfg(test)]
pub mod simulated;
pub mod socket;
pub mod wire;

use std::{net::SocketAddr, time::Duration};

use chitchat::{
    ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, spawn_chitchat, transport::Transport,
};
use protocol::NodeId;

/// So often a node exchanges news, with three others each time. Simulations of hours do it less often.
pub const TICK: Duration = Duration::from_millis(200);

/// So long chitchat remembers a dead node and calls it from time to time. Others are not told of it: see [`living`].
pub const DEAD_FOR: Duration = Duration::from_secs(15 * 60);

/// Who gossips.
#[derive(Debug, Clone)]
pub struct Identity {
    pub cluster_id: String,
    pub node: NodeId,
    /// Greater than those of earlier processes of this node. One that is not, after a clock was set back, is seen once its
    /// predecessor is found dead.
    pub generation: u64,
    /// Where the others send their datagrams.
    pub address: SocketAddr,
    /// [`TICK`]
    pub tick: Duration,
}

/// Begins to gossip, on the current runtime, until the handle is dropped. `value`: key and value that are there from the start.
///
/// # Errors
/// What `transport` says.
pub async fn open(me: &Identity, value: (String, String), transport: &dyn Transport) -> anyhow::Result<ChitchatHandle> {
    let config = ChitchatConfig {
        chitchat_id: ChitchatId::new(me.node.to_string(), me.generation, me.address),
        cluster_id: me.cluster_id.clone(),
        gossip_interval: me.tick,
        listen_addr: me.address,
        // Nodes are looked for by `Members`, which learns of new ones.
        seed_nodes: Vec::new(),
        failure_detector_config: failure_detector(me.tick),
        // No key is ever deleted.
        marked_for_deletion_grace_period: DEAD_FOR,
        catchup_callback: None,
        extra_liveness_predicate: None,
    };
    spawn_chitchat(config, vec![value], transport).await
}

/// A node is dead once it was silent for eight times the mean interval between its heartbeats. Of few nodes one hears several
/// times per tick: the mean over a long time would be a fraction of a tick, and a single lost datagram a death. So only the last
/// interval counts, beside the five of `initial_interval` that chitchat always adds: 8 * (5 * 250 ms + last) / 6 is 1.7 to 2 s in
/// clusters of all sizes.
fn failure_detector(tick: Duration) -> FailureDetectorConfig {
    FailureDetectorConfig {
        phi_threshold: 8.0,
        sampling_window_size: 1,
        initial_interval: tick * 5 / 4,
        // Longer ones are silence, not intervals.
        max_interval: tick * 10,
        dead_node_grace_period: DEAD_FOR,
    }
}

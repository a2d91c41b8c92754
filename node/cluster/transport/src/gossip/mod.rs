//! Gossip: chitchat over encrypted, authenticated datagrams (decision 0012).
//!
//! [`socket`] adapts chitchat to a [`wire`], [`digest_filter`] removes dead nodes from its messages, `parts` splits
//! large ones, and [`sealed`] encrypts them in the format of [`seal`].
//! [`addresses`] tracks where to look for missing nodes. [`loss`] detects packet loss.
//! [`crate::liveness`] defines the gossiped state.

pub mod addresses;
pub mod digest_filter;
pub(crate) mod loss;
mod parts;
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

/// Gossip interval. Each round contacts three other nodes. Long simulations use a longer interval.
pub const TICK: Duration = Duration::from_millis(200);

/// A node that is marked dead has been silent for at least this long; see [`failure_detector`].
pub(crate) const DEAD_AFTER: Duration = Duration::from_millis(1650);

/// How long chitchat remembers and occasionally probes a dead node. The node is not advertised; see
/// [`digest_filter`].
pub const DEAD_FOR: Duration = Duration::from_secs(15 * 60);

/// This node's identity in gossip.
#[derive(Debug, Clone)]
pub struct Identity {
    pub cluster_id: String,
    pub node: NodeId,
    /// Should exceed that of this node's earlier processes. If it does not, because the clock was set back, this
    /// process becomes visible once its predecessor is marked dead.
    pub generation: u64,
    /// Where the others send their datagrams.
    pub address: SocketAddr,
    /// Gossip interval, normally [`TICK`].
    pub tick: Duration,
}

/// Runs gossip on the current runtime until the handle is dropped. `value` is the initial key-value pair.
///
/// # Errors
/// If `transport` fails to open.
pub async fn open(me: &Identity, value: (String, String), transport: &dyn Transport) -> anyhow::Result<ChitchatHandle> {
    let config = ChitchatConfig {
        chitchat_id: ChitchatId::new(me.node.to_string(), me.generation, me.address),
        cluster_id: me.cluster_id.clone(),
        gossip_interval: me.tick,
        listen_addr: me.address,
        // `Members` does discovery itself, because it learns new addresses at run time.
        seed_nodes: Vec::new(),
        failure_detector_config: failure_detector(me.tick),
        // No key is ever deleted.
        marked_for_deletion_grace_period: DEAD_FOR,
        catchup_callback: None,
        extra_liveness_predicate: None,
    };
    spawn_chitchat(config, vec![value], transport).await
}

/// A node is marked dead after eight mean heartbeat intervals of silence. In a small cluster heartbeats arrive
/// several times per tick, so with a long-term mean one lost datagram could mark a node dead. The window therefore
/// holds one sample, plus the five of `initial_interval` that chitchat always adds: 8 * (5 * 250 ms + last) / 6 is
/// 1.7 to 2 s at any cluster size.
fn failure_detector(tick: Duration) -> FailureDetectorConfig {
    FailureDetectorConfig {
        phi_threshold: 8.0,
        sampling_window_size: 1,
        initial_interval: tick * 5 / 4,
        // Longer gaps are outages and are not sampled.
        max_interval: tick * 10,
        dead_node_grace_period: DEAD_FOR,
    }
}

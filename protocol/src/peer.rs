//! Calls between nodes: one type per call, with its response.
//!
//! A call consists of its [`PeerCall::ID`] and its encoding. A node safely rejects an unknown id, which lets versions
//! coexist. Ids are never reused, and fixtures freeze the encodings like all wire formats.

pub mod blobs;
pub mod checksum;
pub mod copy;
pub mod frame;
pub mod gossip;
pub mod greeting;
pub mod invoke;
pub mod join;
pub mod leader;
pub mod lease;
pub mod level;
pub mod raft;
#[cfg(test)]
mod tests;
pub mod timers;
pub mod token;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// Which of the three connections between two nodes carries a call. Each lane has its own socket, which avoids
/// head-of-line blocking between them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Lane {
    /// Votes, heartbeats, leases, entries and proposals. Large ones use [`Lane::Bulk`].
    Control,
    /// Activations forwarded to another node.
    Invocations,
    /// Snapshots, code, large entries.
    Bulk,
}

impl Lane {
    pub const ALL: [Self; 3] = [Self::Control, Self::Invocations, Self::Bulk];
}

/// A request to another node.
pub trait PeerCall: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// | ids | calls |
    /// | --- | --- |
    /// | 1 to 9 | [`raft`], [`timers::Timed`] |
    /// | 10 to 19 | proposals and reads of `meta`: [`leader`] |
    /// | 20 to 29 | ops and queries of shards: [`leader`] |
    /// | 30 to 39 | joining: [`join`]; rotating the token |
    /// | 40 to 49 | code: [`blobs`] |
    /// | 50 to 59 | invocations: [`invoke`] |
    /// | 60 to 69 | [`lease`], [`timers`] |
    /// | 70 to 79 | whole groups, for backups: [`copy`] |
    /// | 80 to 89 | comparing replicas: [`checksum`] |
    /// | 90 to 99 | feature levels: [`level`] |
    /// | 100 to 109 | [`throttle`](crate::throttle) |
    /// | 110 to 119 | feeds, in their own crate |
    /// | 140 to 149 | the gateway, in its own crate |
    /// | 150 to 159 | the cluster overview, in the node |
    /// | 160 to 169 | listing and cancelling active activations, in the node |
    /// | 200 to 209 | heartbeat batches, in the cluster crate |
    /// | 170 to 179 | streamed responses, in the node |
    const ID: u16;
    const LANE: Lane;
    /// Whether the call measures a link or carries a token, and so never passes through a third node.
    const IS_DIRECT: bool = false;
    type Answer: Serialize + DeserializeOwned + Send + 'static;
}

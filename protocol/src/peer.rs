//! Calls between nodes: one type per call, with its response, and one row in `table.rs`.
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
mod table;
#[cfg(test)]
mod tests;
pub mod timers;
pub mod token;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub use self::table::Call;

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
    /// Its row of the table, which no other type may name.
    const CALL: Call;
    const ID: u16 = Self::CALL.id;
    const LANE: Lane = Self::CALL.lane;
    /// Whether the call never passes through a third node.
    const IS_DIRECT: bool = Self::CALL.is_direct;
    type Answer: Serialize + DeserializeOwned + Send + 'static;
}

//! The bodies of `/cluster/verify`.

use std::time::Duration;

use protocol::peer::checksum::Checksum;
use serde::{Deserialize, Serialize};

/// The `group` of the entry that reports code in the response to `POST /cluster/verify`.
pub const CODE_GROUP: &str = "code";

/// Caps the timeout so that the deadline cannot overflow.
const LONGEST_COMPARISON: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CompareReplicas {
    /// Time to wait for the replicas' checksums.
    pub timeout_ms: u64,
}

impl CompareReplicas {
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms).min(LONGEST_COMPARISON)
    }
}

/// One group, in `whisp cluster verify`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compared {
    /// `meta` or `shard N`.
    pub group: String,
    pub verdict: Verdict,
    /// Log index of the checksums; `None` if the check did not start.
    pub index: Option<u64>,
    pub replicas: Vec<Replica>,
    /// Why the check did not start.
    pub error: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// All replicas responded with the same checksum.
    Equal,
    /// Some of those that have answered differ.
    Different,
    /// Those that have answered are equal, and some have not.
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    pub node: u64,
    /// The node's name.
    pub name: String,
    pub sum: Option<Checksum>,
    /// Why the checksum is missing.
    pub error: Option<String>,
}

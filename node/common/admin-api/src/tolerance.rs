//! Which failures a cluster survives.

use serde::{Deserialize, Serialize};

/// A part of `GET /status` and `GET /overview`. A binary before 0.5.0 reports none of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FaultTolerance {
    /// How many more nodes can fail, whichever they are, while every group keeps its quorum.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tolerated_failures: Option<usize>,
    /// The zones of which any one can fail.
    pub tolerated_zones: Vec<String>,
    /// The zones without which some group has no quorum.
    pub required_zones: Vec<String>,
    pub lost_shards: Vec<LostShard>,
}

/// A shard without a quorum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostShard {
    pub shard: u16,
    pub namespaces: Vec<String>,
}

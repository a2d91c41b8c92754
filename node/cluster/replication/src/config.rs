//! Validated settings of the `[cluster]` section.

use std::{net::SocketAddr, time::Duration};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// TCP and UDP listen address for peers. Default: none for a standalone node; `127.0.0.1:7233` with `join`.
    pub addr: Option<SocketAddr>,
    /// `host:port` at which others reach it. Default: `addr`.
    pub advertise_addr: String,
    /// Seed nodes, `host:port`; any running one admits this node. Default: none, which creates a new cluster.
    pub join: Vec<String>,
    /// Number of new nodes that bootstrap a cluster together, each listing the others in `join`. Default 0: only join
    /// an existing cluster.
    pub bootstrap_expect: usize,
    /// Secret shared by all nodes. Default: generated when the cluster is created.
    pub token: Option<String>,
    /// How long an unresponsive node keeps its votes and shards. Default 10 min.
    pub evict_after: Duration,
    /// How long a node keeps serving invocations from local state without a leader. Default 1 h.
    pub isolated_serving: Duration,
}

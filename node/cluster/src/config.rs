//! Validated settings of the `[cluster]` section.

use std::{net::SocketAddr, time::Duration};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// Where the node listens for others, TCP and UDP. Default: nowhere, as it is alone; `127.0.0.1:7233` with `join`.
    pub addr: Option<SocketAddr>,
    /// `host:port` at which others reach it. Default: `addr`.
    pub advertise_addr: String,
    /// Nodes of the cluster, `host:port`: any that is up lets this one in. Default: none, so it founds a cluster.
    pub join: Vec<String>,
    /// So many new nodes found a cluster together, each of which has the others in `join`. 0: this node only joins one that
    /// is there. Default 0.
    pub bootstrap_expect: usize,
    /// The cluster's secret, the same for all its nodes. Default: one is made up when a cluster is founded.
    pub token: Option<String>,
    /// A node that is silent for so long loses its votes and shards to others. Default 10 min.
    pub evict_after: Duration,
    /// Without a leader of the cluster a node goes on invoking what it knows for so long. Default 1 h.
    pub isolated_serving: Duration,
}

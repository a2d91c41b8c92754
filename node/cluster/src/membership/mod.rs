//! Which nodes belong to the cluster, and their roles.
//!
//! [`bootstrap`] creates or joins a cluster, `admission` answers join requests and `registry` lists the nodes.
//! [`shard_placement`] assigns shards to nodes, and [`reconciler`] changes each group's voters and learners to match.
//! `lossy_leader` moves leadership off a node that loses packets, and `reachability` tells operators about quorums.

mod admission;
pub mod bootstrap;
pub(crate) mod lossy_leader;
#[doc(hidden)]
pub mod reachability;
pub mod reconciler;
pub(crate) mod registry;
pub mod shard_placement;

pub use self::registry::TableError;

//! Which nodes belong to the cluster, and their roles.
//!
//! [`bootstrap`] creates or joins a cluster, `admission` answers join requests and `registry` lists the nodes.
//! [`shard_placement`] assigns shards to nodes, and [`reconciler`] changes each group's voters and learners to match.

mod admission;
pub mod bootstrap;
pub mod reconciler;
pub(crate) mod registry;
pub mod shard_placement;

pub use self::registry::TableError;

//! The replicated state of a cluster and the background work that maintains it.
//!
//! A module uses only those in earlier rows, which includes the methods that they add to [`raft::Groups`]. The test in
//! `layering.rs` checks the code against this table.
//!
//! | module | job |
//! | --- | --- |
//! | [`config`] | the cluster's section of the configuration |
//! | [`data_key`] | the key that protects stored credentials |
//! | `roster` | each member's role, zone, tags and settings, and the settings that result |
//! | `entered` | the result of bootstrap |
//! | `shared_index` | coalescing concurrent read index requests |
//! | `leases` | the rules that make local reads of `meta` linearizable |
//! | `health` | what makes a member healthy |
//! | [`raft`] | the Raft groups of this node: proposals, reads, replication |
//! | [`older_release`] | refusing to start beside a release that is too old |
//! | `health_monitor` | probing links and the disk, and watching followers |
//! | [`read_lease`] | renewing this node's lease, and expiring silent or stalled sessions |
//! | [`sessions`] | detecting lost nodes and recovering their work |
//! | [`timing`] | choosing and changing the Raft timers, and measuring latency |
//! | `peer_clocks` | comparing this node's clock with those of its peers |
//! | [`membership`] | bootstrap, the node registry, voters and shard placement |
//! | [`upgrade`] | finalizing a rolling upgrade by raising the feature level |
//! | [`migration`] | raising older data to the oldest level that is served |
//! | `token` | rotating the cluster token |
//! | [`documents`] | tables of `meta` for feeds, the gateway and certificates |
//! | `restored` | when the cluster was restored from a backup |
//! | [`batcher`] | summing counts in memory, and committing them to shards |
//! | `audit` | the trail of who changed what |
//! | `blob_error` | the errors that blobs and entities share |
//! | [`entities`] | decoding stored entities to find the blobs they reference |
//! | [`blobs`] | action code that is too large for the log |
//! | [`metrics`] | the cluster's metrics |
//! | `startup` | opening the groups and attaching features to them |

pub mod audit;
pub mod batcher;
mod blob_error;
pub mod blobs;
pub mod config;
pub mod data_key;
pub mod documents;
mod entered;
pub mod entities;
pub mod health;
mod health_monitor;
#[cfg(test)]
mod layering;
mod leases;
pub mod membership;
pub mod metrics;
pub mod migration;
pub mod older_release;
pub mod peer_clocks;
pub mod raft;
pub mod read_lease;
mod restored;
pub mod roster;
pub mod sessions;
mod shared_index;
mod startup;
pub mod timing;
pub mod token;
pub mod upgrade;

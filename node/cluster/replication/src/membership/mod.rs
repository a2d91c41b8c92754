//! Which nodes belong to the cluster, and their roles.
//!
//! [`bootstrap`] creates or joins a cluster, `admission` answers join requests and `registry` lists the nodes.
//! [`shard_placement`] assigns shards to nodes, and [`reconciler`] changes each group's voters and learners to match.
//! `voters` has its rules, `eviction` decides who is gone, and `profile` and `compute` register a node's own role.
//! `progress` is a leader's view of its followers, and `unfit_leader` moves leadership off a faulty link or disk.
//!
//! Three modules guard against an operator's mistakes: `removal` checks `whisp node remove`, `identity_check` stops
//! clones and rolled-back members, and `displaced` recognizes a founder that has lost its disk. `reachability` and
//! `survey` tell operators about quorums, and `tolerance` which failures they survive. `stop_wait` delays a stop that
//! would cost one.
//! `tokens` has the checks of the cluster token at start and admission.

pub mod admission;
pub mod bootstrap;
pub mod compute;
mod displaced;
mod eviction;
pub mod identity_check;
pub mod profile;
mod progress;
pub mod reachability;
pub mod reconciler;
pub(crate) mod registry;
pub mod removal;
pub mod shard_placement;
#[cfg(test)]
mod simulation;
pub mod stop_wait;
mod survey;
pub(crate) mod tokens;
pub mod tolerance;
pub(crate) mod unfit_leader;
mod voters;

pub use crate::raft::node_table::TableError;

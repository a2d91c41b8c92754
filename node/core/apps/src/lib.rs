//! Runs apps. An app is an action, so its containers come from the pools and the placement of `whisp_invoke`.
//!
//! A module uses only those in earlier rows. The test in `layering.rs` checks the code against this table.
//!
//! | module | job |
//! | --- | --- |
//! | `chunk` | reading from a connection without keeping a buffer |
//! | `launch` | starting the server, a task or a worker in an app's container |
//! | [`tasks`] | commands that run in a version of an app |
//! | [`workers`] | the long-running processes of apps |
//! | [`runner`] | the processes of this node, and what the invoker asks of them |
//! | `reconciler` | claiming this node's share of the workers |
//! | [`task_list`] | finding and following tasks on all nodes |
//! | [`schedule_runs`] | the runs of schedules |
//! | [`sites`] | the static files of apps |
//! | [`serving`] | connecting HTTP requests to the servers of apps |

// The path of a request nests more futures than the default allows when their layout is computed.
#![recursion_limit = "256"]

mod chunk;
mod launch;
#[cfg(test)]
mod layering;
mod reconciler;
pub mod runner;
pub mod schedule_runs;
pub mod serving;
pub mod sites;
pub mod task_list;
pub mod tasks;
pub mod workers;

//! Containers: pools of warm ones, decisions about starting and evicting, and the backends that run them.
//!
//! A module uses only those in earlier rows. The test in `layering.rs` checks the code against this table.
//!
//! | module | job |
//! | --- | --- |
//! | [`config`] | the settings of containers |
//! | `workload` | functions, servers, tasks and workers |
//! | `held` | the handle through which pools and leases hold a container |
//! | [`memory`] | the accounting of container memory |
//! | `footprint` | the measure of a paused container |
//! | `cpu_meter` | the CPU time of a container |
//! | `vitals` | whether a container is near one of its limits |
//! | `disk_space` | the levels of free disk space |
//! | [`metrics`] | the metrics of pools and starts |
//! | [`min_warm`] | each node's share of the containers that are kept warm |
//! | [`manifest`] | the runtimes manifest |
//! | [`logs`] | the output of activations |
//! | [`runtime`] | the action-proxy protocol |
//! | `provision` | how a new container gets its code, and why it cannot be provided |
//! | `built` | what the containers of a built version get besides its code |
//! | [`kinds`] | the kinds that can be used here, and placement labels |
//! | `spec` | the description of a pool |
//! | [`prewarm`] | the containers that start before their action is known |
//! | `app` | the server, task or worker in an app's container |
//! | [`backend`] | process, Docker and simulated containers |
//! | `shrink` | lowering the memory limit of a paused container |
//! | `shared` | a container that runs several activations at once |
//! | `template` | the container of which a pool's others are forks |
//! | `census` | the containers that have been used and still run |
//! | `queue` | the queue of each action |
//! | [`container`] | operating a live container |
//! | [`placement`] | comparing this node with its peers |
//! | `admission` | sharing the node between the queues |
//! | [`pool`] | the entry point: actors, leases and the warm path |

pub mod admission;
pub mod app;
pub mod backend;
pub mod built;
mod census;
pub mod config;
pub mod container;
pub mod cpu_meter;
pub mod disk_space;
mod footprint;
pub mod held;
pub mod kinds;
#[cfg(test)]
mod layering;
pub mod logs;
pub mod manifest;
pub mod memory;
pub mod metrics;
pub mod min_warm;
pub mod placement;
pub mod pool;
pub mod prewarm;
mod provision;
pub mod queue;
pub mod runtime;
mod shared;
mod shrink;
pub mod spec;
pub mod template;
pub mod vitals;
pub mod workload;

pub use self::{
    held::StartKind,
    pool::{AcquireError, Lease, PoolConfig, Pools},
    spec::{PoolId, PoolSpec},
    workload::Workload,
};

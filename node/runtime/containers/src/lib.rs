//! Containers: pools of warm ones, decisions about starting and evicting, and the back ends that run them.
//!
//! | module | contents |
//! | --- | --- |
//! | [`pool`], [`need`] | the entry point, and the warm path |
//! | `workload` | functions, servers, tasks and workers |
//! | [`action_actor`], [`placement`] | one actor per action: answers misses and scales its pool |
//! | [`pool_state`], [`memory`], [`prewarm`] | per-action state and node-wide admission, without a clock or I/O |
//! | `effects`, [`container`], `shrink` | execution of their decisions |
//! | `cpu_meter` | the CPU use of a container's processes |
//! | `creation_health` | trials that tell whether the node can create containers |
//! | [`lease`], `shared` | a container in use by one or several activations |
//! | [`min_warm`] | the annotation that keeps containers initialized, and its fair shares |
//! | `unpooled` | containers that need no memory and bypass the queue |
//! | [`backend`] | process, Docker and simulated containers |
//! | `app` | containers whose process is an HTTP server |
//! | `built` | the dependency layer, toolchains and variables of a built version |
//! | `disk_space` | the free disk space that work needs, and requests for it |
//! | [`runtime`], [`logs`] | the action-proxy protocol and activation logs |
//! | [`config`], [`manifest`], [`kinds`] | settings and available runtimes |
//! | [`metrics`], [`report`] | observability |
//! | `compat` | adapters for released items |

pub mod action_actor;
#[doc(hidden)]
pub mod app;
pub mod backend;
#[doc(hidden)]
pub mod built;
mod compat;
pub mod config;
pub mod container;
#[doc(hidden)]
pub mod cpu_meter;
mod creation_health;
#[doc(hidden)]
pub mod disk_space;
mod effects;
pub mod kinds;
pub mod lease;
pub mod logs;
pub mod manifest;
pub mod memory;
pub mod metrics;
pub mod min_warm;
pub mod need;
pub mod placement;
pub mod pool;
pub mod pool_state;
pub mod prewarm;
pub mod report;
pub mod runtime;
mod shared;
mod shrink;
mod unpooled;
#[doc(hidden)]
pub mod workload;

pub use lease::{Lease, StartKind};
pub use need::{Need, PoolKey};
pub use pool::{AcquireError, PoolConfig, Pools};

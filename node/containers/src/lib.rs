//! Containers: pools of warm ones, decisions about starting and evicting, and the back ends that run them.
//!
//! | module | contents |
//! | --- | --- |
//! | [`pool`], [`need`] | the entry point: take a warm container or queue for one |
//! | [`lease`], `shared` | a container in use by one or several activations |
//! | `unpooled` | containers that need no memory and bypass the queue |
//! | [`pool_state`], [`memory`], [`prewarm`] | all scheduling decisions, without a clock or I/O |
//! | `effects`, [`container`] | execution of those decisions |
//! | [`action_actor`] | warm-path misses and idle timers |
//! | [`backend`] | process, Docker and simulated containers |
//! | [`runtime`], [`logs`] | the action-proxy protocol and activation logs |
//! | [`config`], [`manifest`], [`kinds`] | settings and available runtimes |
//! | [`metrics`], [`report`] | observability |

pub mod action_actor;
pub mod backend;
pub mod config;
pub mod container;
mod effects;
pub mod kinds;
pub mod lease;
pub mod logs;
pub mod manifest;
pub mod memory;
pub mod metrics;
pub mod need;
pub mod pool;
pub mod pool_state;
pub mod prewarm;
pub mod report;
pub mod runtime;
mod shared;
mod unpooled;

pub use lease::{Lease, StartKind};
pub use need::{Need, PoolKey};
pub use pool::{AcquireError, PoolConfig, Pools};

//! Containers: pools of warm ones, decisions about starting and evicting, and the backends that run them.
//!
//! The modules form layers, and each uses only those below it. Hidden items are internal.
//!
//! | layer | modules | contents |
//! | --- | --- | --- |
//! | 6 | [`pool`] | the entry point: actors, leases and the warm path |
//! | 5 | `admission`, [`placement`], [`container`] | shares the node, compares it with its peers, and operates a live container |
//! | 4 | `queue`, `shared`, `shrink` | the queue of each action; containers that are shared or paused |
//! | 3 | [`backend`], `app`, `built`, [`prewarm`] | process, Docker and simulated containers, and what they run |
//! | 2 | [`runtime`], [`logs`], [`kinds`], [`manifest`], `spec` | the action-proxy protocol, logs, runtimes and pools' descriptions |
//! | 1 | [`config`], [`memory`], [`metrics`], [`min_warm`], `cpu_meter`, `disk_space`, `held`, `workload` | settings and accounting |
//!
//! `compat` adapts the released items to these modules.

#[doc(hidden)]
pub mod admission;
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
#[doc(hidden)]
pub mod disk_space;
#[doc(hidden)]
pub mod held;
pub mod kinds;
pub mod logs;
pub mod manifest;
pub mod memory;
pub mod metrics;
pub mod min_warm;
pub mod placement;
pub mod pool;
pub mod prewarm;
#[doc(hidden)]
pub mod queue;
pub mod runtime;
mod shared;
mod shrink;
#[doc(hidden)]
pub mod spec;
#[doc(hidden)]
pub mod workload;

pub use self::{
    compat::{
        action_actor, lease,
        need::{self, Need, PoolKey},
        pool_state, report,
    },
    held::StartKind,
    pool::{AcquireError, Lease, PoolConfig, Pools},
};
#[doc(hidden)]
pub use self::{
    compat::placement as released_placement,
    spec::{PoolId, PoolSpec},
    workload::Workload,
};

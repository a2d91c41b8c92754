//! The Whisp node: HTTP API, invocation, administration and CLI, on top of the cluster and container crates.
//!
//! Start reading at `docs/internals/architecture.md`.

// A gateway call nests more futures than the default allows when their layout is computed.
#![recursion_limit = "256"]

pub mod activations;
pub mod admin;
pub mod api;
pub mod auth;
pub mod backup;
pub mod cli;
mod compat;
pub mod config;
pub mod entities;
pub mod invoke;
mod media_type;
pub mod metrics;
pub mod node;
mod retry_policy;
pub mod telemetry;
mod throttle;
mod usage;
#[doc(hidden)]
pub mod workers;

pub use whisp_base::clock;

pub use self::compat::{cluster, containers, runtime};

/// A node allocates a few dozen small things per invocation on one thread and frees half of them on another.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

//! Adapters between the released Rust items and the types that replace them. The scheduler uses none of them.

pub(crate) mod kind_prefixes;
pub mod need;
pub mod placement;
pub mod pool_state;
pub(crate) mod pools;
pub(crate) mod run_buffer;
#[cfg(test)]
mod tests;

/// The actors of actions.
pub mod action_actor {
    pub use super::pools::Acquire;
    pub use crate::pool::{Actors, Initializer};
}

/// A container in use by one activation.
pub mod lease {
    pub use crate::{held::StartKind, pool::Lease};
}

/// A snapshot of the pools for `whisp status`, placement and tests.
pub mod report {
    pub use whisp_admin_api::{ActionReport, PoolReport, PrewarmReport};
}

//! The defaults of `limits.memory.max` and `limits.timeout.max`, which depend on the cluster.

use protocol::limits::{Bounds, SystemLimits};

use super::NodeConfig;

const NEW_CLUSTER_TIMEOUT_MS: u32 = 3_600_000;

/// The maximums that validation has filled in, because the file names none.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ImpliedMaximums {
    pub timeout_ms: Option<u32>,
    pub memory_mb: Option<u32>,
}

/// Whether nobody chose the maximum of `bounds`. A program that embeds a node can replace the `implied` one.
pub(super) fn is_implied(bounds: Bounds, implied: Option<u32>) -> bool {
    implied == Some(bounds.max)
}

/// Raises the implied maximums to those of a cluster that was founded at feature level 5 or later.
pub(crate) fn raise_implied(config: &mut NodeConfig, largest_memory_mb: u64) {
    let implied = config.implied_maximums;
    let SystemLimits { timeout_ms, memory_mb, .. } = &mut config.limits;
    if is_implied(*timeout_ms, implied.timeout_ms) {
        timeout_ms.max = timeout_ms.max.max(NEW_CLUSTER_TIMEOUT_MS);
    }
    if is_implied(*memory_mb, implied.memory_mb) {
        memory_mb.max = memory_mb.max.max(u32::try_from(largest_memory_mb).unwrap_or(u32::MAX));
    }
}

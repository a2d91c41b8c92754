//! Lowers the memory limit of a paused container to what it uses.

use std::io;

use crate::{backend::Container, footprint::Footprint};

/// Room above the use, for what the kernel allocates on behalf of a paused container.
const MARGIN: u64 = 1 << 20;
/// An evicted server handles SIGTERM under its lowered limit. That has a quarter of its use to spare, within these bounds.
const MIN_STOP_RESERVE: u64 = 4 << 20;
const MAX_STOP_RESERVE: u64 = 32 << 20;
/// Limits are multiples of this, and so of any page size.
const GRANULARITY: u64 = 64 << 10;
/// Containers may take the open files of the node divided by this, which is about half of them.
const DESCRIPTORS_PER_CONTAINER: u64 = 18;

/// The memory for all containers of a node, and how many containers its file descriptors allow.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Capacity {
    memory: u64,
    containers: u64,
}

impl Capacity {
    pub fn new(memory: u64) -> Self {
        let descriptors = rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX);
        Self { memory, containers: descriptors / DESCRIPTORS_PER_CONTAINER }
    }

    /// A container is charged at least its share of the scarcest resource, so that memory admission bounds them all.
    fn limit_for(self, footprint: Footprint) -> u64 {
        let share = self.memory.div_ceil(self.containers.min(footprint.max_containers).max(1));
        (footprint.memory + MARGIN).max(share).next_multiple_of(GRANULARITY)
    }

    /// Shrinks the paused `container`, whose limit is `full`. Returns its charge if the limit may have changed.
    pub async fn shrink(self, container: &mut dyn Container, full: u64) -> Option<u64> {
        let name = container.name().to_owned();
        let warn = |error: &io::Error| {
            tracing::warn!(container = name, %error, "failed to lower a memory limit; it stays charged in full");
        };
        let mut footprint = match container.footprint().await {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => return None,
            measured => measured.inspect_err(warn).ok()?,
        };
        if container.app().is_some() {
            footprint.memory += (footprint.memory / 4).clamp(MIN_STOP_RESERVE, MAX_STOP_RESERVE);
        }
        let limit = Some(self.limit_for(footprint)).filter(|limit| *limit < full)?;
        Some(container.set_memory_limit(limit).await.inspect_err(warn).map_or(full, |()| limit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scarcest_resource_sets_the_limit() {
        let limit_mb = |containers, max_containers| {
            Capacity { memory: 2000 << 20, containers }.limit_for(Footprint { memory: 7 << 20, max_containers }) >> 20
        };
        assert_eq!(
            [limit_mb(1000, 1000), limit_mb(100, 1000), limit_mb(1000, 50), limit_mb(1000, 0)],
            [8, 20, 40, 2000]
        );
    }
}

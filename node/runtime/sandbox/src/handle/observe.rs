//! Lets other tasks observe a sandbox without holding it.

use std::{
    os::fd::OwnedFd,
    sync::{Arc, Weak},
    time::Duration,
};

use tokio::io::{Interest, unix::AsyncFd};

use super::{Kind, Sandbox};
use crate::{cgroup::Cgroup, disk::Scratch, gauges::ResourceGauges, prepared::ended_within};

/// The end of one process.
#[derive(Debug)]
pub struct PayloadExit {
    pidfd: Arc<OwnedFd>,
}

impl PayloadExit {
    pub(super) fn new(pidfd: OwnedFd) -> Self {
        Self { pidfd: pidfd.into() }
    }

    pub(super) fn sharing(pidfd: &Arc<OwnedFd>) -> Self {
        Self { pidfd: Arc::clone(pidfd) }
    }

    /// Returns when the process has ended. Needs a tokio runtime.
    pub async fn wait(self) {
        // SAFETY: `OwnedFd` keeps its descriptor, and the same one, until it is dropped.
        match unsafe { AsyncFd::register_with_interest(self.pidfd, Interest::READABLE) } {
            // A reactor error would recur forever. Report an exit, so that the owner checks the container.
            Ok(fd) => drop(fd.readable().await),
            Err(error) => tracing::error!(%error, "failed to wait for container exit"),
        }
    }
}

impl Sandbox {
    /// The end of the spawned or joined payload. Only one task may wait for it, because it shares the sandbox's descriptor.
    pub fn payload_exit(&self) -> Option<PayloadExit> {
        self.payload_pidfd().map(PayloadExit::sharing)
    }

    /// Unlike [`Sandbox::is_alive`], this ignores the processes that a joined payload has left behind.
    pub fn has_payload_exited(&self) -> bool {
        let is_gone = self.joined.is_some() && self.joined_exit.is_none();
        is_gone || self.payload_pidfd().is_some_and(|pidfd| ended_within(pidfd, Duration::ZERO))
    }

    fn payload_pidfd(&self) -> Option<&Arc<OwnedFd>> {
        self.joined_exit.as_ref().map(|exit| &exit.pidfd).or_else(|| self.pidfd())
    }

    /// Call it once the payload has started.
    pub fn gauges(&self) -> ResourceGauges {
        let scratch = match &self.kind {
            Some(Kind::Prepared(sandbox)) => sandbox.scratch.as_ref().and_then(Scratch::root).or(sandbox.tmpfs()),
            _ => None,
        };
        ResourceGauges {
            counters: self.cgroup().map(Cgroup::counters).unwrap_or_default(),
            roots: self.root_processes(),
            scratch: scratch.map_or_else(Weak::new, Arc::downgrade),
            watched: self.watched.as_ref().map_or_else(Weak::new, Arc::downgrade),
            memory_limit: self.memory,
            base_memory: 0,
            sandbox_roots: None,
        }
    }
}

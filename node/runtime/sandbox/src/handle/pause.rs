//! Pauses and resumes a sandbox, and frees the memory and scratch space that it does not need meanwhile.

use std::io;

use protocol::ByteSize;
use tokio::task::spawn_blocking;

use super::{Kind, Sandbox};
use crate::{cgroup::Cgroup, control::Order, disk::Scratch, host::Shared, watch};

/// How long processes get to stop after SIGSTOP.
const STOP_TIMEOUT: std::time::Duration = std::time::Duration::from_millis(100);

/// Dirty bytes that a pause leaves to the kernel, so that the usual pause does not wait for the disk.
const MAX_UNFLUSHED: u64 = 1 << 20;

/// What a suspended container takes from its host.
#[derive(Debug, Clone, Copy)]
pub struct Usage {
    /// In bytes.
    pub memory: u64,
    /// How many such containers the host has addresses and process IDs for.
    pub max_sandboxes: u64,
}

impl Sandbox {
    /// Suspends all processes of the container.
    ///
    /// # Errors
    /// If they do not stop within 2 s, or their files cannot be written to disk.
    pub async fn freeze(&self) -> io::Result<()> {
        self.set_frozen(true).await?;
        let Some(scratch) = self.scratch().filter(|scratch| scratch.can_release()) else { return Ok(()) };
        // What it has written must be missing from the free space before others can reserve that.
        self.flush_scratch().await?;
        scratch.release();
        Ok(())
    }

    /// Writes the container's files to its scratch disk, unless few pages are dirty.
    pub(super) async fn flush_scratch(&self) -> io::Result<()> {
        let Some(scratch) = self.scratch() else { return Ok(()) };
        let memory = self.cgroup().and_then(|cgroup| cgroup.memory_usage().ok());
        if memory.is_none_or(|memory| memory.dirty > MAX_UNFLUSHED) {
            scratch.flush().await?;
        }
        Ok(())
    }

    /// Resumes all processes of the container.
    ///
    /// # Errors
    /// If the processes do not resume within 2 s, or the host's disk no longer has room for the scratch space.
    pub async fn thaw(&self) -> io::Result<()> {
        if let Some(scratch) = self.scratch() {
            scratch.reserve().await?;
        }
        self.set_frozen(false).await
    }

    /// Resumes a container that is about to be terminated, without reserving its scratch space.
    ///
    /// # Errors
    /// If the processes do not resume within 2 s.
    pub async fn thaw_to_stop(&self) -> io::Result<()> {
        self.set_frozen(false).await
    }

    /// The size of its scratch disk. `None` if its files are in memory.
    pub fn scratch_disk(&self) -> Option<ByteSize> {
        self.scratch()?.size()
    }

    /// Gives up the scratch space of a container that runs no user code until [`Sandbox::reserve_scratch`].
    pub fn release_scratch(&self) {
        if let Some(scratch) = self.scratch() {
            scratch.release();
        }
    }

    /// Reserves the scratch space again, if it was released. Does not wait for garbage to be removed, because that
    /// would count towards the action's timeout.
    ///
    /// # Errors
    /// `StorageFull` if the host's disk no longer has room for it.
    pub async fn reserve_scratch(&self) -> io::Result<()> {
        let Some(scratch) = self.scratch() else { return Ok(()) };
        let reserved = tokio::time::timeout(std::time::Duration::ZERO, scratch.reserve()).await;
        reserved.map_err(|_| io::ErrorKind::StorageFull)?
    }

    /// Measures the suspended container, after dropping its page cache if that is large.
    ///
    /// # Errors
    /// Without a memory cgroup, or if its processes still run.
    pub async fn usage(&self) -> io::Result<Usage> {
        let cgroup = self.cgroup().ok_or(io::ErrorKind::NotConnected)?;
        let init = if let Some(Kind::Prepared(sandbox)) = &self.kind { Some(sandbox.pid) } else { None };
        measure_paused(&self.shared, cgroup, init).await
    }

    /// Changes the memory limit of the suspended container to `bytes`, which must exceed its [`Sandbox::usage`].
    ///
    /// # Errors
    /// If the limit cannot be set, or a process has been killed for exceeding it.
    pub fn set_memory_limit(&self, bytes: u64) -> io::Result<()> {
        self.cgroup().ok_or(io::ErrorKind::NotConnected)?.resize(bytes)?;
        if self.killed_for_memory() { Err(io::ErrorKind::OutOfMemory.into()) } else { Ok(()) }
    }

    fn scratch(&self) -> Option<&Scratch> {
        match self.kind.as_ref()? {
            Kind::Prepared(sandbox) => sandbox.scratch.as_ref(),
            Kind::Plain(_) => None,
        }
    }

    async fn set_frozen(&self, frozen: bool) -> io::Result<()> {
        let blocking: Box<dyn FnOnce() -> io::Result<()> + Send> = match (self.cgroup(), self.kind.as_ref()) {
            (Some(cgroup), _) if cgroup.can_freeze() => {
                let cgroup = cgroup.clone();
                Box::new(move || cgroup.freeze(frozen))
            }
            // Init would also resume the forks that are paused.
            _ if let Some(forks) = self.forks.upgrade() => return forks.stop_template(frozen),
            (_, Some(Kind::Prepared(sandbox))) => {
                let channel = sandbox.channel();
                Box::new(move || channel.send(&Order::Stop(frozen), &[]).map_err(io::Error::other))
            }
            (_, Some(Kind::Plain(plain))) => match plain.process() {
                Some((root, _)) => {
                    let signal = if frozen { libc::SIGSTOP } else { libc::SIGCONT };
                    Box::new(move || signal_all(|| watch::descendants(root), signal))
                }
                None => return Ok(()),
            },
            (_, None) => return Ok(()),
        };
        spawn_blocking(blocking).await.map_err(io::Error::other)?
    }
}

/// Measures `cgroup`, all of whose processes but `init` have been told to stop.
pub(super) async fn measure_paused(shared: &Shared, cgroup: &Cgroup, init: Option<i32>) -> io::Result<Usage> {
    // Signals take effect after `freeze` has returned.
    let deadline = tokio::time::Instant::now() + STOP_TIMEOUT;
    while !cgroup.can_freeze() && !cgroup.is_stopped(init) {
        if tokio::time::Instant::now() > deadline {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the container's processes did not stop"));
        }
        tokio::time::sleep(STOP_TIMEOUT / 100).await;
    }
    let max_sandboxes = shared.cgroups.max_groups_like(cgroup).min(shared.max_sandboxes());
    let mut memory = cgroup.memory_usage()?;
    if memory.is_worth_reclaiming() {
        let cgroup = cgroup.clone();
        memory = spawn_blocking(move || cgroup.reclaim_cache(memory)).await??;
    }
    Ok(Usage { memory: memory.charge(), max_sandboxes })
}

/// Sends `signal` to the processes that `list` returns, repeating until their number is stable because they may fork
/// during the scan.
pub(super) fn signal_all(list: impl Fn() -> Vec<i32>, signal: i32) -> io::Result<()> {
    let mut known = 0;
    for _ in 0..100 {
        let tree = list();
        for pid in &tree {
            // SAFETY: a call without pointers. The list is fresh, and a process of the tree is ours to stop.
            unsafe { libc::kill(*pid, signal) };
        }
        if tree.len() == known {
            return Ok(());
        }
        known = tree.len();
    }
    Err(io::ErrorKind::TimedOut.into())
}

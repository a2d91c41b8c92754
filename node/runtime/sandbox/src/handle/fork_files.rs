//! Notices the files that forks add to the file systems that they share.

use std::{
    os::fd::OwnedFd,
    sync::{Arc, Weak},
};

use rustix::fs::{Mode, OFlags};

use crate::watch::descendants;

/// The writable file systems of a template, and what its top level has left free of them.
#[derive(Debug)]
pub(super) struct SharedFiles {
    /// A directory in the file system of `/tmp`.
    pub scratch: Weak<OwnedFd>,
    initial_scratch: Option<FreeSpace>,
    /// `/dev/shm`, which is another file system if the sandbox has a scratch disk.
    shm: Option<OwnedFd>,
    initial_shm: Option<FreeSpace>,
    /// Whether the top level has created a semaphore, which is a file in `/dev/shm`.
    pub has_locks: bool,
}

#[derive(Debug, Clone, Copy)]
struct FreeSpace {
    blocks: u64,
    files: u64,
}

impl SharedFiles {
    /// `init` is the sandbox's first process, and all others descend from the `roots`.
    pub fn new(scratch: Weak<OwnedFd>, init: i32, roots: &[i32]) -> Self {
        // The sandbox cannot redirect this path, because its `/dev` is read-only.
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let shm = rustix::fs::open(format!("/proc/{init}/root/dev/shm"), flags, Mode::empty()).ok();
        let initial_scratch = FreeSpace::of(scratch.upgrade().as_deref());
        let initial_shm = FreeSpace::of(shm.as_ref());
        let has_locks = roots.iter().copied().flat_map(descendants).any(maps_semaphore);
        Self { scratch, initial_scratch, shm, initial_shm, has_locks }
    }

    /// Whether there are more files or bytes than after the top level. Nothing tells which fork wrote them.
    pub fn have_grown(&self) -> bool {
        is_below(self.scratch_space(), self.initial_scratch)
            || is_below(FreeSpace::of(self.shm.as_ref()), self.initial_shm)
    }

    /// Whether new files take more than the initially free scratch space divided by `divisor`.
    pub fn exceed_fraction(&self, divisor: u64) -> bool {
        let minimum = self.initial_scratch.map(|FreeSpace { blocks, files }| FreeSpace {
            blocks: blocks - blocks / divisor,
            files: files - files / divisor,
        });
        is_below(self.scratch_space(), minimum)
    }

    fn scratch_space(&self) -> Option<FreeSpace> {
        let directory: Arc<OwnedFd> = self.scratch.upgrade()?;
        FreeSpace::of(Some(&directory))
    }
}

impl FreeSpace {
    fn of(directory: Option<&OwnedFd>) -> Option<Self> {
        let stat = rustix::fs::fstatvfs(directory?).ok()?;
        Some(Self { blocks: stat.f_bavail, files: stat.f_ffree })
    }
}

fn maps_semaphore(pid: i32) -> bool {
    let maps = std::fs::read(format!("/proc/{pid}/maps")).unwrap_or_default();
    String::from_utf8_lossy(&maps).contains(" /dev/shm/sem.")
}

fn is_below(space: Option<FreeSpace>, minimum: Option<FreeSpace>) -> bool {
    space.zip(minimum).is_some_and(|(space, minimum)| space.blocks < minimum.blocks || space.files < minimum.files)
}

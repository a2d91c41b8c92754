//! Scratch space on disk. Each sandbox gets an ext4 file system of its own, whose size is its quota, in a sparse file.
//!
//! The file has no name, its loop device detaches itself, and only the sandbox has the mount. So the kernel frees all
//! three when the sandbox ends, however the node does.

mod loop_device;
mod template;

use std::{
    fs::{self, File},
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use protocol::ByteSize;
use rustix::{
    fs::{AtFlags, Gid, Mode, Uid, chmodat, chownat, mkdirat},
    mount::{
        FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsconfig_set_flag, fsconfig_set_string, fsmount,
        fsopen,
    },
};

use self::{loop_device::LoopDevice, template::Template};
use crate::{root::ON_DISK, spec::User};

const LOG_TARGET: &str = "node::containers::backend::sandbox::disk";

/// Disks for the sandboxes that are prepared, or belong to builds and workers.
const SPARE: u64 = 4;

/// `f_type` of tmpfs and ramfs.
const IN_MEMORY: [u64; 2] = [0x0102_1994, 0x8584_58f6];

#[derive(Debug, Clone, Copy)]
pub struct DiskOptions {
    /// Space for each sandbox's files.
    pub size: ByteSize,
    /// Free space that must remain if all sandboxes fill theirs.
    pub reserve: ByteSize,
    /// The sum of the running sandboxes' memory limits, at most. It bounds how many can write at once.
    pub memory: Option<ByteSize>,
    /// The operator has asked for it, so a host that cannot provide it deserves a warning.
    pub is_expected: bool,
}

/// The scratch disks of one node.
#[derive(Debug)]
pub(crate) struct Disks {
    options: DiskOptions,
    directory: PathBuf,
    /// An error says why this host has none, and what to do.
    template: Result<Template, String>,
    in_use: Arc<AtomicU64>,
    /// Why the latest sandbox got none.
    failure: Mutex<Option<String>>,
}

/// A mounted file system that is not attached anywhere yet.
#[derive(Debug)]
pub(crate) struct Disk {
    pub mount: OwnedFd,
    pub reservation: Reservation,
}

/// Counts a disk's full size as taken until it is released or dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    in_use: Arc<AtomicU64>,
    length: u64,
    is_held: AtomicBool,
}

impl Reservation {
    fn release(&self) {
        if self.is_held.swap(false, Ordering::Relaxed) {
            self.in_use.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.release();
    }
}

impl Disks {
    /// Finds out whether this host can provide disks in `directory`. Blocks.
    pub(crate) fn new(options: DiskOptions, directory: &Path, is_privileged: bool) -> Self {
        let template = match is_privileged {
            true => probe(directory, options.size),
            false => {
                Err("only root can mount a disk; run the node as root, in a container with --privileged".to_owned())
            }
        };
        Self { options, directory: directory.to_owned(), template, in_use: Arc::default(), failure: Mutex::default() }
    }

    pub(crate) fn size(&self) -> ByteSize {
        self.options.size
    }

    /// Why this host provides none.
    pub(crate) fn obstacle(&self) -> Option<&str> {
        self.template.as_ref().err().map(String::as_str)
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let obstacle = self.obstacle().filter(|_| self.options.is_expected).map(str::to_owned);
        let reason = obstacle.or_else(|| self.failure.lock().clone())?;
        Some(format!("new containers keep their files in memory instead of containers.scratch: {reason}"))
    }

    /// A disk for the sandbox in `slot`, or `None` if that must do without. Blocks for a few milliseconds.
    pub(crate) fn create(&self, slot: u64, user: User) -> Option<Disk> {
        let template = self.template.as_ref().ok()?;
        let made = self.reserve(template.length()).and_then(|reservation| {
            let mount = mount(template, &self.directory.join(format!("scratch-{slot}")))?;
            for (name, _, mode) in ON_DISK {
                mkdirat(&mount, name, Mode::empty())?;
                chmodat(&mount, name, Mode::from_raw_mode(mode), AtFlags::empty())?;
                chownat(&mount, name, Some(Uid::from_raw(user.uid)), Some(Gid::from_raw(user.gid)), AtFlags::empty())?;
            }
            Ok(Disk { mount, reservation })
        });
        let previous = std::mem::replace(&mut *self.failure.lock(), made.as_ref().err().map(io::Error::to_string));
        if let (Err(error), None) = (&made, previous) {
            tracing::warn!(target: LOG_TARGET, %error, "new containers keep their files in memory");
        }
        made.ok()
    }

    fn reserve(&self, length: u64) -> io::Result<Reservation> {
        let reservation = Reservation { in_use: Arc::clone(&self.in_use), length, is_held: AtomicBool::new(false) };
        self.hold(&reservation).map(|()| reservation)
    }

    /// Files are sparse, so this is what keeps containers from filling the store's disk together.
    pub(crate) fn hold(&self, reservation: &Reservation) -> io::Result<()> {
        if reservation.is_held.swap(true, Ordering::Relaxed) {
            return Ok(());
        }
        let (count, length) = (self.in_use.fetch_add(1, Ordering::Relaxed) + 1, reservation.length);
        if !self.has_room(count, length)? {
            return Err(io::Error::other(format!(
                "the data directory's disk has no room for {} MB per container; free space on it, or lower \
                 containers.scratch",
                self.options.size.as_mib()
            )));
        }
        Ok(())
    }

    /// Releases the reservation of a paused sandbox with a limit of `memory` bytes, unless [`Self::hold`] would then fail on
    /// a node that is full of such sandboxes. What it has written is already missing from the free space.
    pub(crate) fn suspend(&self, reservation: &Reservation, memory: u64) {
        let Some(total) = self.options.memory else { return };
        if self.has_room(total.bytes() / memory.max(1) + SPARE, reservation.length).is_ok_and(|has_room| has_room) {
            reservation.release();
        }
    }

    fn has_room(&self, count: u64, length: u64) -> io::Result<bool> {
        let stat = rustix::fs::statvfs(&self.directory)?;
        Ok(stat.f_bavail * stat.f_frsize >= count.saturating_mul(length).saturating_add(self.options.reserve.bytes()))
    }
}

/// Makes the template and mounts one copy of it.
fn probe(directory: &Path, size: ByteSize) -> Result<Template, String> {
    if rustix::fs::statfs(directory).is_ok_and(|stat| IN_MEMORY.contains(&(stat.f_type as u64))) {
        return Err("the data directory is itself in memory; move it to a disk".to_owned());
    }
    let path = directory.join("scratch-template");
    let template = create_unnamed(&path)
        .and_then(|file| Template::format(&file, size))
        .map_err(|error| format!("cannot format a file system ({error}); install e2fsprogs"))?;
    mount(&template, &path).map_err(|error| {
        format!("cannot mount a file ({error}); load the kernel modules loop and ext4, and allow the node loop devices")
    })?;
    Ok(template)
}

/// Mounts a new copy of `template`, whose file is briefly at `path`.
fn mount(template: &Template, path: &Path) -> io::Result<OwnedFd> {
    let file = create_unnamed(path)?;
    template.copy_to(&file)?;
    let device = LoopDevice::attach(&file)?;
    let context = fsopen("ext4", FsOpenFlags::FSOPEN_CLOEXEC)?;
    fsconfig_set_string(&context, "source", device.path())?;
    fsconfig_set_string(&context, "errors", "continue")?;
    // Nothing on it must survive a crash, so an action's `fsync` need not compete with the store's.
    fsconfig_set_flag(&context, "nobarrier")?;
    fsconfig_set_flag(&context, "noinit_itable")?;
    fsconfig_create(&context)?;
    let attributes = MountAttrFlags::MOUNT_ATTR_NOSUID | MountAttrFlags::MOUNT_ATTR_NODEV;
    Ok(fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, attributes)?)
}

/// Like `O_TMPFILE`, which not every file system has.
fn create_unnamed(path: &Path) -> io::Result<File> {
    let file = File::options().read(true).write(true).create(true).truncate(true).open(path)?;
    fs::remove_file(path).map(|()| file)
}

//! Scratch space on disk. Each sandbox gets an ext4 file system of its own, whose size is its quota, in a sparse file.
//!
//! The file has no name, its loop device detaches itself, and it is mounted only in the sandbox. So the kernel frees
//! all three when the sandbox ends, however the node does.

mod ledger;
mod loop_device;
mod scratch;
mod space;
mod template;

use std::{
    fs::{self, File},
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use protocol::ByteSize;
use rustix::{
    fs::{AtFlags, Gid, Mode, OFlags, Uid, chmodat, chownat, fstatvfs, mkdirat, openat, statvfs},
    mount::{
        FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsconfig_set_flag, fsconfig_set_string, fsmount,
        fsopen,
    },
};

pub(crate) use self::scratch::Scratch;
use self::{
    ledger::{Ledger, LedgerEntry},
    loop_device::LoopDevice,
    space::{PauseIdle, Reclaim, Space},
    template::Template,
};
use crate::{root::ON_DISK, spec::User};

/// How long a denial is reported if no denied container runs.
const DENIAL_REPORTED_FOR: Duration = Duration::from_secs(60);

/// The default memory limit of a container, for estimating how many run at once.
const USUAL_MEMORY: ByteSize = ByteSize::mib(256);

/// The smallest disk that is formatted for a job.
const MIN_JOB_SIZE: ByteSize = ByteSize::mib(256);

/// `f_type` of tmpfs and ramfs.
const IN_MEMORY: [u64; 2] = [0x0102_1994, 0x8584_58f6];

#[derive(Debug, Clone, Copy)]
pub struct DiskOptions {
    /// Space for each sandbox's files. Unless it `is_expected`, a small disk lowers it.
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
pub struct ScratchDisks {
    options: DiskOptions,
    directory: PathBuf,
    /// An error says why this host has none, and what to do.
    template: Result<Template, String>,
    space: Space,
    /// The root directories of the disks that containers have.
    roots: Mutex<Vec<Arc<OwnedFd>>>,
    paused_bytes: Ledger,
    /// Why and when a container was last denied a disk.
    denial: Mutex<Option<(String, Instant)>>,
    running_denied: Ledger,
}

/// A mounted file system that is not attached anywhere yet.
#[derive(Debug)]
pub(crate) struct Disk {
    pub mount: OwnedFd,
    /// Its root directory. `syncfs` does not accept `mount`.
    pub root: OwnedFd,
}

/// Counts a disk's full size as taken until it is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    bytes: LedgerEntry,
    /// Set if the disk has a size of its own.
    pub job_size: Option<ByteSize>,
}

impl ScratchDisks {
    /// Finds out whether this host can provide disks in `directory`. Blocks.
    pub(crate) fn new(mut options: DiskOptions, directory: &Path, is_privileged: bool) -> Self {
        if !options.is_expected
            && let Ok(stat) = statvfs(directory)
        {
            options.size = options.size.min(largest_default(ByteSize(stat.f_blocks * stat.f_frsize), options.memory));
        }
        let template = match is_privileged {
            true => probe(directory, options.size),
            false => {
                Err("only root can mount a disk; run the node as root, in a container with --privileged".to_owned())
            }
        };
        Self {
            options,
            directory: directory.to_owned(),
            template,
            space: Space::new(directory.to_owned(), options.reserve.bytes()),
            roots: Mutex::default(),
            paused_bytes: Ledger::default(),
            denial: Mutex::default(),
            running_denied: Ledger::default(),
        }
    }

    /// The size of all containers' files, including what has not reached the host's disk yet.
    pub fn used_bytes(&self) -> u64 {
        self.roots.lock().iter().map(|root| used_bytes(root)).sum()
    }

    /// The part of [`Self::used_bytes`] that belongs to paused and prewarmed containers.
    pub fn paused_bytes(&self) -> u64 {
        self.paused_bytes.total()
    }

    /// Has `reclaim` called, with the free bytes that are needed, before a container is denied its disk. Only the first
    /// registration counts.
    pub fn on_shortage(&self, reclaim: Reclaim) {
        self.space.reclaim.get_or_init(|| reclaim);
    }

    /// Lets a container that finds no room take the reservation of an idle one. Only the first registration counts.
    pub fn pause_idle_with(&self, pause_idle: PauseIdle) {
        self.space.pause_idle.get_or_init(|| pause_idle);
    }

    /// Why containers that run, or have just started, keep their files in memory although this host provides disks.
    pub fn problem(&self) -> Option<String> {
        let (reason, at) = self.denial.lock().clone()?;
        let is_current = self.running_denied.total() > 0 || at.elapsed() < DENIAL_REPORTED_FOR;
        is_current.then_some(reason)
    }

    /// A sentence for the operator, if the memory lets more containers run than the free space has quotas for.
    pub fn shortfall(&self) -> Option<String> {
        self.template.as_ref().ok()?;
        let by_memory = self.options.memory?.bytes().div_ceil(USUAL_MEMORY.bytes());
        let by_disk = self.space.room().ok()? / Template::length_for(self.options.size);
        (by_disk < by_memory).then(|| {
            format!(
                "the disk has {} MB of scratch space for only {by_disk} of the {by_memory} containers of {} MB that \
                 can run at once; the others keep their files in memory",
                self.options.size.as_mib(),
                USUAL_MEMORY.as_mib()
            )
        })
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
        let reason = obstacle.or_else(|| self.problem())?;
        Some(format!("containers keep their files in memory instead of containers.scratch: {reason}"))
    }

    /// Whether a container with this `memory` limit should have a disk. Without one, its files may take half of that.
    pub(crate) fn suits(&self, memory: ByteSize) -> bool {
        self.template.is_ok() && self.options.size.bytes() >= memory.bytes() / 2
    }

    /// An empty disk for the sandbox in `slot`, without a reservation. Blocks for a few milliseconds.
    pub(crate) fn create(&self, slot: u64, user: User) -> io::Result<Disk> {
        let template = self.template.as_ref().map_err(|obstacle| io::Error::other(obstacle.clone()))?;
        self.create_from(template, slot, user)
    }

    /// As [`Self::create`], with another size. Blocks while the disk is formatted.
    pub(crate) fn create_sized(&self, size: ByteSize, slot: u64, user: User) -> io::Result<Disk> {
        let template = Template::format(&create_unnamed(&self.path(slot))?, size)?;
        self.create_from(&template, slot, user)
    }

    fn path(&self, slot: u64) -> PathBuf {
        self.directory.join(format!("scratch-{slot}"))
    }

    fn create_from(&self, template: &Template, slot: u64, user: User) -> io::Result<Disk> {
        let mount = mount(template, &self.path(slot))
            .map_err(|error| io::Error::other(format!("cannot mount a scratch disk: {error}")))?;
        for (name, _, mode) in ON_DISK {
            mkdirat(&mount, name, Mode::empty())?;
            chmodat(&mount, name, Mode::from_raw_mode(mode), AtFlags::empty())?;
            chownat(&mount, name, Some(Uid::from_raw(user.uid)), Some(Gid::from_raw(user.gid)), AtFlags::empty())?;
        }
        let root = openat(&mount, ".", OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        Ok(Disk { mount, root })
    }

    /// Reserves `wanted`, but at most half of the unreserved space, so that containers still start beside the job.
    pub(crate) async fn reserve_for_job(&self, wanted: ByteSize) -> Option<Reservation> {
        self.template.as_ref().ok()?;
        // Making room can evict paused containers, and few jobs fill their disk.
        let needed = wanted.bytes().min(4 * MIN_JOB_SIZE.bytes());
        if self.space.unreserved().ok()? < needed {
            self.space.make_room(needed).await;
        }
        let half = ByteSize::mib(ByteSize(self.space.unreserved().ok()?).as_mib() / 2);
        if half < MIN_JOB_SIZE.min(wanted) {
            return None;
        }
        let size = wanted.min(half);
        let bytes = self.space.reserve(Template::length_for(size)).await.ok()??;
        Some(Reservation { bytes, job_size: Some(size) })
    }

    pub(crate) async fn reserve(&self) -> io::Result<Reservation> {
        let reserved = self.space.reserve(Template::length_for(self.options.size)).await?;
        reserved.map(|bytes| Reservation { bytes, job_size: None }).ok_or_else(|| {
            let text = format!(
                "the data directory's disk has no room for {} MB per container; free space on it, or lower \
                 containers.scratch",
                self.options.size.as_mib()
            );
            io::Error::new(io::ErrorKind::StorageFull, text)
        })
    }

    fn record_denial(&self, error: &io::Error) {
        if self.problem().is_none() {
            tracing::warn!(%error, "new containers keep their files in memory");
        }
        *self.denial.lock() = Some((error.to_string(), Instant::now()));
    }
}

fn used_bytes(root: &OwnedFd) -> u64 {
    fstatvfs(root).map_or(0, |stat| stat.f_blocks.saturating_sub(stat.f_bfree) * stat.f_frsize)
}

/// A size at which half of the `disk` has room for the containers that can run in `memory`, or for 16 of them.
fn largest_default(disk: ByteSize, memory: Option<ByteSize>) -> ByteSize {
    let running = memory.map_or(u64::MAX, |memory| memory.bytes() / USUAL_MEMORY.bytes()).clamp(1, 16);
    ByteSize::mib((disk.as_mib() / 2 / running).next_multiple_of(64).max(128))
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
    // Nor need a file be written at once because it replaces another.
    fsconfig_set_flag(&context, "noauto_da_alloc")?;
    // Deleting a file punches a hole into the host's file.
    fsconfig_set_flag(&context, "discard")?;
    fsconfig_create(&context)?;
    let attributes = MountAttrFlags::MOUNT_ATTR_NOSUID | MountAttrFlags::MOUNT_ATTR_NODEV;
    Ok(fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, attributes)?)
}

/// Like `O_TMPFILE`, which not every file system has.
fn create_unnamed(path: &Path) -> io::Result<File> {
    let file = File::options().read(true).write(true).create(true).truncate(true).open(path)?;
    fs::remove_file(path).map(|()| file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_size_follows_a_small_disk() {
        let sizes = [1000, 7900, 9800, 15_700].map(|disk| largest_default(ByteSize::mib(disk), None).as_mib());
        assert_eq!(sizes, [128, 256, 320, 512]);
        assert_eq!(largest_default(ByteSize::mib(8192), Some(ByteSize::mib(2048))).as_mib(), 512);
    }
}

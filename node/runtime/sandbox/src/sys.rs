//! `io::Result` wrappers for raw system calls.

use std::{
    ffi::{CStr, CString},
    io,
    mem::size_of,
    os::{
        fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd},
        unix::ffi::OsStrExt,
    },
    path::Path,
};

use rustix::thread::{CapabilitySet, CapabilitySets, set_capabilities};

fn check(result: impl Into<i64>) -> io::Result<i64> {
    let result = result.into();
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// `struct mount_attr` of Linux 5.12.
#[repr(C)]
struct MountAttr {
    set: u64,
    clear: u64,
    propagation: u64,
    user_namespace: u64,
}

fn mount_setattr(directory: RawFd, path: &CStr, flags: i32, attributes: &MountAttr) -> io::Result<()> {
    let (path, attributes) = (path.as_ptr(), std::ptr::from_ref(attributes));
    // SAFETY: both pointers are valid for the call and the size is that of the struct.
    check(unsafe {
        libc::syscall(libc::SYS_mount_setattr, directory, path, flags, attributes, size_of::<MountAttr>())
    })?;
    Ok(())
}

/// Makes the mount at `path` (and, with `recursive`, those below it) read-only, nosuid and nodev.
pub(crate) fn make_read_only(path: &Path, recursive: bool) -> io::Result<()> {
    let set = libc::MOUNT_ATTR_RDONLY | libc::MOUNT_ATTR_NOSUID | libc::MOUNT_ATTR_NODEV;
    let path = CString::new(path.as_os_str().as_bytes())?;
    let flags = if recursive { libc::AT_RECURSIVE } else { 0 };
    mount_setattr(libc::AT_FDCWD, &path, flags, &MountAttr { set, clear: 0, propagation: 0, user_namespace: 0 })
}

/// Makes a detached mount private, nosuid and nodev, and sets the further `MOUNT_ATTR_*` flags in `set`. With `id_map`,
/// file owners are translated by that user namespace.
pub(crate) fn restrict_detached(mount: BorrowedFd<'_>, set: u64, id_map: Option<BorrowedFd<'_>>) -> io::Result<()> {
    let attributes = MountAttr {
        set: set | libc::MOUNT_ATTR_NOSUID | libc::MOUNT_ATTR_NODEV | id_map.map_or(0, |_| libc::MOUNT_ATTR_IDMAP),
        clear: 0,
        propagation: libc::MS_PRIVATE,
        user_namespace: id_map.map_or(0, |fd| fd.as_raw_fd() as u64),
    };
    mount_setattr(mount.as_raw_fd(), c"", libc::AT_EMPTY_PATH, &attributes)
}

/// Creates a user namespace with the given `uid_map` and `gid_map`. The calling thread must have blocked its signals.
///
/// Only a process can create one. That child shares this process's memory and descriptors, so its cost does not grow
/// with the node.
pub(crate) fn user_namespace(uid_map: &str, gid_map: &str) -> io::Result<OwnedFd> {
    let mut stack = vec![0_u128; 1024];
    let top = stack.as_mut_ptr_range().end.cast();
    let parent = std::ptr::without_provenance_mut(std::process::id() as usize);
    // Without an exit signal, only the wait below can reap the child, so its ID cannot be reused earlier.
    let flags = libc::CLONE_NEWUSER | libc::CLONE_VM | libc::CLONE_FILES;
    // SAFETY: the child runs no signal handler and writes only to its stack, which is aligned and outlives it.
    let child = check(unsafe { libc::clone(sleep_until_killed, top, flags, parent) })? as i32;
    let namespace = std::fs::write(format!("/proc/{child}/uid_map"), uid_map)
        .and_then(|()| std::fs::write(format!("/proc/{child}/gid_map"), gid_map))
        .and_then(|()| std::fs::File::open(format!("/proc/{child}/ns/user")));
    // SAFETY: the child is ours, and a null status pointer is allowed.
    unsafe {
        libc::kill(child, libc::SIGKILL);
        check(libc::waitpid(child, std::ptr::null_mut(), libc::__WALL))?;
    }
    Ok(namespace?.into())
}

/// `parent` is a process ID. The child must not outlive the node, because it would keep the node's locks and ports.
extern "C" fn sleep_until_killed(parent: *mut libc::c_void) -> libc::c_int {
    // SAFETY: all pointers are null. No call can fail, so the parent thread's `errno` stays untouched.
    unsafe {
        libc::syscall(libc::SYS_prctl, libc::PR_SET_PDEATHSIG, libc::SIGKILL as libc::c_ulong);
        if libc::syscall(libc::SYS_getppid) as usize == parent.addr() {
            libc::syscall(libc::SYS_ppoll, 0_usize, 0_usize, 0_usize, 0_usize, 0_usize);
        }
    }
    0
}

/// Blocks this thread's signals, and gives it a root, a working directory and a umask of its own.
pub(crate) fn isolate_thread() -> io::Result<()> {
    // SAFETY: the set is initialized by `sigfillset` before use.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigfillset(&raw mut set);
        check(libc::sigprocmask(libc::SIG_BLOCK, &raw const set, std::ptr::null_mut()))?;
        check(libc::unshare(libc::CLONE_FS)).map(drop)
    }
}

/// The user namespace that owns `namespace`.
pub(crate) fn owner_of(namespace: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    // SAFETY: the request takes no argument and returns a new descriptor.
    unsafe { Ok(OwnedFd::from_raw_fd(check(libc::ioctl(namespace.as_raw_fd(), libc::NS_GET_USERNS))? as RawFd)) }
}

/// Enters `namespace`, of any type. A user namespace needs a process with one thread, and a mount namespace needs
/// [`isolate_thread`].
pub(crate) fn enter(namespace: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: takes two integers.
    check(unsafe { libc::setns(namespace.as_raw_fd(), 0) }).map(drop)
}

/// Moves this process into a copy of its mount namespace.
pub(crate) fn unshare_mounts() -> io::Result<()> {
    // SAFETY: takes flags.
    check(unsafe { libc::unshare(libc::CLONE_NEWNS) }).map(drop)
}

/// Moves this process into a cgroup namespace whose roots are its current cgroups.
pub(crate) fn unshare_cgroups() -> io::Result<()> {
    // SAFETY: takes flags.
    check(unsafe { libc::unshare(libc::CLONE_NEWCGROUP) }).map(drop)
}

/// Which side of a [`fork`] this is.
pub(crate) enum Fork {
    Child,
    Parent { child: i32, pidfd: Option<OwnedFd> },
}

/// Forks a process that has one thread. With `as_sibling` the child's parent is this process's parent, and a pidfd comes back.
pub(crate) fn fork(as_sibling: bool) -> io::Result<Fork> {
    let mut pidfd: i32 = -1;
    let mut flags = libc::SIGCHLD;
    if as_sibling {
        flags |= libc::CLONE_PARENT | libc::CLONE_PIDFD;
    }
    // SAFETY: without CLONE_VM and with no new stack this is fork(2): the child has a copy of everything, and there is one thread,
    // so no lock is held by another. The pointer outlives the call. (x86_64 and aarch64 agree on the first three arguments.)
    let child = check(unsafe { libc::syscall(libc::SYS_clone, flags, 0, &raw mut pidfd, 0, 0) })?;
    if child == 0 {
        return Ok(Fork::Child);
    }
    // SAFETY: the kernel has just made this descriptor for us.
    let pidfd = (pidfd >= 0).then(|| unsafe { OwnedFd::from_raw_fd(pidfd) });
    Ok(Fork::Parent { child: child as i32, pidfd })
}

/// Closes every descriptor from `first` on.
pub(crate) fn close_from(first: u32) -> io::Result<()> {
    // SAFETY: closes descriptors that no Rust object uses afterwards; the callers are about to execute or have just started.
    check(unsafe { libc::syscall(libc::SYS_close_range, first, u32::MAX, 0) })?;
    Ok(())
}

/// `prctl` with one argument.
pub(crate) fn prctl(option: i32, argument: libc::c_ulong) -> io::Result<i64> {
    // SAFETY: only options without pointers are passed.
    check(unsafe { libc::prctl(option, argument, 0 as libc::c_ulong, 0 as libc::c_ulong, 0 as libc::c_ulong) })
}

/// Reduces the capability sets to `keep`, and empties the bounding set as far as permitted.
pub(crate) fn drop_capabilities(keep: CapabilitySet) -> io::Result<()> {
    for capability in 0..64 {
        // Fails beyond the last capability and without CAP_SETPCAP; no_new_privs makes the bounding set irrelevant anyway.
        if prctl(libc::PR_CAPBSET_DROP, capability).is_err() {
            break;
        }
    }
    Ok(set_capabilities(
        None,
        CapabilitySets { effective: keep, permitted: keep, inheritable: CapabilitySet::empty() },
    )?)
}

/// Sets both limits, or lowers them to what is allowed.
pub(crate) fn limit(resource: libc::__rlimit_resource_t, value: u64) -> io::Result<()> {
    let mut old = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: `old` is valid for writing.
    check(unsafe { libc::getrlimit(resource, &raw mut old) })?;
    let value = value.min(old.rlim_max);
    let new = libc::rlimit { rlim_cur: value, rlim_max: value };
    // SAFETY: `new` is valid for reading.
    check(unsafe { libc::setrlimit(resource, &raw const new) })?;
    Ok(())
}

/// Permanently clears supplementary groups and sets the gid and uid.
pub(crate) fn become_user(uid: u32, gid: u32) -> io::Result<()> {
    // Raw calls: libc's wrappers signal all threads, and there is one.
    // SAFETY: no pointers but a null one with length 0.
    unsafe {
        check(libc::syscall(libc::SYS_setgroups, 0, std::ptr::null::<u32>()))?;
        check(libc::syscall(libc::SYS_setresgid, gid, gid, gid))?;
        check(libc::syscall(libc::SYS_setresuid, uid, uid, uid))?;
    }
    Ok(())
}

/// Blocks `SIGCHLD` and returns a signalfd for it.
pub(crate) fn child_signals() -> io::Result<OwnedFd> {
    // SAFETY: the set is initialized by `sigemptyset` before use; the descriptor is new.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut set);
        libc::sigaddset(&raw mut set, libc::SIGCHLD);
        check(libc::sigprocmask(libc::SIG_BLOCK, &raw const set, std::ptr::null_mut()))?;
        let fd = check(libc::signalfd(-1, &raw const set, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK))?;
        Ok(OwnedFd::from_raw_fd(fd as i32))
    }
}

/// Unblocks all signals and restores their default dispositions. (Rust ignores `SIGPIPE`.)
pub(crate) fn reset_signals() {
    // SAFETY: sets default handlers and an empty mask.
    unsafe {
        for signal in 1..=64 {
            if signal != libc::SIGKILL && signal != libc::SIGSTOP {
                libc::signal(signal, libc::SIG_DFL);
            }
        }
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut set);
        libc::sigprocmask(libc::SIG_SETMASK, &raw const set, std::ptr::null_mut());
    }
}

//! Drops privileges and applies resource limits. Runs inside the sandbox, after `pivot_root`.

use std::{
    io,
    os::fd::{AsRawFd, BorrowedFd, OwnedFd},
};

use rustix::thread::CapabilitySet;

use crate::{control::Layer, landlock, seccomp, spec::User, sys};

const OOM_SCORE: &str = "500";

pub(crate) type Step = (Layer, &'static str, io::Error);

/// Irreversibly switches user, drops capabilities, and applies Landlock and seccomp.
///
/// `user` is `None` if the process already has the right uid (user namespace).
pub(crate) fn drop_privileges(user: Option<User>, ruleset: Option<BorrowedFd<'_>>) -> Result<(), Step> {
    if let Some(User { uid, gid }) = user {
        sys::become_user(uid, gid).map_err(|error| (Layer::Identity, "switch to the container user", error))?;
    }
    restrict(CapabilitySet::empty(), ruleset)
}

/// Init must remain able to stop a payload of another user. So it keeps `CAP_KILL`, which reaches only its PID
/// namespace, and has no Landlock, which blocks signals across domains.
pub(crate) fn drop_privileges_of_init() -> Result<(), Step> {
    restrict(CapabilitySet::KILL, None)
}

fn restrict(keep: CapabilitySet, ruleset: Option<BorrowedFd<'_>>) -> Result<(), Step> {
    sys::drop_capabilities(keep).map_err(|error| (Layer::Identity, "drop the capabilities", error))?;
    sys::prctl(libc::PR_SET_NO_NEW_PRIVS, 1).map_err(|error| (Layer::Identity, "set no_new_privs", error))?;
    if let Some(ruleset) = ruleset {
        landlock::restrict(ruleset).map_err(|error| (Layer::Landlock, "apply the Landlock ruleset", error))?;
    }
    seccomp::install().map_err(|error| (Layer::Seccomp, "install the seccomp filter", error))
}

/// Limits of a payload.
pub(crate) fn limit(nofile: u32, nproc: u32) -> Result<(), Step> {
    let failed = |error| (Layer::Identity, "set resource limits", error);
    sys::limit(libc::RLIMIT_NOFILE, nofile.into()).map_err(failed)?;
    // Per user; the container has a user, or a user namespace, of its own.
    sys::limit(libc::RLIMIT_NPROC, nproc.into()).map_err(failed)?;
    // A limit of 1 disables both core files and the host's core dump handler; see `seccomp.rs`.
    sys::limit(libc::RLIMIT_CORE, 1).map_err(failed)?;
    prefer_as_oom_victim();
    Ok(())
}

/// Makes the host's OOM killer choose this process and its descendants before the node.
pub(crate) fn prefer_as_oom_victim() {
    // Best effort: isolation does not depend on this.
    let _ = std::fs::write("/proc/self/oom_score_adj", OOM_SCORE);
}

/// Makes `fds` the descriptors from 0 on; moves `keep` to the number after them and closes everything else.
pub(crate) fn arrange_descriptors(fds: &[OwnedFd], keep: [OwnedFd; 2]) -> io::Result<[OwnedFd; 2]> {
    let first = fds.len() as i32;
    // Move all descriptors to high numbers first, because one's source may be another's target.
    let out_of_way = |fd: BorrowedFd<'_>| rustix::io::fcntl_dupfd_cloexec(fd, first + keep.len() as i32 + 8);
    let sources = fds.iter().map(|fd| out_of_way(std::os::fd::AsFd::as_fd(fd))).collect::<Result<Vec<_>, _>>()?;
    let kept = [&keep[0], &keep[1]].map(|fd| out_of_way(std::os::fd::AsFd::as_fd(fd)));
    for (number, source) in sources.iter().enumerate() {
        // SAFETY: replaces whatever is at that number; the originals are forgotten below, not closed twice.
        if unsafe { libc::dup2(source.as_raw_fd(), number as i32) } < 0 {
            return Err(io::Error::last_os_error());
        }
    }
    let [one, two] = kept;
    let (one, two) = (one?, two?);
    for (offset, fd) in [&one, &two].into_iter().enumerate() {
        // SAFETY: as above.
        if unsafe { libc::dup3(fd.as_raw_fd(), first + offset as i32, libc::O_CLOEXEC) } < 0 {
            return Err(io::Error::last_os_error());
        }
    }
    // `close_from` closes the remaining descriptors, so their owners must not close them again.
    std::mem::forget((sources, one, two, keep));
    sys::close_from(first as u32 + 2)?;
    use std::os::fd::FromRawFd;
    // SAFETY: these two numbers were just made and nothing else owns them.
    Ok(unsafe { [OwnedFd::from_raw_fd(first), OwnedFd::from_raw_fd(first + 1)] })
}

//! Landlock rules, as defence in depth: a mount left writable by mistake still cannot be written.

use std::{
    io,
    os::fd::{AsRawFd, BorrowedFd, OwnedFd},
};

use landlock::{
    ABI, Access, AccessFs, CompatLevel, Compatible, PathBeneath, PathFd, Ruleset, RulesetAttr, RulesetCreatedAttr,
    Scope,
};

/// Devices that may be opened for writing.
const DEVICES: [&str; 5] = ["/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom"];

/// Pseudo-terminals, which also need `ioctl`.
const TERMINALS: [&str; 2] = ["/dev/pts", "/dev/tty"];

/// Shown while the kernel has no Landlock.
pub(crate) const MISSING: &str = "Landlock is unavailable, so the sandbox relies on its other layers (namespaces, \
     read-only mounts, seccomp): run Linux 5.13 or later with `landlock` in the kernel parameter lsm=";

/// Whether this process can use Landlock.
pub(crate) fn is_available() -> bool {
    const LANDLOCK_CREATE_RULESET_VERSION: u32 = 1;
    // SAFETY: with this flag the call takes no attributes and only returns the ABI version.
    let version = unsafe {
        libc::syscall(
            libc::SYS_landlock_create_ruleset,
            std::ptr::null::<u8>(),
            0_usize,
            LANDLOCK_CREATE_RULESET_VERSION,
        )
    };
    version >= 1
}

/// The rules for a process that sees the sandbox's root as `/`, and may change files below `writable`.
///
/// Requires ABI v1 (Linux 5.13) and handles newer access rights where the kernel supports them.
///
/// # Errors
/// If the kernel has no Landlock, or it is not enabled.
pub(crate) fn ruleset(writable: &[&str]) -> io::Result<OwnedFd> {
    let newest = ABI::V6;
    let all = AccessFs::from_all(newest);
    let mut rules = Ruleset::default()
        .set_compatibility(CompatLevel::HardRequirement)
        .handle_access(AccessFs::from_all(ABI::V1))
        .map_err(io::Error::other)?
        .set_compatibility(CompatLevel::BestEffort)
        .handle_access(all)
        .map_err(io::Error::other)?
        // Namespaces already isolate signals and abstract sockets; this is defence in depth.
        .scope(Scope::from_all(newest))
        .map_err(io::Error::other)?
        .create()
        .map_err(io::Error::other)?;
    let readable = [("/", AccessFs::from_read(newest))].into_iter();
    let writable = writable.iter().map(|path| (*path, all));
    let devices = DEVICES.into_iter().map(|path| (path, AccessFs::ReadFile | AccessFs::WriteFile));
    let terminals =
        TERMINALS.into_iter().map(|path| (path, AccessFs::ReadFile | AccessFs::WriteFile | AccessFs::IoctlDev));
    for (path, access) in readable.chain(writable).chain(devices).chain(terminals) {
        let file = PathFd::new(path).map_err(io::Error::other)?;
        rules = rules.add_rule(PathBeneath::new(file, access)).map_err(io::Error::other)?;
    }
    Option::<OwnedFd>::from(rules).ok_or_else(|| io::Error::from_raw_os_error(libc::EOPNOTSUPP))
}

/// Restricts this thread and its descendants. Needs `no_new_privs`.
pub(crate) fn restrict(ruleset: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: takes two integers.
    let result = unsafe { libc::syscall(libc::SYS_landlock_restrict_self, ruleset.as_raw_fd(), 0) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

//! Whether the node builds sandboxes with the host's privileges or in user namespaces, and as which user actions run.
//!
//! Uid 0 does not imply privileges: in a container, root lacks capabilities or may use only a few uids.

use std::{
    fs,
    io::{self, Read, Write},
    os::unix::fs::MetadataExt,
    sync::LazyLock,
};

use rustix::{
    process::{Pid, WaitOptions, waitpid},
    thread::{CapabilitySet, capabilities},
};

use crate::{
    apparmor,
    spec::{SandboxError, User},
    sys,
};

/// Container uids come from a range that systemd's conventions leave unused. Each node gets 65,536.
const FIRST_UID: u32 = 0x7000_0000;
const UIDS: u32 = 65_536;

/// The uid and gid of actions in [`Mode::SecondUser`]. Containers usually map 0 to 65535, and distributions leave this
/// one unassigned.
const SECOND_ID: u32 = 65_533;

/// Needed to run an action as another user, and to manage its files and processes.
const TO_SWITCH_USER: CapabilitySet = CapabilitySet::SETUID
    .union(CapabilitySet::SETGID)
    .union(CapabilitySet::CHOWN)
    .union(CapabilitySet::DAC_OVERRIDE)
    .union(CapabilitySet::FOWNER)
    .union(CapabilitySet::KILL);

/// Needed to set up namespaces and their networks without a user namespace.
const TO_ADMINISTER: CapabilitySet =
    CapabilitySet::SYS_ADMIN.union(CapabilitySet::NET_ADMIN).union(CapabilitySet::NET_BIND_SERVICE);

const CONTAINER_REMEDY: &str = "let the container create user namespaces and mount /proc (Docker: --security-opt \
    seccomp=unconfined --security-opt apparmor=unconfined --security-opt systempaths=unconfined; LXC: nesting), run it \
    with --privileged";
const CONTAINER_APPARMOR_REMEDY: &str = "AppArmor restricts user namespaces on this host, even in a container with \
    apparmor=unconfined, so install the profile deploy/apparmor/whisp on the host and let the container create user \
    namespaces and mount /proc (Docker: --security-opt seccomp=unconfined --security-opt apparmor=whisp --security-opt \
    systempaths=unconfined; LXC: nesting; see docs/operate/run-in-docker.md), run it as root with --privileged";
static APPARMOR_REMEDY: LazyLock<String> = LazyLock::new(|| {
    let advice = match std::env::current_exe() {
        Ok(binary) => format!("allow them for this binary with `{}`", apparmor::allow_user_namespaces(&binary)),
        Err(_) => "install the profile deploy/apparmor/whisp".to_owned(),
    };
    format!(
        "AppArmor restricts user namespaces on this host, so {advice} (see docs/operate/hosts.md#apparmor), run as root"
    )
});

#[derive(Debug)]
pub(crate) struct Privileges {
    mode: Mode,
    is_root: bool,
    first_uid: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// No user namespace; each sandbox has a host uid and a veth pair.
    Privileged,
    /// A user namespace that maps root, for init, and [`SECOND_ID`], for the action.
    SecondUser,
    /// A user namespace that maps only the node's user.
    OwnUser,
    /// Actions would have the host's uid 0. Even without capabilities that user can change the modes of `/dev/null` and
    /// of files in `/proc` for the whole host, read root's files, and ignore `RLIMIT_NPROC`.
    Refused,
}

/// What decides the [`Mode`] of a node that runs as uid 0.
#[derive(Debug)]
struct Root {
    capabilities: CapabilitySet,
    /// Contents of `/proc/self/uid_map` and `gid_map`.
    id_maps: [String; 2],
    may_set_groups: bool,
    /// Whether this is the kernel's uid 0, and not another user that a user namespace presents as root.
    is_host_root: bool,
}

impl Privileges {
    /// `seed` selects the node's uid range.
    pub(crate) fn detect(seed: u64) -> Self {
        let first_uid = FIRST_UID + (seed % 4096) as u32 * UIDS;
        let is_root = rustix::process::geteuid().is_root();
        Self { mode: if is_root { Root::read().mode(first_uid) } else { Mode::OwnUser }, is_root, first_uid }
    }

    /// Fails if actions could run only as the host's root.
    pub(crate) fn check(&self) -> Result<(), SandboxError> {
        if self.mode != Mode::Refused {
            return Ok(());
        }
        Err(SandboxError::Missing {
            layer: "privileges",
            why: "the node is the host's root but cannot switch to another user, so actions would run as root".into(),
            remedy: "run the node as a user other than root (Docker: --user), give it uids 0 to 65535 and the \
                     capabilities SETUID, SETGID, SETFCAP, CHOWN, DAC_OVERRIDE, FOWNER and KILL",
        })
    }

    /// Whether sandboxes get host uids and veth pairs instead of user namespaces.
    pub(crate) fn is_privileged(&self) -> bool {
        self.mode == Mode::Privileged
    }

    /// Whether payloads switch to [`Privileges::user`] instead of keeping the node's user.
    pub(crate) fn switches_user(&self) -> bool {
        matches!(self.mode, Mode::Privileged | Mode::SecondUser)
    }

    /// The user to which a sandbox's payload switches. It has the same ids inside and outside.
    pub(crate) fn user(&self, slot: u64) -> User {
        let id = if self.mode == Mode::SecondUser { SECOND_ID } else { self.first_uid + slot as u32 };
        User { uid: id, gid: id }
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        let text = "actions have the uid of this container's root, and can read root's files in the directories that \
                    they see: give the container uids 0 to 65535, or run the node as another user";
        (self.is_root && self.mode == Mode::OwnUser).then(|| text.to_owned()).into_iter().collect()
    }

    /// Replaces the general remedy for a refused namespace or mount by the one for this host, if the cause is known.
    pub(crate) fn explain(&self, error: SandboxError) -> SandboxError {
        let SandboxError::Missing { layer: layer @ ("user namespace" | "namespaces" | "mounts"), why, remedy } = error
        else {
            return error;
        };
        let is_denied = [libc::EPERM, libc::EACCES].iter().any(|code| why.ends_with(&format!("(os error {code})")));
        let specific = self.remedy(in_container(), apparmor::restricts_user_namespaces()).filter(|_| is_denied);
        SandboxError::Missing { layer, why, remedy: specific.unwrap_or(remedy) }
    }

    fn remedy(&self, in_container: bool, has_apparmor_restriction: bool) -> Option<&'static str> {
        let is_contained = in_container || self.is_root && !self.is_privileged();
        let is_restricted = has_apparmor_restriction && !self.is_privileged();
        match (is_contained, is_restricted) {
            (true, true) => Some(CONTAINER_APPARMOR_REMEDY),
            (true, false) => Some(CONTAINER_REMEDY),
            (false, true) => Some(APPARMOR_REMEDY.as_str()),
            (false, false) => None,
        }
    }
}

impl Root {
    fn read() -> Self {
        // A kernel without user namespaces has none of these files, and no limits on ids.
        let read = |file, default: &str| fs::read_to_string(format!("/proc/self/{file}")).unwrap_or(default.to_owned());
        Self {
            capabilities: capabilities(None).map_or(CapabilitySet::empty(), |sets| sets.effective),
            id_maps: ["uid_map", "gid_map"].map(|file| read(file, "0 0 4294967295")),
            may_set_groups: read("setgroups", "allow").trim() == "allow",
            // `/proc` belongs to the kernel's uid 0. Unlike `uid_map`, this sees through nested user namespaces.
            is_host_root: fs::metadata("/proc").map_or(true, |proc| proc.uid() == 0),
        }
    }

    fn mode(&self, first_uid: u32) -> Mode {
        let can_use = |first, count, also: CapabilitySet| {
            self.may_set_groups
                && self.capabilities.contains(TO_SWITCH_USER | also)
                && self.id_maps.iter().all(|map| is_mapped(map, first, count))
        };
        if can_use(first_uid, UIDS, TO_ADMINISTER) {
            Mode::Privileged
        } else if can_use(SECOND_ID, 1, CapabilitySet::SETFCAP) {
            // Since Linux 5.12, mapping uid 0 into a user namespace needs CAP_SETFCAP.
            Mode::SecondUser
        } else if self.is_host_root {
            Mode::Refused
        } else {
            Mode::OwnUser
        }
    }
}

/// Whether one line of a `uid_map` or `gid_map` covers `count` ids from `first`.
fn is_mapped(map: &str, first: u32, count: u32) -> bool {
    map.lines().any(|line| {
        let numbers: Vec<u64> = line.split_whitespace().filter_map(|number| number.parse().ok()).collect();
        let (first, count) = (u64::from(first), u64::from(count));
        matches!(numbers[..], [start, _, length] if start <= first && first + count <= start + length)
    })
}

/// Looks for the marks of Docker, Podman, systemd (in LXC and nspawn) and Kubernetes.
fn in_container() -> bool {
    let marks = ["/.dockerenv", "/run/.containerenv", "/run/systemd/container"];
    marks.iter().any(|mark| fs::exists(mark).unwrap_or(false)) || std::env::var_os("KUBERNETES_SERVICE_HOST").is_some()
}

/// Moves this single-threaded process into a new user namespace in which root and `user` keep their ids.
///
/// A process inside the namespace can map only its own id, so a child that stays outside writes the maps.
pub(crate) fn unshare_with_user(user: User) -> io::Result<()> {
    // Not `/proc/PID`: that `/proc` may belong to another PID namespace.
    let own = fs::canonicalize("/proc/self")?;
    let (mut unshared, mut notify) = io::pipe()?;
    let sys::Fork::Parent { child, .. } = sys::fork(false)? else {
        drop(notify);
        let written = unshared.read_exact(&mut [0]).and_then(|()| {
            fs::write(own.join("uid_map"), format!("0 0 1\n{0} {0} 1\n", user.uid))?;
            let gid = rustix::process::getegid().as_raw();
            fs::write(own.join("gid_map"), format!("0 {gid} 1\n{0} {0} 1\n", user.gid))
        });
        // SAFETY: exits without running the destructors of the parent's values.
        unsafe { libc::_exit(written.map_or_else(|error| error.raw_os_error().unwrap_or(libc::EIO), |()| 0)) }
    };
    // SAFETY: takes flags; this process has one thread.
    let entered = match unsafe { libc::unshare(libc::CLONE_NEWUSER) } {
        0 => notify.write_all(&[0]),
        _ => Err(io::Error::last_os_error()),
    };
    drop(notify);
    let status = waitpid(Pid::from_raw(child), WaitOptions::empty())?.and_then(|(_, status)| status.exit_status());
    entered?;
    match status {
        Some(0) => Ok(()),
        code => Err(io::Error::from_raw_os_error(code.unwrap_or(libc::EIO))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL_IDS: &str = "         0          0 4294967295\n";
    const LXC_IDS: &str = "0 100000 65536\n";
    const ROOTLESS_IDS: &str = "0 1000 1\n1 100000 65536\n";

    #[test]
    fn apparmors_restriction_is_named_in_a_container_too() {
        let user = Privileges { mode: Mode::OwnUser, is_root: false, first_uid: FIRST_UID };
        assert_eq!(user.remedy(true, true), Some(CONTAINER_APPARMOR_REMEDY));
        assert_eq!(user.remedy(true, false), Some(CONTAINER_REMEDY));
        let command = apparmor::allow_user_namespaces(&std::env::current_exe().unwrap());
        assert!(user.remedy(false, true).unwrap().contains(&command));
        let root = Privileges { mode: Mode::Privileged, is_root: true, ..user };
        assert_eq!(root.remedy(false, true), None);
    }

    #[test]
    fn root_gets_the_mode_that_its_capabilities_and_ids_allow() {
        let all = CapabilitySet::all();
        let docker = CapabilitySet::from_bits_retain(0xa804_25fb);
        for (capabilities, ids, is_host_root, expected) in [
            (all, ALL_IDS, true, Mode::Privileged),
            (all - CapabilitySet::NET_ADMIN, ALL_IDS, true, Mode::SecondUser),
            (all - CapabilitySet::SYS_ADMIN, ALL_IDS, true, Mode::SecondUser),
            (docker, ALL_IDS, true, Mode::SecondUser),
            (docker - CapabilitySet::SETFCAP, ALL_IDS, true, Mode::Refused),
            (CapabilitySet::empty(), ALL_IDS, true, Mode::Refused),
            (all, LXC_IDS, false, Mode::SecondUser),
            (docker, ROOTLESS_IDS, false, Mode::SecondUser),
            (all, "0 1000 1\n", false, Mode::OwnUser),
            (all, "0 0 1\n", true, Mode::Refused),
            (all, "0 100000 65533\n", false, Mode::OwnUser),
            (all, &format!("0 0 {}\n", FIRST_UID + UIDS), true, Mode::Privileged),
            (all, &format!("0 0 {}\n", FIRST_UID + UIDS - 1), true, Mode::SecondUser),
        ] {
            let root =
                Root { capabilities, id_maps: [ids, ids].map(str::to_owned), may_set_groups: true, is_host_root };
            assert_eq!(root.mode(FIRST_UID), expected, "{root:?}");
        }
    }
}

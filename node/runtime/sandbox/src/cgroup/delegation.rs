//! Decides whether the node may enable controllers in the v2 group in which it was started.
//!
//! Write permission is not enough. In a unit without `Delegate=yes`, systemd stops the whole unit when the kernel kills one
//! action for its memory (`OOMPolicy=stop`), and cannot start `ExecStop=` commands once controllers are enabled.
//!
//! Source: systemd/systemd `docs/CGROUP_DELEGATION.md`.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::Path,
    process::{Command, Stdio},
};

use rustix::fs::{Access, access, getxattr};

use super::members;

/// Why containers have no memory cgroup inside the node's group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Obstacle {
    #[default]
    NotWritable,
    /// The memory controller is in a v1 hierarchy that this user cannot write.
    V1,
    /// The node runs in this systemd unit, which lacks `Delegate=yes`.
    NotDelegated(String),
    /// The node's group holds processes that are not the node's to move.
    Shared,
    NoController,
    Failed(String),
}

impl Obstacle {
    pub(super) fn remedy(&self) -> String {
        const SCOPE: &str = "start the node with `systemd-run --scope -p Delegate=yes whisp start` (add --user unless \
                             you are root) or from deploy/systemd/whisp.service";
        match self {
            Self::NotWritable => format!("give the container a writable /sys/fs/cgroup, or {SCOPE}"),
            Self::V1 => {
                "cgroup v1 needs root and a writable /sys/fs/cgroup, so provide both or boot with cgroup v2".into()
            }
            Self::NotDelegated(unit) if unit.ends_with(".service") => {
                format!("add Delegate=yes to {unit} if that is the node's own unit, or {SCOPE}")
            }
            Self::NotDelegated(unit) => format!("{unit} is not delegated, so {SCOPE}"),
            Self::Shared => format!("other processes share the node's cgroup, so {SCOPE}"),
            Self::NoController => "delegate the memory controller to the node's cgroup (Delegate=yes), and boot with \
                                   cgroup_enable=memory if /sys/fs/cgroup/cgroup.controllers lacks it"
                .into(),
            Self::Failed(error) => format!("the node's cgroup is unusable ({error}), so {SCOPE}"),
        }
    }
}

/// Which processes the node may move from its group into a leaf.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Movable {
    /// The node and its descendants. Nothing says whose group this is; it may be a login session.
    Descendants,
    /// Also the node's ancestors, such as a wrapper script or a container's init. The group was delegated to them.
    Relatives,
}

impl Movable {
    /// Finds out who manages `group`, a directory at or below `mount`.
    pub(super) fn in_group(group: &Path, mount: &Path) -> Result<Self, Obstacle> {
        let is_writable = access(group, Access::WRITE_OK).is_ok();
        match group.ancestors().take_while(|folder| *folder != mount).find_map(Unit::at) {
            Some(unit) if is_writable && unit.is_delegated() => Ok(Self::Relatives),
            Some(unit) => Err(Obstacle::NotDelegated(unit.name.to_owned())),
            None if !is_writable => Err(Obstacle::NotWritable),
            // The root of a container's hierarchy.
            None if group == mount => Ok(Self::Relatives),
            None => Ok(Self::Descendants),
        }
    }

    /// The members of `group`, provided that all of them may be moved.
    pub(super) fn members(self, group: &Path) -> Result<Vec<i32>, Obstacle> {
        let node = std::process::id() as i32;
        let is_movable = |pid: i32| {
            lineage(pid).any(|it| it == node) || self == Self::Relatives && lineage(node).any(|it| it == pid)
        };
        // A member in another PID namespace is listed as 0. One without a parent has just exited.
        let is_foreign = |pid: &i32| *pid == 0 || !is_movable(*pid) && parent(*pid).is_some();
        let members = members(group);
        if members.iter().any(is_foreign) { Err(Obstacle::Shared) } else { Ok(members) }
    }
}

/// A systemd service or scope.
struct Unit<'a> {
    name: &'a str,
    folder: &'a Path,
}

impl<'a> Unit<'a> {
    fn at(folder: &'a Path) -> Option<Self> {
        let name = folder.file_name()?.to_str()?;
        (name.ends_with(".service") || name.ends_with(".scope")).then_some(Self { name, folder })
    }

    fn is_delegated(&self) -> bool {
        let is_marked = |attribute: &str| {
            let mut value = [0_u8; 1];
            getxattr(self.folder, attribute, &mut value).is_ok() && value == *b"1"
        };
        let owner = |folder: &Path| fs::metadata(folder).ok().map(|metadata| metadata.uid());
        // systemd gives a group to the unit's `User=` only to delegate it.
        let has_new_owner = || owner(self.folder) != self.folder.parent().and_then(owner);
        is_marked("user.delegate") || is_marked("trusted.delegate") || has_new_owner() || self.ask_systemd()
    }

    /// Older versions of systemd, and their user managers in particular, do not mark delegated groups.
    fn ask_systemd(&self) -> bool {
        let is_user_manager = |folder| Unit::at(folder).is_some_and(|unit| unit.name.starts_with("user@"));
        let manager = if self.folder.ancestors().skip(1).any(is_user_manager) { "--user" } else { "--system" };
        Command::new("systemctl")
            .args([manager, "show", "--property=Delegate", "--", self.name])
            .stdin(Stdio::null())
            .output()
            .is_ok_and(|output| output.stdout.trim_ascii() == b"Delegate=yes")
    }
}

/// `pid` and its ancestors.
fn lineage(pid: i32) -> impl Iterator<Item = i32> {
    // Bounded, because a reused pid could form a cycle.
    std::iter::successors(Some(pid), |pid| parent(*pid)).take(1024)
}

fn parent(pid: i32) -> Option<i32> {
    let status = fs::read(format!("/proc/{pid}/status")).ok()?;
    String::from_utf8_lossy(&status).lines().find_map(|line| line.strip_prefix("PPid:")?.trim().parse().ok())
}

//! Sets up the node's part of the v2 hierarchy, inside the group in which the node was started:
//!
//! ```text
//! whisp.service/        delegated to the node; holds no processes
//!   whisp_node/         the node and its helpers
//!   whisp-w1a2b3c/      all containers
//!     s0/  s1/  ...
//! ```
//!
//! A group that enables controllers for its children must not hold processes, so the node first moves into a leaf. The order
//! matters: in a group with processes, `+cpu` and `+pids` succeed by making it threaded, after which its children accept no
//! process. The kernel refuses that change once a child is populated.
//!
//! If that group is not the node's to manage, root puts its containers at the top of the hierarchy instead, and other users
//! get no controllers.
//!
//! Source: Linux `Documentation/admin-guide/cgroup-v2.rst`, "No Internal Process Constraint" and "Threads".

use std::{
    fs, io,
    os::fd::AsRawFd,
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::{
    fs::{Access, access},
    process::{Pid, WaitOptions, waitpid},
};

use super::{
    cleanup::{remove_folder, subfolders},
    delegation::{Movable, Obstacle},
    members,
};

/// The node's leaf group. A node that starts in a group of this name manages the parent, so several nodes can share it.
const LEAF: &str = "whisp_node";

/// How often the members of a group are listed and moved; they may fork meanwhile.
const MOVE_ROUNDS: usize = 16;

/// The parent group of a node's containers.
#[derive(Debug)]
pub(super) struct Claim {
    pub(super) folder: PathBuf,
    /// What container groups have. Without delegation that is only the freezer, which needs no enabling.
    pub(super) controllers: Vec<&'static str>,
    /// Set if the node has moved into its leaf.
    pub(super) leaf: Option<Leaf>,
    pub(super) placement: Placement,
    /// Why a controller is missing or the placement is [`Placement::Outside`].
    pub(super) obstacle: Obstacle,
}

/// Where the containers' group is, relative to the node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Placement {
    #[default]
    Inside,
    /// In the root of the whole hierarchy, where the node runs too.
    BesideNode,
    /// At the top of the hierarchy, beyond the limits of the node's group.
    Outside,
}

impl Claim {
    /// Creates the group `node` with as many of the `wanted` controllers as possible. `own` is the node's current group.
    pub(super) fn make(mount: &Path, own: &Path, node: &str, wanted: &[&'static str]) -> Result<Self, Obstacle> {
        let offered_by = |group: &Path| -> Vec<_> {
            let offered = fs::read_to_string(group.join("cgroup.controllers")).unwrap_or_default();
            wanted.iter().copied().filter(|name| offered.split_whitespace().any(|other| other == *name)).collect()
        };
        let home = home_of(own);
        let offered = offered_by(home);
        let vacated = if wanted.is_empty() || home != own || is_root_group(home) {
            Ok(None)
        } else {
            Movable::in_group(home, mount)
                .and_then(|movable| if offered.is_empty() { Ok(None) } else { Leaf::enter(home, movable).map(Some) })
        };
        let inside = if is_root_group(own) { Placement::BesideNode } else { Placement::Inside };
        let (base, offered, placement) = match vacated {
            Ok(_) => (home, offered, inside),
            Err(_) if accepts_controllers(mount) && !offered_by(mount).is_empty() => {
                (mount, offered_by(mount), Placement::Outside)
            }
            Err(_) => (home, Vec::new(), inside),
        };
        let (leaf, obstacle) = match vacated {
            Ok(leaf) => (leaf, Obstacle::NoController),
            Err(obstacle) => (None, obstacle),
        };
        let mut claim = Self { folder: base.join(node), controllers: Vec::new(), leaf, placement, obstacle };
        let Err(error) = claim.fill(&offered) else { return Ok(claim) };
        let _ = fs::remove_dir(&claim.folder);
        claim.leaf.iter().for_each(Leaf::leave);
        Err(match (claim.obstacle, error.kind()) {
            (Obstacle::NoController, io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem) => {
                Obstacle::NotWritable
            }
            (Obstacle::NoController, _) => Obstacle::Failed(error.to_string()),
            (obstacle, _) => obstacle,
        })
    }

    fn fill(&mut self, offered: &[&'static str]) -> io::Result<()> {
        fs::create_dir_all(&self.folder)?;
        // One at a time, so that a refused controller does not fail the others.
        for name in offered {
            match enable(&self.folder, name) {
                Ok(()) => self.controllers.push(name),
                Err(error) => self.obstacle = Obstacle::Failed(format!("cannot enable {name}: {error}")),
            }
        }
        let probe = self.folder.join("probe");
        fs::create_dir_all(&probe)?;
        let entered = enter_with_child(&probe);
        if probe.join("cgroup.freeze").exists() {
            self.controllers.push("freezer");
        }
        remove_folder(&probe, Duration::from_secs(2));
        entered
    }
}

/// The group that a node manages if it runs in `own`.
pub(super) fn home_of(own: &Path) -> &Path {
    own.parent().filter(|_| own.ends_with(LEAF)).unwrap_or(own)
}

/// Enables `controller` for `folder` and its children.
pub(super) fn enable(folder: &Path, controller: &str) -> io::Result<()> {
    let mut groups = folder.parent().into_iter().chain([folder]);
    groups.try_for_each(|group| fs::write(group.join("cgroup.subtree_control"), format!("+{controller}")))
}

/// Whether `folder` is the root of the whole hierarchy, which may hold processes. A container's root is not.
fn is_root_group(folder: &Path) -> bool {
    !folder.join("cgroup.type").exists()
}

/// Whether this process can enable controllers in `folder` without moving any process.
fn accepts_controllers(folder: &Path) -> bool {
    access(folder, Access::WRITE_OK).is_ok() && (is_root_group(folder) || members(folder).is_empty())
}

/// The leaf into which the node has moved.
#[derive(Debug, Clone)]
pub(super) struct Leaf {
    base: PathBuf,
}

impl Leaf {
    /// Moves every member of `base` into the leaf, or none.
    fn enter(base: &Path, movable: Movable) -> Result<Self, Obstacle> {
        let failed = |error: io::Error| Obstacle::Failed(format!("cannot move into a child group: {error}"));
        let mut remaining = movable.members(base)?;
        let (leaf, folder) = (Self { base: base.to_owned() }, base.join(LEAF));
        fs::create_dir_all(&folder).map_err(failed)?;
        for _ in 0..MOVE_ROUNDS {
            let moved = move_into(&folder, &remaining).map_err(failed).and_then(|()| movable.members(base));
            remaining = moved.inspect_err(|_| leaf.leave())?;
            if remaining.is_empty() {
                return Ok(leaf);
            }
        }
        leaf.leave();
        Err(Obstacle::Shared)
    }

    /// Restores the group as the node found it, unless another node or a unit's control process still has a group in it.
    pub(super) fn leave(&self) {
        let folder = self.base.join(LEAF);
        if subfolders(&self.base) != std::slice::from_ref(&folder) {
            return;
        }
        let control = self.base.join("cgroup.subtree_control");
        for name in fs::read_to_string(&control).unwrap_or_default().split_whitespace() {
            // A failure makes the move below fail too.
            let _ = fs::write(&control, format!("-{name}"));
        }
        for _ in 0..MOVE_ROUNDS {
            let remaining = members(&folder);
            if remaining.is_empty() || move_into(&self.base, &remaining).is_err() {
                break;
            }
        }
        remove_folder(&folder, Duration::from_millis(500));
    }
}

fn move_into(group: &Path, pids: &[i32]) -> io::Result<()> {
    pids.iter().try_for_each(|pid| match fs::write(group.join("cgroup.procs"), pid.to_string()) {
        Err(error) if error.raw_os_error() == Some(libc::ESRCH) => Ok(()),
        other => other,
    })
}

/// Forks a child that enters `group` and exits. Only a real move tests the group's type and the permission on the common
/// ancestor.
fn enter_with_child(group: &Path) -> io::Result<()> {
    let procs = fs::OpenOptions::new().write(true).open(group.join("cgroup.procs"))?;
    // SAFETY: the child calls only `write` and `_exit`, which are safe after a fork in a process with threads.
    let child = unsafe {
        let child = libc::fork();
        if child == 0 {
            let written = libc::write(procs.as_raw_fd(), c"0".as_ptr().cast(), 1);
            libc::_exit(if written == 1 { 0 } else { *libc::__errno_location() });
        }
        child
    };
    if child < 0 {
        return Err(io::Error::last_os_error());
    }
    let status = rustix::io::retry_on_intr(|| waitpid(Pid::from_raw(child), WaitOptions::empty()))?;
    match status.and_then(|(_, status)| status.exit_status()) {
        Some(0) => Ok(()),
        code => Err(io::Error::from_raw_os_error(code.unwrap_or(libc::EIO))),
    }
}

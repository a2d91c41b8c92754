//! Kills the members of cgroups and removes the groups.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use super::{hierarchy::Hierarchy, members, unified::home_of, write_if_exists};

/// How deep below a hierarchy's root leftovers are looked for.
const SEARCH_DEPTH: usize = 8;

/// Kills and removes the groups called `node`, wherever a previous run has put them.
pub(crate) fn remove_leftovers(node: &str) {
    let search = |hierarchy: &Hierarchy| named(&hierarchy.mount, node, SEARCH_DEPTH);
    remove_parents(&Hierarchy::mounted().iter().flat_map(search).collect::<Vec<_>>());
}

/// Like [`remove_leftovers`] for a name that nodes in other containers may share: only in this process's own groups.
pub(crate) fn remove_nearby_leftovers(node: &str) {
    let memberships = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let nearby = |hierarchy: &Hierarchy| Some(home_of(&hierarchy.own_group(&memberships)?).join(node));
    remove_parents(&Hierarchy::mounted().iter().filter_map(nearby).filter(|it| it.exists()).collect::<Vec<_>>());
}

/// Kills and removes the container groups in `folders`, and then these.
pub(crate) fn remove_parents(folders: &[PathBuf]) {
    let groups: Vec<_> = folders.iter().flat_map(|folder| subfolders(folder)).collect();
    // Earlier releases used the v1 freezer, in which a process acts on SIGKILL only when thawed. Signal first, so that
    // it cannot run in between.
    for group in &groups {
        signal_members(group);
    }
    for group in &groups {
        let _ = write_if_exists(&group.join("freezer.state"), "THAWED");
    }
    for group in &groups {
        kill_members(group);
    }
    for folder in groups.iter().chain(folders) {
        remove_folder(folder, Duration::from_secs(2));
    }
}

pub(super) fn kill_members(folder: &Path) {
    if fs::write(folder.join("cgroup.kill"), "1").is_ok() {
        return;
    }
    // Repeat, because members can fork during the scan. `pids.max` bounds a fork bomb.
    for _ in 0..64 {
        if signal_members(folder) == 0 {
            return;
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Sends SIGKILL to each member of a cgroup and returns their count.
fn signal_members(folder: &Path) -> usize {
    let pids = members(folder).into_iter().filter(|pid| *pid > 0);
    pids.inspect(|pid| {
        // SAFETY: a call without pointers. The list is fresh, and the group holds only the node's containers.
        unsafe { libc::kill(*pid, libc::SIGKILL) };
    })
    .count()
}

/// Folders called `name` below `folder`, down to `depth` levels.
fn named(folder: &Path, name: &str, depth: usize) -> Vec<PathBuf> {
    if depth == 0 {
        return Vec::new();
    }
    let (found, others): (Vec<_>, Vec<_>) = subfolders(folder).into_iter().partition(|path| path.ends_with(name));
    found.into_iter().chain(others.iter().flat_map(|path| named(path, name, depth - 1))).collect()
}

pub(super) fn subfolders(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path()).collect()
}

pub(super) fn remove_folder(folder: &Path, timeout: Duration) {
    let deadline = Instant::now() + timeout;
    loop {
        match fs::remove_dir(folder) {
            Err(error) if error.raw_os_error() == Some(libc::EBUSY) && Instant::now() < deadline => {
                std::thread::sleep(Duration::from_millis(1));
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(folder = %folder.display(), %error, "failed to remove cgroup");
                return;
            }
            _ => return,
        }
    }
}

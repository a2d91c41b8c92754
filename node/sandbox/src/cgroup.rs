//! Memory limits, process limits, CPU weights and freezing through cgroups (v1, v2 or a hybrid of both).

use std::{
    fs, io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use crate::spec::PIDS_LIMIT;

const LOG_TARGET: &str = "node::containers::backend::sandbox::cgroup";

/// Combined CPU weight of all containers, per core. At the default of 1024, a hundred containers would share the
/// CPU time of one node thread and stall during compaction.
const SHARES_PER_CORE: u32 = 4096;

/// The node's parent cgroups, under which container cgroups are created.
#[derive(Debug, Clone, Default)]
pub(crate) struct Cgroups {
    memory: Option<Controller>,
    pids: Option<Controller>,
    cpu: Option<Controller>,
    freezer: Option<Controller>,
    /// Folders of this node, without repetition.
    folders: Vec<PathBuf>,
}

#[derive(Debug, Clone)]
struct Controller {
    version: Version,
    folder: PathBuf,
}

impl Controller {
    /// Sets the CPU weight relative to sibling cgroups and processes; an ordinary process has 1024.
    fn set_weight(&self, shares: u32) -> io::Result<()> {
        let shares = shares.clamp(2, 262_144);
        match self.version {
            Version::V1 => fs::write(self.folder.join("cpu.shares"), shares.to_string()),
            // As runc converts: 2..=262144 to 1..=10000.
            Version::V2 => {
                let weight = 1 + (u64::from(shares) - 2) * 9999 / 262_142;
                fs::write(self.folder.join("cpu.weight"), weight.to_string())
            }
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Version {
    V1,
    V2,
}

/// Paths of one sandbox's cgroups. Dropping this does not remove them.
#[derive(Debug, Clone)]
pub(crate) struct Cgroup {
    memory: Option<Controller>,
    cpu: Option<Controller>,
    freezer: Option<Controller>,
    folders: Vec<PathBuf>,
}

impl Cgroups {
    /// Creates a parent cgroup named `node` in each hierarchy, skipping those that are not writable.
    pub(crate) fn find(node: &str) -> Self {
        let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let mut found = Self::default();
        for (version, controllers, mount) in hierarchies(&mounts) {
            let Some(path) = own_path(&own, version, &controllers) else { continue };
            let parents = candidates(version, &mount, path);
            let Some((folder, enabled)) =
                parents.iter().find_map(|parent| claim(version, parent, node, &controllers).ok())
            else {
                continue;
            };
            let mut used = false;
            for controller in enabled {
                let slot = match controller.as_str() {
                    "memory" => &mut found.memory,
                    "pids" => &mut found.pids,
                    "cpu" => &mut found.cpu,
                    "freezer" => &mut found.freezer,
                    _ => continue,
                };
                if slot.is_none() {
                    *slot = Some(Controller { version, folder: folder.clone() });
                    used = true;
                }
            }
            if used {
                found.folders.push(folder);
            } else {
                let _ = fs::remove_dir(&folder);
            }
        }
        if let Some(cpu) = &found.cpu {
            let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
            if let Err(error) = cpu.set_weight(cores.saturating_mul(SHARES_PER_CORE)) {
                tracing::warn!(
                    target: LOG_TARGET,
                    %error,
                    "failed to set the cgroup CPU weight; all containers share the weight of one process"
                );
            }
        }
        if let Some(pids) = &found.pids {
            // Many containers, each within its own limit, could together exhaust the host's pids.
            let of_machine =
                |file: &str| fs::read_to_string(Path::new("/proc/sys/kernel").join(file)).ok()?.trim().parse().ok();
            let most: u64 = ["pid_max", "threads-max"].into_iter().filter_map(of_machine).min().unwrap_or(32768);
            if let Err(error) = fs::write(pids.folder.join("pids.max"), (most / 2).to_string()) {
                tracing::warn!(
                    target: LOG_TARGET,
                    %error,
                    "failed to set pids.max; the total number of container processes is unlimited"
                );
            }
        }
        found
    }

    pub(crate) fn limits_memory(&self) -> bool {
        self.memory.is_some()
    }

    /// Makes the groups `name`, without a memory limit yet.
    pub(crate) fn create(&self, name: &str) -> io::Result<Cgroup> {
        let own = |controller: &Option<Controller>| {
            controller
                .as_ref()
                .map(|controller| Controller { version: controller.version, folder: controller.folder.join(name) })
        };
        let group = Cgroup {
            memory: own(&self.memory),
            cpu: own(&self.cpu),
            freezer: own(&self.freezer),
            folders: self.folders.iter().map(|folder| folder.join(name)).collect(),
        };
        for folder in &group.folders {
            if let Err(error) = fs::create_dir(folder) {
                group.remove();
                return Err(error);
            }
        }
        if let Some(pids) = own(&self.pids)
            && let Err(error) = fs::write(pids.folder.join("pids.max"), PIDS_LIMIT.to_string())
        {
            group.remove();
            return Err(error);
        }
        Ok(group)
    }

    /// Kills and removes the cgroups left by a crashed node of this name. Searches every hierarchy, because that
    /// node may have been started in a different cgroup.
    pub(crate) fn remove_leftovers(node: &str) {
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let folders: Vec<_> = hierarchies(&mounts).iter().flat_map(|(_, _, mount)| named(mount, node, 8)).collect();
        let groups: Vec<_> = folders.iter().flat_map(|folder| subfolders(folder)).collect();
        // A frozen process only acts on SIGKILL when thawed. Signal first, so that it cannot run in between.
        for group in &groups {
            signal_members(group);
        }
        for group in &groups {
            let _ = write_if_exists(&group.join("freezer.state"), "THAWED");
        }
        for group in &groups {
            kill_members(group, None);
        }
        for folder in groups.iter().chain(&folders) {
            remove_folder(folder, Duration::from_secs(2));
        }
    }

    /// Removes the node's own folders; called when no sandbox is left.
    pub(crate) fn remove(&self) {
        for folder in &self.folders {
            remove_folder(folder, Duration::from_millis(500));
        }
    }
}

impl Cgroup {
    /// Moves process `pid` (and what it will fork) into the groups.
    pub(crate) fn add(&self, pid: i32) -> io::Result<()> {
        self.folders.iter().try_for_each(|folder| fs::write(folder.join("cgroup.procs"), pid.to_string()))
    }

    /// Opens the `cgroup.procs` files. A process joins by writing `0` to each.
    pub(crate) fn procs_files(&self) -> io::Result<Vec<OwnedFd>> {
        let open = |folder: &PathBuf| Ok(fs::OpenOptions::new().write(true).open(folder.join("cgroup.procs"))?.into());
        self.folders.iter().map(open).collect()
    }

    /// Sets the memory limit, which includes tmpfs files, and the CPU weight. Swap cannot be used to exceed the
    /// limit.
    pub(crate) fn limit(&self, bytes: u64, cpu_shares: Option<u32>) -> io::Result<()> {
        if let Some(Controller { version, folder }) = &self.memory {
            match version {
                Version::V1 => {
                    fs::write(folder.join("memory.limit_in_bytes"), bytes.to_string())?;
                    write_if_exists(&folder.join("memory.memsw.limit_in_bytes"), &bytes.to_string())?;
                }
                Version::V2 => {
                    fs::write(folder.join("memory.max"), bytes.to_string())?;
                    write_if_exists(&folder.join("memory.swap.max"), "0")?;
                    write_if_exists(&folder.join("memory.oom.group"), "1")?;
                }
            }
        }
        if let (Some(cpu), Some(shares)) = (&self.cpu, cpu_shares) {
            cpu.set_weight(shares)?;
        }
        Ok(())
    }

    /// Whether the OOM killer has killed a process in this cgroup.
    pub(crate) fn killed_for_memory(&self) -> bool {
        let Some(Controller { version, folder }) = &self.memory else { return false };
        let file = match version {
            Version::V1 => "memory.oom_control",
            Version::V2 => "memory.events",
        };
        let text = fs::read_to_string(folder.join(file)).unwrap_or_default();
        text.lines().filter_map(|line| line.strip_prefix("oom_kill ")).any(|count| count.trim() != "0")
    }

    pub(crate) fn can_freeze(&self) -> bool {
        self.freezer.is_some()
    }

    /// Freezes or thaws all processes; returns when it is done.
    pub(crate) fn freeze(&self, frozen: bool) -> io::Result<()> {
        let Some(Controller { version, folder }) = &self.freezer else { return Err(io::ErrorKind::Unsupported.into()) };
        let deadline = Instant::now() + Duration::from_secs(2);
        let v1 = (folder.join("freezer.state"), if frozen { "FROZEN" } else { "THAWED" });
        let v2 = (folder.join("cgroup.freeze"), if frozen { "1" } else { "0" });
        let (file, word) = if *version == Version::V1 { v1 } else { v2 };
        fs::write(&file, word)?;
        loop {
            let done = match version {
                Version::V1 => fs::read_to_string(&file)?.trim() == word,
                Version::V2 => fs::read_to_string(folder.join("cgroup.events"))?
                    .lines()
                    .any(|line| line == format!("frozen {word}")),
            };
            if done {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(io::ErrorKind::TimedOut.into());
            }
            if *version == Version::V1 {
                // A concurrent fork can leave the freeze incomplete, so repeat the request.
                fs::write(&file, word)?;
            }
            std::thread::sleep(Duration::from_micros(200));
        }
    }

    /// Requests a thaw without waiting for it to complete.
    pub(crate) fn thaw_soon(&self) {
        let (file, word) = match &self.freezer {
            Some(Controller { version: Version::V1, folder }) => (folder.join("freezer.state"), "THAWED"),
            Some(Controller { version: Version::V2, folder }) => (folder.join("cgroup.freeze"), "0"),
            None => return,
        };
        // A failure surfaces in the removal that follows.
        let _ = fs::write(file, word);
    }

    /// Kills all remaining processes. Used for containers that have no init process.
    pub(crate) fn kill(&self) {
        if let Some(folder) = self.folders.first() {
            kill_members(folder, self.freezer.as_ref());
        }
    }

    /// Removes the groups, whose processes are dead or dying.
    pub(crate) fn remove(&self) {
        for folder in &self.folders {
            remove_folder(folder, Duration::from_secs(2));
        }
    }
}

fn write_if_exists(file: &Path, text: &str) -> io::Result<()> {
    if file.exists() { fs::write(file, text) } else { Ok(()) }
}

/// Kills the members of a cgroup. Processes frozen by the v1 freezer must be thawed before they exit.
fn kill_members(folder: &Path, freezer: Option<&Controller>) {
    if fs::write(folder.join("cgroup.kill"), "1").is_ok() {
        return;
    }
    // Until nothing is left: processes fork while we read. Bounded, since a fork bomb is limited by `pids.max`.
    for _ in 0..64 {
        if signal_members(folder) == 0 {
            return;
        }
        if let Some(Controller { version: Version::V1, folder }) = freezer {
            let _ = fs::write(folder.join("freezer.state"), "THAWED");
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Sends SIGKILL to each member of a cgroup and returns their count.
fn signal_members(folder: &Path) -> usize {
    let members = fs::read_to_string(folder.join("cgroup.procs")).unwrap_or_default();
    let pids = members.lines().filter_map(|line| line.parse::<i32>().ok()).filter(|pid| *pid > 0);
    pids.inspect(|pid| {
        // SAFETY: a call without pointers. Members are read just now, and a process of the group is ours to kill.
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

fn subfolders(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path()).collect()
}

fn remove_folder(folder: &Path, timeout: Duration) {
    let deadline = Instant::now() + timeout;
    loop {
        match fs::remove_dir(folder) {
            Err(error) if error.raw_os_error() == Some(libc::EBUSY) && Instant::now() < deadline => {
                std::thread::sleep(Duration::from_millis(1));
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(target: LOG_TARGET, folder = %folder.display(), %error, "failed to remove cgroup");
                return;
            }
            _ => return,
        }
    }
}

/// Mounted hierarchies: version, controllers (those of version 2 are read from it), mount point.
fn hierarchies(mountinfo: &str) -> Vec<(Version, Vec<String>, PathBuf)> {
    let words = |text: &str, separator| text.split(separator).map(str::to_owned).collect::<Vec<_>>();
    let mut found = Vec::new();
    for line in mountinfo.lines() {
        let Some((left, right)) = line.split_once(" - ") else { continue };
        let (Some(mount), mut right) = (left.split(' ').nth(4), right.split(' ')) else { continue };
        let mount = PathBuf::from(mount);
        match right.next() {
            Some("cgroup") => found.push((Version::V1, words(right.nth(1).unwrap_or_default(), ','), mount)),
            Some("cgroup2") => {
                let controllers = fs::read_to_string(mount.join("cgroup.controllers")).unwrap_or_default();
                found.push((Version::V2, words(controllers.trim(), ' '), mount));
            }
            _ => {}
        }
    }
    found
}

/// This process's group in a hierarchy, from `/proc/self/cgroup`.
fn own_path<'a>(own: &'a str, version: Version, controllers: &[String]) -> Option<&'a str> {
    own.lines().find_map(|line| {
        let mut parts = line.splitn(3, ':').skip(1);
        let (names, path) = (parts.next()?, parts.next()?);
        let matches = match version {
            Version::V2 => names.is_empty(),
            Version::V1 => {
                !names.is_empty() && names.split(',').any(|name| controllers.iter().any(|other| other == name))
            }
        };
        matches.then_some(path.trim_start_matches('/'))
    })
}

/// Possible parents of the node's cgroup, in order of preference.
///
/// In v2, a cgroup that enables controllers for its children cannot contain processes. So try the root first, as
/// Docker does, then this process's own cgroup, which may have been delegated to it.
fn candidates(version: Version, mount: &Path, own: &str) -> Vec<PathBuf> {
    match version {
        Version::V1 => vec![mount.join(own), mount.to_owned()],
        Version::V2 => vec![mount.to_owned(), mount.join(own)],
    }
}

/// Makes the folder `node` in `parent`; returns it and the controllers that groups in it will have.
fn claim(version: Version, parent: &Path, node: &str, controllers: &[String]) -> io::Result<(PathBuf, Vec<String>)> {
    let folder = parent.join(node);
    if !folder.exists() {
        fs::create_dir(&folder)?;
    }
    let controllers = match version {
        Version::V1 => controllers.to_vec(),
        Version::V2 => {
            // Enable controllers one by one, so that a missing one does not fail the rest. The v2 freezer is not a
            // controller.
            let enable =
                |folder: &Path, name: &String| fs::write(folder.join("cgroup.subtree_control"), format!("+{name}"));
            let mut enabled: Vec<_> = controllers
                .iter()
                .filter(|name| ["memory", "pids", "cpu"].contains(&name.as_str()))
                .filter(|name| enable(parent, name).and_then(|()| enable(&folder, name)).is_ok())
                .cloned()
                .collect();
            enabled.push("freezer".to_owned());
            enabled
        }
    };
    // Permission to create a cgroup does not imply permission to move processes into it.
    let probe = folder.join("probe");
    fs::create_dir(&probe)?;
    let usable = fs::OpenOptions::new().write(true).open(probe.join("cgroup.procs")).map(drop);
    let has_freezer = version == Version::V1 || probe.join("cgroup.freeze").exists();
    let _ = fs::remove_dir(&probe);
    if let Err(error) = usable {
        let _ = fs::remove_dir(&folder);
        return Err(error);
    }
    Ok((folder, controllers.into_iter().filter(|name| has_freezer || name != "freezer").collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hierarchies_and_own_groups_are_found() {
        let mounts = "31 24 0:27 / /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct\n\
                      32 24 0:28 / /sys/fs/cgroup/memory rw,relatime shared:3 - cgroup cgroup rw,memory\n25 1 8:1 / / rw - ext4 /dev/vda rw\n";
        let found = hierarchies(mounts);
        assert_eq!(found.len(), 2);
        assert_eq!(found[1].2, Path::new("/sys/fs/cgroup/memory"));
        let own = "4:memory:/a/b\n2:cpu,cpuacct:/\n0::/user.slice\n";
        assert_eq!(own_path(own, Version::V1, &found[1].1), Some("a/b"));
        assert_eq!(own_path(own, Version::V1, &found[0].1), Some(""));
        assert_eq!(own_path(own, Version::V2, &[]), Some("user.slice"));
        assert_eq!(own_path(own, Version::V1, &["pids".to_owned()]), None);
    }

    /// The whole of version 2 where its hierarchy can be written, even if it has no controllers (then freezing is what there is).
    #[test]
    fn version_2_freezes_kills_and_goes() {
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
        let Some((version, controllers, mount)) = hierarchies(&mounts).into_iter().find(|found| found.0 == Version::V2)
        else {
            whisp_testkit::skip("cgroup v2 is not mounted");
            return;
        };
        let node = format!("whisp-test-{}", std::process::id());
        let Ok((folder, enabled)) = claim(version, &mount, &node, &controllers) else {
            whisp_testkit::skip("cgroup v2 is not writable");
            return;
        };
        assert!(enabled.contains(&"freezer".to_owned()));
        let controller = Controller { version, folder: folder.clone() };
        let cgroups = Cgroups { freezer: Some(controller), folders: vec![folder.clone()], ..Cgroups::default() };
        let group = cgroups.create("one").unwrap();
        let mut child = std::process::Command::new("sleep").arg("1000").spawn().unwrap();
        group.add(child.id() as i32).unwrap();
        group.freeze(true).unwrap();
        assert!(fs::read_to_string(folder.join("one/cgroup.events")).unwrap().contains("frozen 1"));
        group.freeze(false).unwrap();
        group.freeze(true).unwrap();
        group.kill();
        child.wait().unwrap();
        group.remove();
        assert!(!folder.join("one").exists());
        cgroups.remove();
        assert!(!folder.exists());
    }
}

//! Memory limits, process limits, CPU weights and freezing through cgroups (v1, v2 or a hybrid of both).
//!
//! Only v2 freezes. A process in the v1 freezer does not die of SIGKILL, so it would outlive a node that is killed together
//! with its reaper, and keep the node's pod or unit from stopping. Without v2, containers are paused with signals.
//!
//! | file | contents |
//! | --- | --- |
//! | `cgroup/hierarchy.rs` | the mounted hierarchies |
//! | `cgroup/delegation.rs` | whether the node may manage its v2 group |
//! | `cgroup/unified.rs` | the node's groups in v2 |
//! | `cgroup/group.rs` | one sandbox's groups |
//! | `cgroup/counters.rs` | measuring a running container |
//! | `cgroup/resize.rs` | measuring a paused sandbox and changing its limit |
//! | `cgroup/cleanup.rs` | killing and removal |

mod cleanup;
mod counters;
mod delegation;
mod group;
mod hierarchy;
mod resize;
mod unified;

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use parking_lot::Mutex;

pub(crate) use self::{
    cleanup::{remove_leftovers, remove_nearby_leftovers, remove_parents},
    counters::Counters,
    group::Cgroup,
};
use self::{
    delegation::Obstacle,
    hierarchy::Hierarchy,
    unified::{Claim, Leaf, Placement},
};
use crate::spec::PIDS_LIMIT;

/// The controllers in use. The freezer is part of every v2 group instead.
const CONTROLLERS: [&str; 3] = ["memory", "pids", "cpu"];

/// The CPU shares of an ordinary process or group.
const DEFAULT_SHARES: u32 = 1024;

/// Combined CPU shares of all containers in v1, per core. With the default, a hundred containers would share the CPU time of
/// one node thread and stall during compaction.
const V1_SHARES_PER_CORE: u32 = 4096;

/// How the warnings about the cgroup in which the node was started begin.
const NO_MEMORY_GROUP: &str = "no writable memory cgroup";
const NO_CPU_GROUP: &str = "no cpu or pids cgroup";
const OUTSIDE: &str = "actions run outside the node's cgroup";

/// Whether a sandbox host's `warning` depends on the cgroup of this process, so that it may not hold for another.
pub fn is_about_own_cgroup(warning: &str) -> bool {
    [NO_MEMORY_GROUP, NO_CPU_GROUP, OUTSIDE].iter().any(|beginning| warning.contains(beginning))
}

/// The node's parent cgroups, under which container cgroups are created.
#[derive(Debug, Default)]
pub(crate) struct Cgroups {
    memory: Option<Controller>,
    pids: Option<Controller>,
    cpu: Option<Controller>,
    freezer: Option<Controller>,
    /// Folders of this node, without repetition.
    folders: Vec<PathBuf>,
    /// The process limit of all containers together.
    max_tasks: Option<u64>,
    leaf: Option<Leaf>,
    placement: Placement,
    /// Explains a missing `memory`, or [`Placement::Outside`].
    obstacle: Obstacle,
    /// Keeps a container out of a parent that is being recreated.
    creating: Mutex<()>,
}

#[derive(Debug, Clone)]
struct Controller {
    version: Version,
    folder: PathBuf,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Version {
    V1,
    V2,
}

impl Cgroups {
    /// Creates a parent cgroup named `node` in each hierarchy, skipping those that are not writable. In a delegated v2 group
    /// this moves the process into a child group until [`Cgroups::remove`].
    pub(crate) fn find(node: &str) -> Self {
        let memberships = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let hierarchies = Hierarchy::mounted();
        let mut found = Self::default();
        for hierarchy in &hierarchies {
            found.claim_v1(hierarchy, &memberships, node);
        }
        found.claim_v2(&hierarchies, &memberships, node);
        found.max_tasks = found.pids.as_ref().map(combined_pids);
        found.limit_parents();
        found
    }

    fn limit_parents(&self) {
        if let Some(cpu) = &self.cpu
            && let Err(error) = cpu.set_weight(combined_shares(cpu.version, self.placement))
        {
            tracing::warn!(
                %error,
                "failed to set the cgroup CPU weight; all containers share the weight of one process"
            );
        }
        if let Some(pids) = &self.pids
            && let Err(error) = fs::write(pids.folder.join("pids.max"), combined_pids(pids).to_string())
        {
            tracing::warn!(
                %error,
                "failed to set pids.max; the total number of container processes is unlimited"
            );
        }
    }

    /// Recreates the parents that somebody has removed while they were empty.
    fn restore_parents(&self) -> io::Result<()> {
        for folder in self.folders.iter().filter(|folder| !folder.exists()) {
            fs::create_dir(folder)?;
            for (name, controller) in CONTROLLERS.into_iter().zip([&self.memory, &self.pids, &self.cpu]) {
                if controller.as_ref().is_some_and(|it| it.version == Version::V2 && it.folder == *folder) {
                    // No container may start in a parent that cannot limit it.
                    unified::enable(folder, name).inspect_err(|_| drop(fs::remove_dir(folder)))?;
                }
            }
            tracing::warn!(folder = %folder.display(), "recreated a cgroup that had been removed");
            if self.folders.iter().all(|folder| folder.exists()) {
                self.limit_parents();
            }
        }
        Ok(())
    }

    /// The parent groups, one per hierarchy.
    pub(crate) fn parents(&self) -> &[PathBuf] {
        &self.folders
    }

    fn claim_v1(&mut self, hierarchy: &Hierarchy, memberships: &str, node: &str) {
        let controllers: Vec<_> =
            CONTROLLERS.into_iter().filter(|name| hierarchy.has_v1(name) && self.slot(name).is_none()).collect();
        if controllers.is_empty() {
            return;
        }
        let parents = hierarchy.own_group(memberships).into_iter().chain([hierarchy.mount.clone()]);
        if let Some(folder) = parents.map(|parent| parent.join(node)).find(|folder| create_v1(folder).is_ok()) {
            self.keep(Version::V1, folder, &controllers);
        }
    }

    /// Takes from v2 what v1 does not provide.
    fn claim_v2(&mut self, hierarchies: &[Hierarchy], memberships: &str, node: &str) {
        let in_v1 = |name: &str| hierarchies.iter().any(|hierarchy| hierarchy.has_v1(name));
        let wanted: Vec<_> = CONTROLLERS.into_iter().filter(|name| !in_v1(name)).collect();
        let mut mounts = hierarchies.iter().filter(|hierarchy| hierarchy.version == Version::V2);
        let own = mounts.find_map(|hierarchy| Some((&hierarchy.mount, hierarchy.own_group(memberships)?)));
        if let Some((mount, own)) = own {
            self.obstacle = match Claim::make(mount, &own, node, &wanted) {
                Ok(claim) => {
                    self.keep(Version::V2, claim.folder, &claim.controllers);
                    (self.leaf, self.placement) = (claim.leaf, claim.placement);
                    claim.obstacle
                }
                Err(obstacle) => obstacle,
            };
        }
        if in_v1("memory") {
            self.obstacle = Obstacle::V1;
        }
    }

    fn keep(&mut self, version: Version, folder: PathBuf, controllers: &[&str]) {
        for name in controllers {
            self.slot(name).get_or_insert_with(|| Controller { version, folder: folder.clone() });
        }
        self.folders.push(folder);
    }

    /// The field for one of [`CONTROLLERS`], or for the freezer.
    fn slot(&mut self, name: &str) -> &mut Option<Controller> {
        match name {
            "memory" => &mut self.memory,
            "pids" => &mut self.pids,
            "cpu" => &mut self.cpu,
            _ => &mut self.freezer,
        }
    }

    /// How many groups like `group` the process limit allows. A fifth of it stays free for running containers.
    pub(crate) fn max_groups_like(&self, group: &Cgroup) -> u64 {
        self.max_tasks.zip(group.tasks()).map_or(u64::MAX, |(limit, tasks)| limit / 5 * 4 / tasks.max(1))
    }

    pub(crate) fn limits_memory(&self) -> bool {
        self.memory.is_some()
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        let Some(memory) = &self.memory else {
            let remedy = self.obstacle.remedy();
            return vec![format!("{NO_MEMORY_GROUP}, so memory limits are enforced only by polling: {remedy}")];
        };
        let mut warnings = Vec::new();
        let swap_limit = if memory.version == Version::V1 { "memory.memsw.limit_in_bytes" } else { "memory.swap.max" };
        let has_swap = || fs::read_to_string("/proc/swaps").is_ok_and(|table| table.lines().count() > 1);
        if memory.folder.exists() && !memory.folder.join(swap_limit).exists() && has_swap() {
            let text = "actions can exceed their memory limit by swapping: boot with swapaccount=1, or turn swap off";
            warnings.push(text.to_owned());
        }
        if memory.version == Version::V2 && (self.cpu.is_none() || self.pids.is_none()) {
            warnings.push(format!(
                "{NO_CPU_GROUP}, so busy actions can starve the node: delegate both controllers (Delegate=yes, for a \
                 user service also in user@.service)"
            ));
        }
        if self.placement == Placement::Outside {
            warnings.push(format!("{OUTSIDE}, whose limits and accounting miss them: {}", self.obstacle.remedy()));
        }
        warnings
    }

    /// Makes the groups `name`, without a memory limit yet.
    pub(crate) fn create(&self, name: &str) -> io::Result<Cgroup> {
        let _creating = self.creating.lock();
        self.restore_parents()?;
        let own = |controller: &Option<Controller>| {
            controller
                .as_ref()
                .map(|controller| Controller { version: controller.version, folder: controller.folder.join(name) })
        };
        let mut group = Cgroup {
            memory_events: None,
            memory: own(&self.memory),
            cpu: own(&self.cpu),
            freezer: own(&self.freezer).map(|freezer| freezer.folder),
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
        group.open_memory_events().inspect_err(|_| group.remove())?;
        Ok(group)
    }

    /// Removes the node's own folders; called when no sandbox is left.
    pub(crate) fn remove(&self) {
        for folder in &self.folders {
            cleanup::remove_folder(folder, Duration::from_millis(500));
        }
        self.leaf.iter().for_each(Leaf::leave);
    }
}

impl Controller {
    /// Sets the CPU weight relative to sibling cgroups and processes.
    fn set_weight(&self, shares: u32) -> io::Result<()> {
        match self.version {
            Version::V1 => fs::write(self.folder.join("cpu.shares"), shares.clamp(2, 262_144).to_string()),
            Version::V2 => fs::write(self.folder.join("cpu.weight"), weight(shares).to_string()),
        }
    }
}

/// Converts v1 shares to a v2 weight as the kernel scales them, which preserves the default and all ratios.
fn weight(shares: u32) -> u64 {
    (u64::from(shares) * 100 / u64::from(DEFAULT_SHARES)).clamp(1, 10_000)
}

/// The CPU shares of all containers together.
fn combined_shares(version: Version, placement: Placement) -> u32 {
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
    match version {
        Version::V1 => cores.saturating_mul(V1_SHARES_PER_CORE),
        // In the root group, each of the node's threads competes separately.
        Version::V2 if placement == Placement::BesideNode => cores.saturating_mul(DEFAULT_SHARES),
        // Equal to the node's leaf or slice, which can therefore get half of the CPU time however busy the actions are.
        Version::V2 => DEFAULT_SHARES,
    }
}

/// The process limit of all containers together: half of what the host, or a unit's `TasksMax=`, allows. Otherwise
/// containers within their own limits could leave the node unable to start a thread.
fn combined_pids(pids: &Controller) -> u64 {
    let host = ["pid_max", "threads-max"].map(|file| Path::new("/proc/sys/kernel").join(file));
    let ancestors = pids.folder.ancestors().skip(1).filter(|_| pids.version == Version::V2);
    let files = host.into_iter().chain(ancestors.map(|folder| folder.join("pids.max")));
    files.filter_map(|file| fs::read_to_string(file).ok()?.trim().parse::<u64>().ok()).min().unwrap_or(32_768) / 2
}

/// Creates a v1 group and checks that its children would accept processes.
fn create_v1(folder: &Path) -> io::Result<()> {
    if !folder.exists() {
        fs::create_dir(folder)?;
    }
    let probe = folder.join("probe");
    fs::create_dir(&probe)?;
    let usable = fs::OpenOptions::new().write(true).open(probe.join("cgroup.procs")).map(drop);
    let _ = fs::remove_dir(&probe);
    usable.inspect_err(|_| drop(fs::remove_dir(folder)))
}

/// The process ids in a group, without those in its children.
fn members(folder: &Path) -> Vec<i32> {
    let listed = fs::read_to_string(folder.join("cgroup.procs")).unwrap_or_default();
    listed.lines().filter_map(|line| line.parse().ok()).collect()
}

fn write_if_exists(file: &Path, text: &str) -> io::Result<()> {
    if file.exists() { fs::write(file, text) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weights_keep_the_default_and_the_ratios_of_shares() {
        assert_eq!([0, 2, 512, 1024, 2048, 102_400, u32::MAX].map(weight), [1, 1, 50, 100, 200, 10_000, 10_000]);
    }

    /// Uses no controllers, so it also runs on a hybrid host. `cluster-tests/tests/it/systemd.rs` tests the rest of v2.
    #[test]
    fn version_2_freezes_kills_and_removes() {
        let memberships = fs::read_to_string("/proc/self/cgroup").unwrap();
        let node = format!("whisp-test-{}", std::process::id());
        let mut mounts = Hierarchy::mounted().into_iter().filter(|hierarchy| hierarchy.version == Version::V2);
        let Some(claim) = mounts.find_map(|it| Claim::make(&it.mount, &it.own_group(&memberships)?, &node, &[]).ok())
        else {
            whisp_testkit::skip("cgroup v2 is not mounted or not writable");
            return;
        };
        assert_eq!(claim.controllers, ["freezer"]);
        let folder = claim.folder;
        let mut cgroups = Cgroups::default();
        cgroups.keep(Version::V2, folder.clone(), &claim.controllers);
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

//! The mounted cgroup hierarchies, and this process's place in each.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::Version;

#[derive(Debug)]
pub(super) struct Hierarchy {
    pub(super) version: Version,
    pub(super) mount: PathBuf,
    /// The group that is visible at `mount`. A container without a cgroup namespace sees only its own.
    root: PathBuf,
    /// The mount options, which in v1 include the controllers.
    options: Vec<String>,
}

impl Hierarchy {
    pub(super) fn mounted() -> Vec<Self> {
        fs::read_to_string("/proc/self/mountinfo").unwrap_or_default().lines().filter_map(Self::parse).collect()
    }

    fn parse(line: &str) -> Option<Self> {
        let (mount, file_system) = line.split_once(" - ")?;
        let (mut mount, mut file_system) = (mount.split(' '), file_system.split(' '));
        let version = match file_system.next()? {
            "cgroup" => Version::V1,
            "cgroup2" => Version::V2,
            _ => return None,
        };
        let options = file_system.nth(1)?.split(',').map(str::to_owned).collect();
        // Unit names contain backslashes, which `mountinfo` escapes.
        let path = |text: &str| PathBuf::from(text.replace(r"\040", " ").replace(r"\134", r"\"));
        Some(Self { version, root: path(mount.nth(3)?), mount: path(mount.next()?), options })
    }

    /// Whether this is the v1 hierarchy of `controller`.
    pub(super) fn has_v1(&self, controller: &str) -> bool {
        self.version == Version::V1 && self.options.iter().any(|option| option == controller)
    }

    /// The directory of this process's group, given the contents of `/proc/self/cgroup`. `None` if the group is not below
    /// this mount.
    pub(super) fn own_group(&self, memberships: &str) -> Option<PathBuf> {
        let path = memberships.lines().find_map(|line| {
            let mut fields = line.splitn(3, ':').skip(1);
            let (names, path) = (fields.next()?, fields.next()?);
            let matches = match self.version {
                Version::V1 => names.split(',').any(|name| self.has_v1(name)),
                Version::V2 => names.is_empty(),
            };
            matches.then_some(Path::new(path))
        })?;
        let below = path.strip_prefix(&self.root).ok().filter(|below| !below.starts_with(".."))?;
        Some(self.mount.components().chain(below.components()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_group_is_found_below_its_mount() {
        let v1 = |options: &str| format!("31 24 0:27 / /cg rw shared:3 - cgroup cgroup rw,{options}");
        let v2 = |root: &str| format!("31 24 0:27 {root} /cg rw - cgroup2 cgroup2 rw,nsdelegate");
        let hybrid = "4:memory:/a/b\n2:cpu,cpuacct:/\n0::/user.slice\n";
        for (mount, memberships, expected) in [
            (v1("memory"), hybrid, Some("/cg/a/b")),
            (v1("cpu,cpuacct"), hybrid, Some("/cg")),
            (v1("pids"), hybrid, None),
            (v2("/"), hybrid, Some("/cg/user.slice")),
            (v2("/docker/1"), "0::/docker/1/a\n", Some("/cg/a")),
            (v2(r"/a\134x2db.scope"), "0::/a\\x2db.scope\n", Some("/cg")),
            (v2("/docker/1"), "0::/docker/12\n", None),
            // The mount or the process is outside the cgroup namespace.
            (v2("/../.."), "0::/\n", None),
            (v2("/"), "0::/../other\n", None),
        ] {
            let found = Hierarchy::parse(&mount).unwrap().own_group(memberships);
            assert_eq!(found.as_deref(), expected.map(Path::new), "{mount}");
        }
        assert!(Hierarchy::parse("25 1 8:1 / / rw - ext4 /dev/vda rw").is_none());
    }
}

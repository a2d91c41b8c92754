//! Replaces a prepared sandbox's root with a container image. Runs in init, before it drops its privileges.
//!
//! The image is untrusted, so init touches its files only after the pivot, and before it attaches `/dev` and `/proc`.
//! Until then no symbolic link can lead anywhere but to another file of the image.

use std::{
    ffi::CString,
    fs::{self, File, Permissions},
    io::{self, Read},
    os::{
        fd::OwnedFd,
        unix::fs::{PermissionsExt, chown},
    },
    path::Path,
};

use rustix::{
    fs::CWD,
    mount::{MountFlags, MoveMountFlags, OpenTreeFlags, mount, move_mount, open_tree},
};
use serde::{Deserialize, Serialize};

use crate::{
    confine,
    control::{Failure, Layer},
    init::failed,
    mounts::CODE_DIR,
    root,
    spec::{SandboxError, User},
    sys,
};

/// The sandbox's own files that cover the image's.
const HOST_FILES: [&str; 2] = ["/etc/hosts", "/etc/resolv.conf"];

const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// The settings of an image that apply to its first process.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ImageProcess {
    /// The image's `User`: empty, or a name or uid with an optional `:group`. It selects the process's user name and
    /// home directory. The uid is always the sandbox's.
    pub user: String,
    /// Absolute; created if missing.
    pub work_dir: String,
}

/// Why an image did not start.
#[derive(Debug, thiserror::Error)]
pub enum ImageStartError {
    /// The image's fault, such as a missing program or user.
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    Sandbox(SandboxError),
}

/// Marks the source of a [`SandboxError::Step`] as the image's fault.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct ImageFault(pub String);

impl From<SandboxError> for ImageStartError {
    fn from(error: SandboxError) -> Self {
        match error {
            SandboxError::Step { step, source } if source.get_ref().is_some_and(|cause| cause.is::<ImageFault>()) => {
                Self::Invalid(format!("failed to {step}: {source}"))
            }
            error => Self::Sandbox(error),
        }
    }
}

/// What init needs to enter an image.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ImageSetup {
    pub process: ImageProcess,
    /// Whether the sandbox has a memory cgroup of its own.
    pub has_cgroup: bool,
}

/// An entry of `/etc/passwd`.
#[derive(Debug, PartialEq, Eq)]
pub struct ImageAccount {
    name: String,
    home: String,
}

impl ImageAccount {
    /// How much of `/etc/passwd` and `/etc/group` is kept.
    pub const MAX_FILE_BYTES: u64 = 1 << 20;

    /// `wanted` is an image's `User`.
    pub fn find(passwd: &[u8], wanted: &str) -> Option<Self> {
        find_account(&String::from_utf8_lossy(passwd), wanted)
    }

    /// The paths of `/etc/passwd` and `/etc/group`, each with a line that gives `user` this account. Lookups return the
    /// first match, so the line belongs at the top.
    pub fn entries(&self, User { uid, gid }: User) -> [(&'static str, String); 2] {
        let Self { name, home } = self;
        [
            ("/etc/passwd", format!("{name}:x:{uid}:{gid}::{home}:/bin/sh\n")),
            ("/etc/group", format!("{name}:x:{gid}:\n")),
        ]
    }
}

/// Pivots into the image that is mounted at [`CODE_DIR`]. Returns the home directory of its user.
pub(crate) fn enter(setup: &ImageSetup, user: User) -> Result<String, Failure> {
    // The payload inherits the score, which it could not set through a read-only `/proc`.
    confine::prefer_as_oom_victim();
    let cgroups = fs::read_to_string("/proc/self/cgroup").ok().filter(|_| setup.has_cgroup);
    let copy = |path| copy_mounts(path).map_err(failed(Layer::Mounts, "copy the sandbox's mounts"));
    let files = HOST_FILES.into_iter().map(copy).collect::<Result<Vec<_>, _>>()?;
    let (devices, processes) = (copy("/dev")?, copy("/proc")?);
    root::switch(Path::new(CODE_DIR)).map_err(failed(Layer::Mounts, "pivot into the image"))?;

    create_directories(&setup.process.work_dir, user)?;
    let home = add_account(&setup.process.user, user)?;
    for (path, file) in HOST_FILES.into_iter().zip(files) {
        let attached = remove(path).and_then(|()| File::create(path)).and_then(|_| attach(&file, path));
        attached.map_err(failed(Layer::Image, &format!("replace {path}")))?;
    }
    // Runtimes such as OpenJ9 otherwise look for a container in `/proc/1/cgroup`, which is hidden. The image may have it.
    let _ = File::create_new("/.dockerenv");
    if let Some(cgroups) = cgroups {
        // Best effort: the limit applies whether or not the runtime can read it.
        let _ = mount_memory_cgroup(&cgroups);
    }
    attach(&devices, "/dev").map_err(failed(Layer::Mounts, "mount /dev in the image"))?;
    // Landlock must allow writes to the whole image, and cannot exempt a directory from that.
    let attached = attach(&processes, "/proc").and_then(|()| sys::make_read_only(Path::new("/proc"), false));
    attached.map_err(failed(Layer::Mounts, "mount /proc in the image"))?;
    Ok(home)
}

fn create_directories(work_dir: &str, user: User) -> Result<(), Failure> {
    // These mount points must not be links.
    for path in ["/dev", "/proc"] {
        if !fs::symlink_metadata(path).is_ok_and(|metadata| metadata.is_dir()) {
            let replaced = remove(path).and_then(|()| fs::create_dir(path));
            replaced.map_err(failed(Layer::Image, &format!("replace {path}")))?;
        }
    }
    for (path, mode) in [("/etc", 0o755), ("/tmp", 0o1777), (work_dir, 0o755)] {
        if !Path::new(path).is_dir() {
            let created = fs::create_dir_all(path)
                .and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode)))
                .and_then(|()| chown(path, Some(user.uid), Some(user.gid)));
            created.map_err(failed(Layer::Image, &format!("create the directory {path}")))?;
        }
    }
    Ok(())
}

/// Gives the sandbox's uid the name and home directory of the image's user, because many runtimes look them up.
fn add_account(wanted: &str, user: User) -> Result<String, Failure> {
    let passwd = read_accounts("/etc/passwd").map_err(failed(Layer::Image, "read /etc/passwd"))?;
    let group = read_accounts("/etc/group").map_err(failed(Layer::Image, "read /etc/group"))?;
    let Some(account) = ImageAccount::find(&passwd, wanted) else {
        let error = io::Error::other("/etc/passwd has no such entry");
        return Err(failed(Layer::Image, &format!("find the user `{wanted}`"))(error));
    };
    for ((path, entry), rest) in account.entries(user).into_iter().zip([passwd, group]) {
        fs::write(path, [entry.as_bytes(), &rest].concat()).map_err(failed(Layer::Image, &format!("write {path}")))?;
    }
    Ok(account.home)
}

fn read_accounts(path: &str) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    match File::open(path) {
        Ok(file) => file.take(ImageAccount::MAX_FILE_BYTES).read_to_end(&mut bytes).map(|_| bytes),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(bytes),
        Err(error) => Err(error),
    }
}

/// As in Docker, a uid needs no entry, but a name does.
fn find_account(passwd: &str, wanted: &str) -> Option<ImageAccount> {
    let wanted = match wanted.split_once(':').map_or(wanted, |(user, _group)| user) {
        "" => "0",
        user => user,
    };
    let account = |name: &str, home: &str| ImageAccount { name: name.to_owned(), home: home.to_owned() };
    let listed = passwd.lines().find_map(|line| match line.split(':').collect::<Vec<_>>()[..] {
        [name, _, uid, _, _, home, ..] if name == wanted || uid == wanted => Some(account(name, home)),
        _ => None,
    });
    listed.or_else(|| match wanted {
        "0" | "root" => Some(account("root", "/")),
        _ => wanted.parse::<u32>().ok().map(|_| account("action", "/")),
    })
}

/// Shows the container its own memory cgroup, read-only, from which runtimes such as the JVM derive their heap size.
/// `cgroups` is the content of `/proc/self/cgroup`.
fn mount_memory_cgroup(cgroups: &str) -> io::Result<()> {
    let mut hierarchies = cgroups.lines().filter_map(|line| line.split(':').nth(1));
    let version_1 = hierarchies.find(|controllers| controllers.split(',').any(|name| name == "memory"));
    // A mount shows only the subtree of the cgroup namespace.
    sys::unshare_cgroups()?;
    fs::create_dir_all(CGROUP_ROOT)?;
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    let Some(controllers) = version_1 else {
        return Ok(mount("cgroup2", CGROUP_ROOT, "cgroup2", flags | MountFlags::RDONLY, None)?);
    };
    // .NET and OpenJ9 recognize v1 by this tmpfs.
    mount("tmpfs", CGROUP_ROOT, "tmpfs", flags, Some(c"mode=0755,size=4k"))?;
    let path = Path::new(CGROUP_ROOT).join("memory");
    fs::create_dir(&path)?;
    sys::make_read_only(Path::new(CGROUP_ROOT), false)?;
    Ok(mount("cgroup", &path, "cgroup", flags | MountFlags::RDONLY, Some(CString::new(controllers)?.as_c_str()))?)
}

/// A detached copy of the mounts at and below `path`.
fn copy_mounts(path: &str) -> io::Result<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_RECURSIVE;
    Ok(open_tree(CWD, path, flags)?)
}

fn attach(tree: &OwnedFd, mount_point: &str) -> io::Result<()> {
    Ok(move_mount(tree, "", CWD, mount_point, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?)
}

/// Removes a file or link, if it exists.
fn remove(path: &str) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_found_by_name_or_uid() {
        let passwd = "root:x:0:0:root:/root:/bin/sh\nbroken\napp:x:1001:1001::/home/app:/bin/sh\n";
        for (passwd, wanted, expected) in [
            (passwd, "", Some(("root", "/root"))),
            (passwd, "app", Some(("app", "/home/app"))),
            (passwd, "1001:50", Some(("app", "/home/app"))),
            (passwd, "app:staff", Some(("app", "/home/app"))),
            (passwd, "7", Some(("action", "/"))),
            (passwd, "broken", None),
            ("", "", Some(("root", "/"))),
            ("", "app", None),
        ] {
            let expected = expected.map(|(name, home)| ImageAccount { name: name.to_owned(), home: home.to_owned() });
            assert_eq!(find_account(passwd, wanted), expected, "{wanted}");
        }
    }
}

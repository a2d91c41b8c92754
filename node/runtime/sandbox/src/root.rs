//! Builds the sandbox's root file system from read-only bind mounts on an empty tmpfs, then pivots into it.
//!
//! Runs as PID 1 in a new mount namespace, while the host's files are still there.

use std::{
    ffi::CStr,
    fs,
    io::{self, Write},
    os::{
        fd::OwnedFd,
        unix::{
            ffi::OsStrExt,
            fs::{DirBuilderExt, PermissionsExt, symlink},
        },
    },
    path::{Path, PathBuf},
};

use rustix::mount::{
    MountFlags, MountPropagationFlags, MoveMountFlags, UnmountFlags, mount, mount_bind_recursive, mount_change,
    mount_remount, move_mount, unmount,
};

use crate::{
    control::Setup,
    mounts::CODE_DIR,
    spec::{ReadOnlyPath, User, WORK_DIR},
    sys,
};

/// Folders of the system; absent ones are left out and links stay links.
const SYSTEM: [&str; 8] = ["/usr", "/bin", "/sbin", "/lib", "/lib32", "/lib64", "/libx32", "/nix/store"];

/// Host configuration that programs need: the dynamic linker, time zones, name services, and the CA stores of Debian,
/// Red Hat, SUSE and Alpine, and what Debian's Chromium and R read at their start. None of it is secret, which is why
/// R's `*.site` files are absent.
const ETC: &[&str] = &[
    "/etc/ld.so.cache",
    "/etc/ld.so.conf",
    "/etc/ld.so.conf.d",
    "/etc/alternatives",
    "/etc/localtime",
    "/etc/timezone",
    "/etc/zoneinfo",
    "/etc/os-release",
    "/etc/nsswitch.conf",
    "/etc/host.conf",
    "/etc/gai.conf",
    "/etc/protocols",
    "/etc/services",
    "/etc/mime.types",
    "/etc/ssl/certs",
    "/etc/ssl/openssl.cnf",
    "/etc/ssl/cert.pem",
    "/etc/ca-certificates",
    "/etc/pki/ca-trust/extracted",
    "/etc/pki/tls/certs",
    "/etc/pki/tls/cert.pem",
    "/etc/pki/tls/openssl.cnf",
    "/etc/ssl/ca-bundle.pem",
    "/var/lib/ca-certificates",
    "/etc/crypto-policies",
    "/etc/fonts",
    "/etc/chromium.d",
    "/etc/R/Renviron",
    "/etc/R/ldpaths",
    "/etc/R/Makeconf",
    "/etc/R/repositories",
];

/// `tty` opens only a pseudo-terminal of the container, because payloads start in a new session.
const DEVICES: [&str; 6] = ["null", "zero", "full", "random", "urandom", "tty"];

/// Options of the private `/dev/pts`. The limit keeps one container from using up the host's pseudo-terminals.
const PTS_OPTIONS: &CStr = c"newinstance,ptmxmode=0666,mode=0620,max=32";

/// The stock Node.js libraries and the state client. Linked at `/node_modules` as in OpenWhisk's images, where `import`
/// finds them too.
const NODE_MODULES: &str = "/whisp/node_modules";

const HOSTS: &str = "127.0.0.1 localhost\n::1 localhost ip6-localhost\n";

/// Files in `/proc` that expose the host's kernel state or keys.
const MASKED: [&str; 7] = [
    "/proc/kcore",
    "/proc/keys",
    "/proc/key-users",
    "/proc/kallsyms",
    "/proc/timer_list",
    "/proc/sysrq-trigger",
    "/proc/slabinfo",
];

/// Parts of `/proc` that configure the host. They are owned by the host's root and are also mounted read-only.
const READ_ONLY_PROC: [&str; 5] = ["/proc/sys", "/proc/irq", "/proc/bus", "/proc/fs", "/proc/acpi"];

/// The writable directories that a scratch disk can hold: their name on it, mount point and mode. `/tmp` is last,
/// because it hides the file system's root.
pub(crate) const ON_DISK: [(&str, &str, u32); 2] = [("action", WORK_DIR, 0o700), ("tmp", "/tmp", 0o1777)];

/// Size of the scratch tmpfs until the sandbox is assigned to a container.
const INITIAL_SCRATCH: u64 = 1 << 20;

type Step = (&'static str, io::Error);

/// What init keeps of the root that it built.
pub(crate) struct Root {
    /// A detached `/proc` mount through which the node can see all of the sandbox's processes.
    pub processes: OwnedFd,
    /// A writable descriptor of `/etc/hosts`, which is mounted read-only.
    pub hosts: fs::File,
}

/// Builds the root and pivots into it. Afterwards only the mounted host paths are reachable.
pub(crate) fn enter(setup: &Setup) -> Result<Root, Step> {
    let root = setup.mount_point.as_path();
    mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)
        .map_err(at("make the mounts private"))?;
    let flags = MountFlags::NOSUID | MountFlags::NODEV;
    mount("tmpfs", root, "tmpfs", flags, Some(c"mode=0755,size=1m")).map_err(at("mount the root"))?;
    for path in SYSTEM {
        system(root, Path::new(path)).map_err(at("mount system directories"))?;
    }
    for path in ETC {
        if Path::new(path).exists() {
            bind_read_only(root, &ReadOnlyPath::same(path)).map_err(at("mount files from /etc"))?;
        }
    }
    // An interpreter that was uninstalled while the node runs must not break the other kinds.
    for entry in setup.read_only.iter().filter(|entry| !matches!(entry.host.try_exists(), Ok(false))) {
        bind_read_only(root, entry).map_err(at("mount the configured read-only paths"))?;
    }
    etc(root, setup).map_err(at("write /etc"))?;
    devices(root).map_err(at("create /dev"))?;
    symlink(NODE_MODULES, root.join("node_modules")).map_err(at("link the stock libraries"))?;
    link_app_dir(root).map_err(at("link the code directory"))?;
    let hosts = scratch(root, setup.user).map_err(at("create the scratch directories"))?;
    let processes = proc(root).map_err(at("mount /proc"))?;
    switch(root).map_err(at("pivot to the new root"))?;
    for path in MASKED {
        if Path::new(path).exists() {
            mount_bind_recursive("/dev/null", path).map_err(at("mask parts of /proc"))?;
        }
    }
    for path in READ_ONLY_PROC {
        if Path::new(path).exists() {
            mount_bind_recursive(path, path).map_err(at("make parts of /proc read-only"))?;
            sys::make_read_only(Path::new(path), true).map_err(|error| ("make parts of /proc read-only", error))?;
        }
    }
    sys::make_read_only(Path::new("/"), false).map_err(|error| ("make the root read-only", error))?;
    Ok(Root { processes, hosts })
}

/// The host's paths that every sandbox sees, whatever its configuration.
pub fn system_paths() -> impl Iterator<Item = &'static Path> {
    SYSTEM.into_iter().chain(ETC.iter().copied()).map(Path::new)
}

/// Sets the host name and makes it resolve.
pub(crate) fn set_host_name(mut hosts: fs::File, name: &str) -> io::Result<()> {
    let name = &name.as_bytes()[..name.len().min(63)];
    rustix::system::sethostname(name)?;
    hosts.write_all(&[b"127.0.0.1 ", name, b"\n"].concat())
}

/// Covers the directories of [`ON_DISK`] with those of the detached mount `disk`.
pub(crate) fn attach_disk(disk: &OwnedFd) -> io::Result<()> {
    move_mount(disk, "", rustix::fs::CWD, "/tmp", MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
    for (name, mount_point, _) in ON_DISK {
        mount_bind_recursive(Path::new("/tmp").join(name), mount_point)?;
    }
    Ok(())
}

/// Changes how much the container may store in memory.
pub(crate) fn resize_scratch(bytes: u64) -> io::Result<()> {
    // One inode costs about a page of the kernel's memory, which counts too; more files than pages are of no use.
    let options = format!("size={bytes},nr_inodes={}", (bytes / 4096).max(1024));
    let options = std::ffi::CString::new(options).map_err(io::Error::other)?;
    Ok(mount_remount("/dev/shm", MountFlags::NOSUID | MountFlags::NODEV, options.as_c_str())?)
}

fn at<E: Into<io::Error>>(step: &'static str) -> impl FnOnce(E) -> Step {
    move |error| (step, error.into())
}

/// `path` of the host, at the same place below `root`.
fn below(root: &Path, path: &Path) -> PathBuf {
    root.join(path.strip_prefix("/").unwrap_or(path))
}

fn make_folders(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o755).create(path)
}

/// A merged-usr system has links at its top, such as `/bin` -> `usr/bin`.
fn system(root: &Path, path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_symlink() => symlink(fs::read_link(path)?, below(root, path)),
        Ok(_) => bind_read_only(root, &ReadOnlyPath::same(path)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Projects written for Heroku or Railpack expect their files in `/app`. A configured read-only path takes precedence.
fn link_app_dir(root: &Path) -> io::Result<()> {
    match symlink(CODE_DIR, root.join("app")) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        outcome => outcome,
    }
}

fn bind_read_only(root: &Path, entry: &ReadOnlyPath) -> io::Result<()> {
    let mount_point = below(root, &entry.inside);
    let describe = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", entry.host.display()));
    if entry.inside.components().any(|part| part.as_os_str().as_bytes() == b"..") {
        return Err(describe(io::ErrorKind::InvalidInput.into()));
    }
    let metadata = fs::metadata(&entry.host).map_err(describe)?;
    if metadata.is_dir() {
        make_folders(&mount_point)?;
    } else {
        make_folders(mount_point.parent().unwrap_or(root))?;
        // The file may already exist under an earlier bind mount, which is read-only by now.
        if !mount_point.exists() {
            fs::File::create(&mount_point)?;
        }
    }
    mount_bind_recursive(&entry.host, &mount_point).map_err(|error| describe(error.into()))?;
    sys::make_read_only(&mount_point, true).map_err(describe)
}

fn etc(root: &Path, setup: &Setup) -> io::Result<()> {
    let User { uid, gid } = setup.user;
    let folder = root.join("etc");
    make_folders(&folder)?;
    let passwd = format!(
        "root:x:0:0:root:/:/bin/sh\naction:x:{uid}:{gid}:action:{WORK_DIR}:/bin/sh\nnobody:x:65534:65534:nobody:/nonexistent:/bin/false\n"
    );
    for (name, content) in [
        ("passwd", passwd.as_str()),
        ("group", &format!("root:x:0:\naction:x:{gid}:\nnogroup:x:65534:\n")),
        // A mount point; see `scratch`.
        ("hosts", ""),
        ("resolv.conf", &setup.resolv_conf),
    ] {
        fs::write(folder.join(name), content)?;
    }
    if !folder.join("nsswitch.conf").exists() {
        fs::write(folder.join("nsswitch.conf"), "hosts: files dns\n")?;
    }
    Ok(())
}

fn devices(root: &Path) -> io::Result<()> {
    let folder = root.join("dev");
    make_folders(&folder.join("shm"))?;
    for name in DEVICES {
        // Bound, not made: `mknod` is refused in a user namespace.
        let mount_point = folder.join(name);
        fs::File::create(&mount_point)?;
        mount_bind_recursive(Path::new("/dev").join(name), &mount_point)?;
    }
    make_folders(&folder.join("pts"))?;
    mount("devpts", folder.join("pts"), "devpts", MountFlags::NOSUID | MountFlags::NOEXEC, Some(PTS_OPTIONS))?;
    for (name, target) in [
        ("ptmx", "pts/ptmx"),
        ("fd", "/proc/self/fd"),
        ("stdin", "/proc/self/fd/0"),
        ("stdout", "/proc/self/fd/1"),
        ("stderr", "/proc/self/fd/2"),
    ] {
        symlink(target, folder.join(name))?;
    }
    Ok(())
}

/// Mounts one tmpfs for all writable directories, so that they share a size limit.
///
/// Returns the open `/etc/hosts`. It is stored on this tmpfs because the host name is added after the root has become
/// read-only.
fn scratch(root: &Path, user: User) -> io::Result<fs::File> {
    let whole = root.join("tmp");
    make_folders(&whole)?;
    let options = std::ffi::CString::new(format!("mode=0755,size={INITIAL_SCRATCH}")).map_err(io::Error::other)?;
    mount("tmpfs", &whole, "tmpfs", MountFlags::NOSUID | MountFlags::NODEV, Some(options.as_c_str()))?;
    let mut hosts = fs::File::create(whole.join("hosts"))?;
    hosts.write_all(HOSTS.as_bytes())?;
    bind_read_only(root, &ReadOnlyPath { host: whole.join("hosts"), inside: "/etc/hosts".into() })?;
    for (name, mount_point, mode) in [("shm", "/dev/shm", 0o1777)].into_iter().chain(ON_DISK) {
        let part = whole.join(name);
        fs::create_dir(&part)?;
        fs::set_permissions(&part, fs::Permissions::from_mode(mode))?;
        std::os::unix::fs::chown(&part, Some(user.uid), Some(user.gid))?;
        let mount_point = below(root, Path::new(mount_point));
        make_folders(&mount_point)?;
        // The last bind mount, `/tmp`, hides the root of the tmpfs.
        mount_bind_recursive(&part, &mount_point)?;
    }
    for folder in ["run", "var", "home", "root"] {
        make_folders(&root.join(folder))?;
    }
    symlink("/tmp", root.join("var/tmp"))?;
    Ok(hosts)
}

/// Mounts `/proc` with `hidepid` to hide init. Returns a second, unfiltered mount for the node.
fn proc(root: &Path) -> io::Result<OwnedFd> {
    let mount_point = root.join("proc");
    make_folders(&mount_point)?;
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    mount("proc", &mount_point, "proc", flags, None)?;
    let processes = fs::File::open(&mount_point)?;
    unmount(&mount_point, UnmountFlags::DETACH)?;
    mount("proc", &mount_point, "proc", flags, Some(c"hidepid=2"))?;
    Ok(processes.into())
}

/// Makes the mount at `root` the root, and detaches the previous one.
pub(crate) fn switch(root: &Path) -> io::Result<()> {
    std::env::set_current_dir(root)?;
    // The old root lands on top of the new one and is taken away from there.
    rustix::process::pivot_root(".", ".")?;
    unmount(".", UnmountFlags::DETACH)?;
    std::env::set_current_dir("/")
}

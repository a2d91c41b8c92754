//! A machine of the test's own, as far as network and mounts go: whatever it listens on, mounts or configures there is
//! nobody else's, and gone with it.

use std::{
    fs::File,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    os::fd::AsRawFd,
    panic::resume_unwind,
    path::PathBuf,
    process::Command,
    thread,
};

use rustix::{
    fs::FallocateFlags,
    mount::{MountFlags, MountPropagationFlags, mount, mount_change},
    thread::{UnshareFlags, unshare_unsafe},
};
use whisp_testkit::host;

/// Another machine's address, on a network meant for documentation (RFC 5737).
pub const OUTSIDE: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 2);
/// This machine's address on that network.
pub const HERE: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 1);
/// Where clouds answer questions about a machine, its credentials among them.
pub const METADATA: Ipv4Addr = Ipv4Addr::new(169, 254, 169, 254);

/// Runs `test` in a thread with network, mount and IPC namespaces of its own, which all processes and threads
/// started there share. It has loopback, with [`METADATA`] as one of its addresses, an empty `/run`, and a link to
/// another machine, [`OUTSIDE`]. Skips the test unless it [is privileged](host::is_privileged).
///
/// # Panics
/// If `test` does, or the namespaces cannot be made.
pub fn own(test: impl FnOnce() + Send + 'static) {
    if !host::require_privileges() {
        return;
    }
    let done = thread::spawn(|| {
        // SAFETY: the flags change what later calls of this thread refer to; no memory or descriptor table is split off.
        unsafe { unshare_unsafe(UnshareFlags::NEWNET | UnshareFlags::NEWNS | UnshareFlags::NEWIPC) }
            .expect("root may have namespaces");
        mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC).expect("mounts can be private");
        mount("none", "/run", "tmpfs", MountFlags::empty(), c"mode=755").expect("a tmpfs can be mounted");
        run("ip", &["link", "set", "lo", "up"]);
        run("ip", &["address", "add", "169.254.169.254/32", "dev", "lo"]);
        // `ip` and `iptables` keep locks there.
        std::fs::create_dir_all("/run/lock").expect("a tmpfs takes folders");
        test();
    })
    .join();
    if let Err(panic) = done {
        resume_unwind(panic);
    }
}

/// Like [`own`], for a test that makes a [`Disk`]. Also skips it without loop devices.
pub fn own_with_disks(test: impl FnOnce() + Send + 'static) {
    if host::require_loop_devices() {
        own(test);
    }
}

/// Makes the other machine, and returns a listener on it. Call it from within [`own`], once.
///
/// # Panics
/// If it cannot be made.
pub fn outside() -> TcpListener {
    let (made, ready) = std::sync::mpsc::channel();
    let (linked, link) = std::sync::mpsc::channel();
    let other = thread::spawn(move || {
        // SAFETY: as above.
        unsafe { unshare_unsafe(UnshareFlags::NEWNET) }.expect("root may have namespaces");
        made.send(rustix::thread::gettid()).expect("the caller waits");
        link.recv().expect("the caller makes the link");
        run("ip", &["address", "add", &format!("{OUTSIDE}/24"), "dev", "outside1"]);
        run("ip", &["link", "set", "outside1", "up"]);
        run("ip", &["link", "set", "lo", "up"]);
        // The listener keeps the namespace.
        TcpListener::bind(SocketAddr::from((OUTSIDE, 0))).expect("the address was just added")
    });
    let thread_id = ready.recv().expect("the other thread says so").as_raw_nonzero().to_string();
    run("ip", &["link", "add", "outside0", "type", "veth", "peer", "name", "outside1", "netns", &thread_id]);
    run("ip", &["address", "add", &format!("{HERE}/24"), "dev", "outside0"]);
    run("ip", &["link", "set", "outside0", "up"]);
    run("ip", &["route", "add", "default", "via", &OUTSIDE.to_string()]);
    linked.send(()).expect("the other thread waits");
    other.join().expect("the other machine could be made")
}

/// A disk of the test's own. Its power can be cut: then all is gone that was not synced. Call it from within
/// [`own_with_disks`].
pub struct Disk {
    folder: tempfile::TempDir,
}

impl Disk {
    /// An ext4 file system of `megabytes`.
    ///
    /// # Panics
    /// If it cannot be made: that takes loop devices.
    pub fn new(megabytes: u32) -> Self {
        let disk = Self::unmounted();
        run("truncate", &["-s", &format!("{megabytes}M"), &disk.image()]);
        run("mkfs.ext4", &["-q", &disk.image()]);
        disk.mount();
        disk
    }

    /// A tmpfs of `megabytes`, whose fsyncs do not wait for other disks. It needs no loop device, and has no power to cut.
    pub(crate) fn in_memory(megabytes: u32) -> Self {
        let disk = Self::unmounted();
        let options = format!("size={megabytes}m,mode=755");
        run("mount", &["-t", "tmpfs", "-o", &options, "disk", &disk.path().to_string_lossy()]);
        disk
    }

    fn unmounted() -> Self {
        let folder = tempfile::Builder::new().prefix("whisp-disk-").tempdir().expect("a folder in the temporary one");
        let disk = Self { folder };
        std::fs::create_dir(disk.path()).expect("a folder takes another");
        disk
    }

    /// Where it is mounted.
    pub fn path(&self) -> PathBuf {
        self.folder.path().join("disk")
    }

    fn image(&self) -> String {
        self.folder.path().join("image").to_string_lossy().into_owned()
    }

    /// Others take it, but for a few bytes.
    ///
    /// # Panics
    /// If there is no room for that.
    pub fn fill(&self) {
        const LEFT: u64 = 8 << 20;
        let ballast = File::create(self.ballast()).expect("a disk takes files");
        let stat = rustix::fs::fstatvfs(&ballast).expect("it is mounted");
        let free = stat.f_bavail * stat.f_frsize;
        rustix::fs::fallocate(ballast, FallocateFlags::empty(), 0, free - LEFT).expect("so much is there");
    }

    /// They give it back.
    ///
    /// # Panics
    /// If it was not filled.
    pub fn clear(&self) {
        std::fs::remove_file(self.ballast()).expect("what fills it can be removed");
    }

    fn ballast(&self) -> PathBuf {
        self.path().join("ballast")
    }

    fn mount(&self) {
        run("mount", &["-o", "loop", &self.image(), &self.path().to_string_lossy()]);
    }

    /// Nothing reaches the disk any more, nor what was written and not synced.
    ///
    /// # Panics
    /// If the kernel refuses.
    pub fn cut_power(&self) {
        /// `EXT4_IOC_SHUTDOWN`.
        const SHUTDOWN: libc::Ioctl = 0x8004_587d_u32 as libc::Ioctl;
        // Not even the journal is written.
        let at_once: u32 = 2;
        let root = File::open(self.path()).expect("it is mounted");
        // SAFETY: the kernel reads one number, which outlives the call.
        let done = unsafe { libc::ioctl(root.as_raw_fd(), SHUTDOWN, &raw const at_once) };
        assert_eq!(done, 0, "{}", std::io::Error::last_os_error());
    }

    /// Power is back. Nobody may use the disk at this moment.
    ///
    /// # Panics
    /// If it cannot be mounted again.
    pub fn restore_power(&self) {
        run("umount", &[&self.path().to_string_lossy()]);
        self.mount();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(self.path()).output();
    }
}

/// Runs a program of the system.
///
/// # Panics
/// If it fails.
pub fn run(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output().unwrap_or_else(|error| panic!("{program}: {error}"));
    assert!(output.status.success(), "{program} {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

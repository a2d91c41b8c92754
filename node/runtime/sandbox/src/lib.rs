//! The sandbox of the process backend. Isolates user code from the node, the host and other containers (decision
//! 0003).
//!
//! [`SandboxHost`] runs the node's own binary as `whisp sandbox-init`, which enters new namespaces, builds a root
//! file system and waits as the sandbox's init process (PID 1). A pool of these prepared sandboxes is refilled in
//! the background. A container takes one ([`SandboxHost::create`]) and then either
//!
//! - **spawns** a payload: PID 1 forks, the child gives up all privileges and executes ([`Sandbox::spawn`]), or
//! - is **joined**: a child that a warmed zygote has forked outside enters by itself ([`Sandbox::join`]).
//!
//! When init exits, the kernel kills every process in its PID namespace and releases the mounts, files and network.
//! Init exits with its payload, when it is killed, or when the control socket closes. What else a killed node leaves,
//! such as frozen containers, its reaper removes.
//!
//! User code has read-only access to `/usr`, the system libraries, a few files in `/etc` and
//! [`SandboxConfig::read_only`]. It can write to `/action`, `/tmp` and `/dev/shm`, which share one size-limited
//! tmpfs that counts towards its memory, unless the first two are on a scratch disk. It sees only its own processes and
//! loopback interface. Neither file system has a path on the host, and no file on them outlives the container.
//! [`Sandbox::mount_code`] adds shared, read-only code under a writable layer in `/action`, and
//! [`Sandbox::spawn_in_image`] makes such a mount the root.
//!
//! | layer | file |
//! | --- | --- |
//! | init process and its control protocol | `init.rs`, `control.rs` |
//! | the payload's start | `spawn_options.rs`, `program.rs` |
//! | root file system, code mounts, images | `root.rs`, `mounts.rs`, `image.rs` |
//! | uid, capabilities, limits, descriptors | `confine.rs` |
//! | Landlock, seccomp | `landlock.rs`, `seccomp.rs` |
//! | memory, processes, freezing | `cgroup.rs`, else `watch.rs` |
//! | root or user namespaces | `privileges.rs`, `apparmor.rs` |
//! | network as root; as another user | `network.rs`, `firewall.rs`; `pasta.rs` |
//! | relays to DNS servers, the host's loopback and a proxy | `dns.rs`, `loopback.rs`, `proxy.rs` |
//! | scratch space on disk | `disk.rs` |
//! | prepared sandboxes, containers, host | `prepared.rs`, `handle.rs`, `host.rs` |
//! | the forks of a payload | `handle/forks.rs`, `handle/fork_files.rs`, `handle/fork_sockets.rs` |
//! | names on the host, cleanup after a crash | `identity.rs`, `reaper.rs` |
//! | the use of limited resources | `gauges.rs` |
//! | who gets the stop signal | `termination.rs` |
//! | without a sandbox | `plain.rs` |
//!
//! # Joining from a zygote
//!
//! The zygote receives [`JoinSteps`] as JSON and the descriptors of [`Join::fds`] in one message, forks, and closes its copies. The child
//! takes the steps in the order of the fields of [`JoinSteps`]; `node/tests/sandbox/join.py` does exactly this. If one fails the child must exit.
//! The zygote has one thread (`setns` into a user namespace asks for that) and holds no secrets: its memory is the child's memory.
//! Without a sandbox the lists are empty, and the node must tell the child's process id to [`Sandbox::joined`].

mod access;
mod apparmor;
mod cgroup;
mod confine;
mod connectivity;
mod control;
mod destination;
mod disk;
mod dns;
mod firewall;
mod gauges;
mod handle;
mod host;
mod identity;
mod image;
mod init;
mod init_network;
mod landlock;
mod listeners;
mod loopback;
mod mounts;
mod netlink;
mod network;
mod pasta;
mod plain;
mod prepared;
mod privileges;
mod program;
mod proxy;
mod reaper;
mod root;
mod seccomp;
mod spawn_options;
mod spec;
mod sys;
mod termination;
mod watch;

pub use access::Access;
pub use cgroup::is_about_own_cgroup;
pub use connectivity::NetworkOptions;
pub use destination::Destination;
pub use disk::{DiskOptions, ScratchDisks};
pub use firewall::{BridgeFirewall, FirewallError};
pub use gauges::{Level, ResourceGauges, ResourceLevels};
pub use handle::Sandbox;
pub use handle::{Fork, ForkHost, ForkPermit, ForkSockets, PayloadExit, Usage};
pub use host::{SandboxHost, remove_cgroups};
pub use identity::stored_token;
pub use image::ImageAccount;
pub use image::{ImageProcess, ImageStartError};
pub use init::init_main;
pub use listeners::listeners_of;
pub use mounts::{CODE_DIR, CodeMount, Mounted, mount_main};
pub use mounts::{FOLDERS_DIR, FolderMount};
pub use network::mtu::{ETHERNET_MTU, uplink_mtu};
pub use proxy::{HostPattern, OutboundProxy, ProxyRelay};
pub use root::system_paths;
pub use seccomp::docker_profile::docker_seccomp_profile;
pub use spawn_options::{DirectCommand, SpawnOptions};
pub use spec::open_file_limit;
pub use spec::{
    Ipv4Subnet, Join, JoinSteps, NOFILE_LIMIT, PIDS_LIMIT, Payload, ReadOnlyPath, SandboxConfig, SandboxError,
    SandboxSpec, User, WORK_DIR,
};
pub use watch::descendants;

/// The hidden subcommand of `whisp` that becomes a sandbox's PID 1: `main` calls [`init_main`] for it before anything else.
pub const INIT_COMMAND: &str = "sandbox-init";

/// The hidden subcommand that mounts code into a sandbox: `main` calls [`mount_main`] for it before anything else.
pub const MOUNT_COMMAND: &str = "sandbox-mount";

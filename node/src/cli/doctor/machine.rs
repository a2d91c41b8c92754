//! Checks of the kernel, the processor, resource limits and the clock.

use protocol::ByteSize;
use rustix::process::{Resource, getrlimit};

use super::report::Report;
use crate::config::{
    NodeConfig,
    machine::{FILES_PER_CONTAINER, Machine},
};

/// The first release that has every system call of the sandbox, Landlock included.
const OLDEST_KERNEL: (u32, u32) = (5, 13);
/// Descriptors for the store, peers and listeners.
const NODE_FILES: u64 = 1024;
/// Memory left for the node itself and the rest of the system.
pub(super) const NODE_MEMORY: ByteSize = ByteSize::mib(256);

pub(super) fn kernel(report: &mut Report) {
    let release = rustix::system::uname().release().to_string_lossy().into_owned();
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(|number| number.parse::<u32>().ok());
    let version = numbers.next().flatten().zip(numbers.next().flatten());
    if version.is_some_and(|version| version < OLDEST_KERNEL) {
        let oldest = format!("{}.{}", OLDEST_KERNEL.0, OLDEST_KERNEL.1);
        // Only a warning: distributions backport features, and the back end check shows what is really missing.
        let problem = format!("Linux {release} is older than {oldest}, so parts of the sandbox may be missing");
        report.warning("kernel", problem, format!("upgrade to Linux {oldest} or later"));
    } else {
        report.ok("kernel", format!("Linux {release}"));
    }
}

pub(super) fn processor(report: &mut Report) {
    #[cfg(target_arch = "x86_64")]
    if !(std::arch::is_x86_feature_detected!("sse4.2") && std::arch::is_x86_feature_detected!("pclmulqdq")) {
        let fix = "use a newer processor; in a virtual machine, pass the host's through (QEMU: -cpu host)";
        return report.error("processor", raft_store::OpenError::Processor.to_string(), fix);
    }
    let cores = Machine::detect().cores;
    report.ok("processor", format!("{}, cores: {cores}", std::env::consts::ARCH));
}

pub(super) fn open_files(config: &NodeConfig, report: &mut Report) {
    // As a node does, so that the temporary back end runs under the same limit.
    crate::node::system::raise_file_limit();
    let Some(limit) = getrlimit(Resource::Nofile).current else { return report.ok("open files", "no limit") };
    let containers = config.containers.memory.as_mib() / u64::from(config.limits.memory_mb.min.max(1));
    let connections = config.http.connections_per_worker as u64;
    let needed = (NODE_FILES + containers * FILES_PER_CONTAINER).saturating_add(connections);
    if limit < needed {
        report.warning(
            "open files",
            format!("the limit is {limit}, but {connections} connections and {containers} containers need {needed}"),
            format!(
                "raise the hard limit to {needed} or more: LimitNOFILE= in a systemd unit, or `ulimit -Hn` as root"
            ),
        );
    } else {
        report.ok("open files", format!("the limit is {limit}"));
    }
}

pub(super) fn memory(config: &NodeConfig, report: &mut Report) {
    let machine = Machine::detect();
    let (total, of) =
        (machine.memory.as_mib(), if machine.is_cgroup_limited { "this control group" } else { "this machine" });
    let (budget, usable) = (config.containers.memory.as_mib(), total.saturating_sub(NODE_MEMORY.as_mib()));
    let largest_action = u64::from(config.limits.memory_mb.max);
    if budget > usable {
        let fix = if usable < u64::from(config.limits.memory_mb.standard) {
            format!("give {of} more memory")
        } else {
            format!("set --memory to {usable}MB or less, or give {of} more memory")
        };
        let problem = format!("containers may use {budget} MB, but {of} has {total} MB, and the node needs some too");
        report.warning("memory", problem, fix);
    } else if budget < largest_action {
        report.warning(
            "memory",
            format!("actions may ask for {largest_action} MB, but this node has only {budget} MB for containers"),
            format!("set --memory to {largest_action}MB or more, or lower limits.memory.max"),
        );
    } else {
        report.ok("memory", format!("containers may use {budget} MB of the {total} MB of {of}"));
    }
}

pub(super) fn clock(config: &NodeConfig, report: &mut Report) {
    // SAFETY: all-zero bytes are a valid `timex`, and with `modes` 0 the call only fills it in.
    let state = unsafe { libc::adjtimex(&mut std::mem::zeroed()) };
    match state {
        -1 => report.ok("clock", "not checked: the kernel does not tell whether it is synchronized"),
        libc::TIME_ERROR if config.cluster.addr.is_some() => report.warning(
            "clock",
            "not synchronized, so timestamps and retention of activation records may differ between nodes",
            "run an NTP client such as chrony or systemd-timesyncd",
        ),
        libc::TIME_ERROR => report.ok("clock", "not synchronized, which matters only in a cluster"),
        _ => report.ok("clock", "synchronized"),
    }
}

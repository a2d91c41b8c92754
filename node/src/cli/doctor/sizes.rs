//! Checks that the configured sizes fit the machine.

use protocol::ByteSize;

use super::{machine::NODE_MEMORY, report::Report};
use crate::config::{NodeConfig, defaults, machine::Machine};

const CHECK: &str = "sizes";

pub(super) fn check(config: &NodeConfig, report: &mut Report) {
    let builds = config.process.builds;
    let memory = Machine::detect().memory.as_mib().saturating_sub(NODE_MEMORY.as_mib());
    let disk = defaults::disk_size(&config.data_dir).as_mib().saturating_sub(config.min_free_disk.as_mib());
    let of_all_builds = |size: ByteSize| ByteSize(size.bytes().saturating_mul(builds.concurrency as u64));
    let times = if builds.concurrency > 1 { " times builds.concurrency" } else { "" };
    for (setting, size, room, resource) in [
        (format!("builds.memory{times}"), of_all_builds(builds.memory), memory, "memory"),
        ("apps.static_memory".to_owned(), config.apps.static_memory, memory, "memory"),
        ("storage.block_cache".to_owned(), config.resources.block_cache, memory, "memory"),
        (format!("builds.scratch{times}"), of_all_builds(builds.scratch), disk, "disk space"),
        ("containers.code_cache".to_owned(), config.process.code_cache.unwrap_or(ByteSize(0)), disk, "disk space"),
        ("builds.cache".to_owned(), builds.cache, disk, "disk space"),
        ("logs.max_size".to_owned(), config.logs.max_size, disk, "disk space"),
    ] {
        if size.as_mib() > room {
            let problem = format!("{setting} is {} MB, but the node can spare {room} MB of {resource}", size.as_mib());
            report.warning(CHECK, problem, format!("lower it, or give the node more {resource}"));
        }
    }
}

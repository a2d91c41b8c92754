//! The cores that Docker containers may use, and the meters of their CPU use.

use std::sync::{Arc, Once};

use bollard::models::ContainerCreateBody;

use super::{arguments::Common, container::DockerContainer};
use crate::{backend::Container, cpu_meter::CpuMeter};

/// The engine starts the containers, so the node's own affinity and quota do not apply to them.
pub(super) fn cores(common: &Common) -> Option<usize> {
    let online = || std::fs::read_to_string("/sys/devices/system/cpu/online").ok();
    count(&common.extra.host.cpuset_cpus.clone().or_else(online)?)
}

/// The size of a list such as `0-3,8`.
fn count(list: &str) -> Option<usize> {
    let size = |range: &str| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        Some(last.parse::<usize>().ok()?.checked_sub(first.parse().ok()?)? + 1)
    };
    list.trim().split(',').map(size).sum()
}

/// Gives `container`, which was created from `body`, its meter.
pub(super) fn with_meter(mut container: DockerContainer, body: &ContainerCreateBody) -> DockerContainer {
    static WARNING: Once = Once::new();
    let quota = body.host_config.as_ref().and_then(|host| host.nano_cpus).map(|nanos| nanos as f32 / 1e9);
    container.cpu_meter = container.root_pid.map(|pid| Arc::new(CpuMeter::new(vec![pid], quota)));
    let is_running = container.source_address().is_some();
    if is_running && container.cpu_meter.is_none() {
        WARNING.call_once(|| {
            tracing::warn!(
                container = container.name(),
                "cannot see a container's processes, so its calls do not wait for free cores; run the node in the host's \
                 PID namespace"
            );
        });
    }
    container
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_list_of_cores_is_counted() {
        assert_eq!(["0\n", "0-3,8", "3-1", ""].map(super::count), [Some(1), Some(5), None, None]);
    }
}

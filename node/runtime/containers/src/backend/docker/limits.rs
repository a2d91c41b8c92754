//! Finds the limits that the engine cannot enforce. Docker ignores most such limits and creates the container anyway.

use bollard::models::SystemInfo;

/// What is reported if the engine does not describe itself.
pub(super) const UNKNOWN: &str = "the Docker engine did not answer `docker info` and may have no limits";

/// What decides whether a missing feature of the engine matters.
#[derive(Debug, Clone, Copy)]
pub(super) struct Needs {
    pub has_swap: bool,
    /// Containers get a CPU quota, besides their weight.
    pub sets_cpu_quota: bool,
}

pub(super) fn host_has_swap() -> bool {
    std::fs::read_to_string("/proc/swaps").is_ok_and(|table| table.lines().count() > 1)
}

/// Says which limits the engine cannot enforce, if there are any. A feature that the engine does not mention counts as
/// present.
pub(super) fn unenforced(info: &SystemInfo, needs: Needs) -> Option<String> {
    let lacks = |feature: Option<bool>| feature == Some(false);
    let limits = [
        ("memory", lacks(info.memory_limit)),
        ("swap", needs.has_swap && lacks(info.swap_limit)),
        ("the number of processes", lacks(info.pids_limit)),
        ("CPU weights", lacks(info.cpu_shares)),
        ("CPU quotas", needs.sets_cpu_quota && (lacks(info.cpu_cfs_quota) || lacks(info.cpu_cfs_period))),
    ];
    let missing: Vec<&str> = limits.into_iter().filter_map(|(name, is_missing)| is_missing.then_some(name)).collect();
    (!missing.is_empty()).then(|| format!("the Docker engine has no limits for {}", missing.join(", ")))
}

/// The warning for what [`unenforced`] has found.
pub(super) fn warning(unenforced: &str) -> String {
    format!(
        "{unenforced}, so one action can starve the others and the node: enable the cgroup controllers that `docker info` \
         misses, and restart the engine and the node"
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_missing_limit_is_named_if_it_matters() {
        let (all, few) =
            (Needs { has_swap: true, sets_cpu_quota: true }, Needs { has_swap: false, sets_cpu_quota: false });
        for (feature, name, always_matters) in [
            ("MemoryLimit", "memory", true),
            ("SwapLimit", "swap", false),
            ("PidsLimit", "the number of processes", true),
            ("CPUShares", "CPU weights", true),
            ("CpuCfsQuota", "CPU quotas", false),
            ("CpuCfsPeriod", "CPU quotas", false),
        ] {
            let info = |is_supported: bool| serde_json::from_value(json!({ feature: is_supported })).unwrap();
            assert_eq!(unenforced(&info(false), all), Some(format!("the Docker engine has no limits for {name}")));
            assert_eq!(unenforced(&info(false), few).is_some(), always_matters, "{feature}");
            assert_eq!(unenforced(&info(true), all), None, "{feature}");
        }
    }
}

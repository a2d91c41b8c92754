//! What holds a node's container memory.

use std::{cmp::Reverse, collections::BTreeMap};

use protocol::{EntityName, FullyQualifiedName};
use whisp_admin_api::{MemoryHolder, MemoryUsage};
use whisp_containers::admission::{MemoryReport, PoolMemory};

pub(super) fn summarize(report: &MemoryReport, has_streams: impl Fn(&FullyQualifiedName) -> bool) -> MemoryUsage {
    // The versions of an action are added up.
    let mut sums: BTreeMap<(&EntityName, &FullyQualifiedName, &str), u64> = BTreeMap::new();
    let mut idle = 0;
    for pool in &report.pools {
        let always_on = if pool.is_always_on { pool.idle } else { 0 };
        idle += pool.idle - always_on;
        let bytes = pool.busy + pool.starting + always_on;
        if bytes > 0 {
            let key = &pool.spec.id;
            let reason = reason(pool, has_streams(&key.action));
            *sums.entry((&key.namespace, &key.action, reason)).or_default() += bytes;
        }
    }
    let other = report.used.saturating_sub(idle + sums.values().sum::<u64>());
    let holders = sums.into_iter().map(|((namespace, action, reason), bytes)| MemoryHolder {
        namespace: namespace.to_string(),
        action: action.to_string(),
        reason: reason.to_owned(),
        bytes,
    });
    let mut holders: Vec<MemoryHolder> = holders.collect();
    holders.sort_by_key(|holder| Reverse(holder.bytes));
    MemoryUsage { total: report.total, holders, idle, other }
}

fn reason(pool: &PoolMemory, has_streams: bool) -> &'static str {
    match pool.busy {
        _ if pool.spec.id.workload.is_command() => "workers or tasks",
        0 if pool.is_always_on => "always on",
        0 => "starting",
        _ if has_streams => "open streams",
        // A stream is counted on its client's node, which may be another one.
        _ if pool.spec.id.workload.is_app() => "requests or streams",
        _ => "activations",
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use protocol::{ByteSize, Revision};
    use whisp_admin_api::Audience;
    use whisp_containers::{PoolId, PoolSpec, Workload};

    use super::*;

    fn key(name: &str) -> PoolId {
        let action = FullyQualifiedName::parse(name).unwrap();
        PoolId {
            namespace: action.path.namespace.clone(),
            action,
            revision: Revision(1),
            generation: 0,
            environment: 0,
            workload: Workload::Function,
        }
    }

    fn busy(key: PoolId, mb: u64) -> PoolMemory {
        let spec = Arc::new(PoolSpec::new(key, "nodejs:20", ByteSize(0)));
        PoolMemory { spec, busy: mb << 20, starting: 0, idle: 0, is_always_on: false, wait: None }
    }

    #[test]
    fn each_audience_sees_only_its_own_names_and_at_most_five() {
        let pools = vec![
            busy(key("a/chat"), 40),
            busy(key("a/chat"), 40),
            busy(PoolId { workload: Workload::Task, ..key("a/chat") }, 70),
            PoolMemory { idle: 60 << 20, is_always_on: true, ..busy(key("a/bot"), 0) },
            PoolMemory { idle: 7 << 20, ..busy(key("b/f"), 50) },
            // Another namespace's use of a shared package is not its owner's business.
            busy(PoolId { namespace: key("c/f").namespace, ..key("b/shared/f") }, 30),
            busy(key("c/f"), 20),
        ];
        let report = MemoryReport { total: 512 << 20, used: 320 << 20, pools };
        let usage = summarize(&report, |app| app.name.as_str() == "chat");
        assert_eq!(
            usage.describe(Audience::Operator),
            [
                "80 MB for a/chat (open streams)",
                "70 MB for a/chat (workers or tasks)",
                "60 MB for a/bot (always on)",
                "50 MB for b/f (activations)",
                "30 MB for b/shared/f (activations)",
                "20 MB for further apps and actions",
                "7 MB for idle containers",
                "3 MB for prewarmed or stopping containers",
            ]
        );
        let of_tenant = usage.describe(Audience::Tenant(&key("b/f").namespace));
        assert_eq!(of_tenant[..2], ["50 MB for b/f (activations)", "260 MB for other namespaces"]);
    }
}

//! Stored limits that the namespace no longer allows. As in OpenWhisk, a host checks only those that an update names.

use serde_json::Value;
use whisp_plan::shell::quote;

use crate::{Reply, Route, commands::entity::Target, output};

/// The member of an action's limits, the namespace's limit without `min` or `max`, the flag and the unit.
const LIMITS: [(&str, &str, &str, &str); 4] = [
    ("memory", "ActionMemory", "--memory", " MB"),
    ("timeout", "ActionTimeout", "--timeout", " ms"),
    ("logs", "ActionLogs", "--logsize", " MB"),
    ("concurrency", "ActionConcurrency", "--concurrency", ""),
];

/// Warns of each limit with which the `updated` action cannot run. Not every host tells its bounds.
pub(super) fn warn_if_excluded(target: &Target, updated: &Reply) {
    let Some(action) = updated.json::<Value>().ok().filter(|action| action["exec"]["kind"] != "sequence") else {
        return;
    };
    let Ok(allowed) = target.client.get(&Route::new(["namespaces", &target.name.namespace, "limits"])) else { return };
    let name = quote(&target.name.relative());
    for (member, bound, flag, unit) in LIMITS {
        let [min, max] = ["min", "max"].map(|side| allowed[format!("{side}{bound}")].as_u64());
        let (Some(value), Some(min), Some(max)) = (action["limits"][member].as_u64(), min, max) else { continue };
        let nearest = value.max(min).min(max);
        if nearest != value {
            output::warning(format_args!(
                "every call will fail, because the action's {member} limit is {value}{unit} and the namespace allows \
                 {min} to {max}{unit}; run `whisp action update {name} {flag} {nearest}`"
            ));
        }
    }
}

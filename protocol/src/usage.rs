//! Usage totals per day, namespace and action, which outlive activation records.

use serde::{Deserialize, Serialize};

use crate::{Activation, ActivationStatus, EntityName, SessionId};

/// Each activation is billed in whole multiples of this, and for at least one.
pub const BILLING_UNIT_MS: u64 = 100;
/// Totals are kept this many days longer than records.
pub const EXTRA_RETENTION_DAYS: u32 = 1100;
pub const DAY_MS: u64 = 86_400_000;

/// Ordered as stored, except that namespaces are stored by length first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct UsageKey {
    /// The UTC day on which the activations started, in days since the epoch.
    pub day: u32,
    /// The invoking namespace.
    pub namespace: EntityName,
    /// The `path` annotation: `namespace/[package/]name` of the action that ran.
    pub action: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    pub activations: u64,
    pub failures: u64,
    pub cold_starts: u64,
    pub duration_ms: u64,
    pub billed_ms: u64,
    /// The sum of billed milliseconds times the memory limit in MB.
    pub billed_mb_ms: u64,
}

impl Totals {
    pub fn add(&mut self, other: &Self) {
        self.activations = self.activations.saturating_add(other.activations);
        self.failures = self.failures.saturating_add(other.failures);
        self.cold_starts = self.cold_starts.saturating_add(other.cold_starts);
        self.duration_ms = self.duration_ms.saturating_add(other.duration_ms);
        self.billed_ms = self.billed_ms.saturating_add(other.billed_ms);
        self.billed_mb_ms = self.billed_mb_ms.saturating_add(other.billed_mb_ms);
    }
}

/// What `record` adds to the totals. `None` for triggers, and for sequences and compositions, whose steps are counted.
///
/// `apply` calls this, so a change needs a feature level.
pub fn usage_of(record: &Activation) -> Option<(UsageKey, Totals)> {
    #[derive(Deserialize)]
    struct Limits {
        memory: u64,
    }

    let annotations = &record.annotations;
    if annotations.get("kind")?.as_str() == r#""sequence""# {
        return None;
    }
    let action = annotations.get("path")?.read().ok()?;
    let memory_mb = annotations.get("limits").and_then(|limits| limits.read().ok()).map_or(0, |it: Limits| it.memory);
    let duration_ms = record.duration_ms?;
    let billed_ms = duration_ms.div_ceil(BILLING_UNIT_MS).max(1).saturating_mul(BILLING_UNIT_MS);
    let totals = Totals {
        activations: 1,
        failures: (record.response.status != ActivationStatus::Success).into(),
        cold_starts: annotations.get("initTime").is_some().into(),
        duration_ms,
        billed_ms,
        billed_mb_ms: billed_ms.saturating_mul(memory_mb),
    };
    let day = u32::try_from(record.start_ms / DAY_MS).unwrap_or(u32::MAX);
    Some((UsageKey { day, namespace: record.namespace.clone(), action }, totals))
}

/// [`usage_of`], except that an activation that failed before its code ran is counted but not billed.
pub fn billed_usage(record: &Activation) -> Option<(UsageKey, Totals)> {
    let (key, totals) = usage_of(record)?;
    // Only a response that came from a container has a size.
    let never_ran = totals.failures > 0 && totals.duration_ms == 0 && record.response.size.is_none();
    Some((key, if never_ran { Totals { billed_ms: 0, billed_mb_ms: 0, ..totals } } else { totals }))
}

/// Adds the usage of activations whose records are not stored. `apply` counts stored records itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddUsage {
    pub session: SessionId,
    pub batch: BatchId,
    pub rows: Vec<(UsageKey, Totals)>,
}

/// Identifies a batch across retries, even if the process's session changes between them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchId {
    /// Random, and constant for the life of a process.
    pub process: u64,
    /// Increases with each batch of that process.
    pub sequence: u64,
}

/// Asks for totals in stored order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageQuery {
    /// `None`: all namespaces of the shard.
    pub namespace: Option<EntityName>,
    pub first_day: u32,
    pub last_day: u32,
    /// The last key of the previous page.
    pub after: Option<UsageKey>,
    pub limit: u32,
}

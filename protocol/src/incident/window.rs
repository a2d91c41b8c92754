//! The failure rate of direct calls: those whose caller waits for the result, and the requests to apps.

#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

use super::{Finding, Incident, IncidentKey, threshold::FailureThreshold};
use crate::ActivationId;

const WINDOW_MINUTES: u64 = 5;
const WINDOW_MS: u64 = WINDOW_MINUTES * 60_000;
const SLOT_MS: u64 = 10_000;
/// Every node commits its calls twice in this time, so a healthy node's successes cannot hide another's failures.
const REPORT_MS: u64 = 10_000;
/// A recovery needs this many failures fewer than expected, which chance explains less than once in 10,000 times.
const MISSING_FAILURES: u64 = 12;
const MIN_SUCCESSES: u64 = 3;

/// The direct calls of one action that have ended on a node since its last batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectCalls {
    pub key: IncidentKey,
    pub calls: u64,
    pub failures: Option<CallFailures>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallFailures {
    pub count: u64,
    /// When the first of them ended.
    pub first_ms: u64,
    /// The successes before the first failure, and after the last.
    pub earlier_successes: u64,
    pub later_successes: u64,
    /// The latest cause, without the call's secrets.
    pub cause: String,
    pub activation: Option<ActivationId>,
    pub threshold: FailureThreshold,
}

/// An action's direct calls of the last five minutes, by the time of their commit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallWindow {
    /// The oldest first.
    slots: Vec<Slot>,
    last_failure_ms: u64,
    later_successes: u64,
    /// Whether its failures have opened an incident.
    pub is_failing: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Slot {
    start_ms: u64,
    calls: u64,
    failures: u64,
    /// The time of the first failure, and the successes before it.
    onset: Option<(u64, u64)>,
}

/// Failures that an incident has yet to count.
#[derive(Debug)]
pub struct NewFailures {
    latest: Finding,
    count: u64,
    since_ms: u64,
}

impl CallWindow {
    pub fn add(&mut self, batch: &DirectCalls, now_ms: u64) -> Option<NewFailures> {
        self.slots.retain(|slot| slot.is_current(now_ms));
        // If the clock is set back, the newest slot continues, so the slots stay ordered and few.
        let newest = self.slots.pop_if(|slot| now_ms < slot.start_ms + SLOT_MS);
        let mut slot = newest.unwrap_or_else(|| Slot { start_ms: now_ms, ..Slot::default() });
        slot.add(batch);
        self.slots.push(slot);

        let Some(failed) = &batch.failures else {
            self.later_successes += batch.calls;
            return None;
        };
        (self.last_failure_ms, self.later_successes) = (now_ms, failed.later_successes);
        let (failures, calls) = sum(&self.slots);
        if !self.is_failing && !failed.threshold.is_reached(failures, calls) {
            return None;
        }
        let count = if self.is_failing { failed.count } else { failures };
        self.is_failing = true;
        let rate = format!("{failures} of {calls} calls failed within {WINDOW_MINUTES} minutes");
        let message = format!("{rate}. The latest: {}", failed.cause);
        let (since_ms, _) = self.slots.iter().find_map(|slot| slot.onset)?;
        Some(NewFailures {
            latest: Finding::Failed { message, activation: failed.activation, serial: None },
            count,
            since_ms,
        })
    }

    pub fn is_idle(&self, now_ms: u64) -> bool {
        !self.slots.iter().any(|slot| slot.is_current(now_ms))
    }

    /// Whether successes show that the failures are over. Silence shows nothing.
    pub fn has_recovered(&self, threshold: FailureThreshold, now_ms: u64) -> bool {
        let quiet_ms = now_ms.abs_diff(self.last_failure_ms);
        quiet_ms >= WINDOW_MS && self.later_successes > 0
            || quiet_ms >= REPORT_MS && self.later_successes >= self.convincing_successes()
            || self.is_well_below(threshold)
    }

    /// How many successes in a row are too many for the rate between the first failure and the last.
    fn convincing_successes(&self) -> u64 {
        let Some(first) = self.slots.iter().position(|slot| slot.onset.is_some()) else { return MIN_SUCCESSES };
        let (_, earlier_successes) = self.slots[first].onset.unwrap_or_default();
        let (failures, calls) = sum(&self.slots[first..]);
        let successes = calls.saturating_sub(failures + earlier_successes + self.later_successes);
        MIN_SUCCESSES + (MISSING_FAILURES * successes).div_ceil(failures.max(1))
    }

    /// Whether the latest calls fail at less than half of `threshold`. A busy action may never be free of failures.
    fn is_well_below(&self, threshold: FailureThreshold) -> bool {
        // The newest slot may lack some nodes, so two complete ones go with it.
        let mut periods = (0..self.slots.len().saturating_sub(2)).map(|first| sum(&self.slots[first..]));
        periods.any(|(failures, calls)| !threshold.is_share_reached(2 * failures + MISSING_FAILURES, calls))
    }
}

impl Slot {
    fn is_current(&self, now_ms: u64) -> bool {
        now_ms.abs_diff(self.start_ms) < WINDOW_MS + SLOT_MS
    }

    fn add(&mut self, batch: &DirectCalls) {
        if let Some(failed) = &batch.failures {
            self.onset.get_or_insert((failed.first_ms, self.calls + failed.earlier_successes));
            self.failures += failed.count;
        }
        self.calls += batch.calls;
    }
}

impl NewFailures {
    pub fn add_to(&self, incident: &mut Incident, now_ms: u64) {
        incident.observe(&self.latest, now_ms);
        incident.count += self.count.saturating_sub(1);
        incident.since_ms = incident.since_ms.min(self.since_ms);
    }
}

/// The failures and the calls.
fn sum(slots: &[Slot]) -> (u64, u64) {
    slots.iter().fold((0, 0), |(failures, calls), slot| (failures + slot.failures, calls + slot.calls))
}

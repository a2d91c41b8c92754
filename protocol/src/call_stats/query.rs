//! Reads of the counts, and their answers.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{CallCounts, CallKey, CallType, Callee, MAX_SERIES, Period, Refusals};
use crate::entity::SemVer;

/// Each period of a range can have other names.
const MAX_CALLEES: usize = 4 * MAX_SERIES as usize;
/// Exceeds the longest history of an action.
const MAX_VERSIONS: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallQuery {
    /// Sums the periods from `first` to `last`, which have one resolution.
    Summary { first: Period, last: Period, query: SummaryQuery },
    /// A page of running totals. The page after the last one is empty.
    Totals { after: Option<Callee> },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CallAnswer {
    Summary(SummaryPage),
    Totals(Vec<(Callee, CallCounts)>),
}

/// Selects and groups calls.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SummaryQuery {
    pub name: Option<String>,
    pub call_type: Option<CallType>,
    pub step_ms: u64,
}

impl SummaryQuery {
    /// Whether such calls belong in the sums. Beside its steps, a flow would count the work twice.
    pub fn sums(&self, call_type: CallType) -> bool {
        match call_type {
            CallType::Refusal => false,
            _ if self.call_type.is_some() => true,
            CallType::Sequence => self.name.is_some(),
            CallType::Composition => false,
            CallType::Function | CallType::App | CallType::Task | CallType::Trigger => true,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SummaryPage {
    pub summary: CallSummary,
    /// The first period that was not read.
    pub next: Option<Period>,
    /// The shard has not counted the calls that ended before this time.
    pub counted_since_ms: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallSummary {
    /// By the start of their step.
    pub buckets: BTreeMap<u64, CallCounts>,
    pub callees: BTreeMap<Callee, CallCounts>,
    /// The highest versions, if the query has a name.
    pub versions: BTreeMap<SemVer, CallCounts>,
    /// Whether some calls were counted without their name.
    pub has_overflowed: bool,
}

impl CallSummary {
    /// Adds calls that started at `start_ms`. The caller has selected them by name.
    pub fn add(&mut self, query: &SummaryQuery, start_ms: u64, key: CallKey, counts: &CallCounts) {
        let call_type = key.callee.call_type;
        if call_type != CallType::Refusal && query.call_type.is_some_and(|wanted| wanted != call_type) {
            return;
        }
        if query.sums(call_type) {
            let bucket = start_ms - start_ms % query.step_ms.max(1);
            self.buckets.entry(bucket).or_default().add(counts);
            if query.name.is_some() {
                self.add_version(key.version, counts);
            }
        }
        self.add_callee(key.callee, counts);
    }

    /// Removes the refused requests from the callees, and returns them by name.
    pub fn take_refusals(&mut self) -> Vec<(Arc<str>, Refusals)> {
        let rows = self.callees.extract_if(.., |callee, _| callee.call_type == CallType::Refusal);
        rows.map(|(callee, counts)| (callee.name, Refusals::of(&counts))).collect()
    }

    #[must_use]
    pub fn merge(mut self, other: Self) -> Self {
        other.buckets.iter().for_each(|(start, counts)| self.buckets.entry(*start).or_default().add(counts));
        other.versions.iter().for_each(|(version, counts)| self.add_version(*version, counts));
        other.callees.into_iter().for_each(|(callee, counts)| self.add_callee(callee, &counts));
        self.has_overflowed |= other.has_overflowed;
        self
    }

    fn add_version(&mut self, version: SemVer, counts: &CallCounts) {
        self.versions.entry(version).or_default().add(counts);
        if self.versions.len() > MAX_VERSIONS {
            self.versions.pop_first();
        }
    }

    fn add_callee(&mut self, mut callee: Callee, counts: &CallCounts) {
        if self.callees.len() >= MAX_CALLEES && !self.callees.contains_key(&callee) {
            callee = callee.other();
            self.has_overflowed = true;
        }
        self.callees.entry(callee).or_default().add(counts);
    }
}
